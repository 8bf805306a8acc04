// Package upgrade tests how an upgrade from the latest release, and a rollback to it, affect a node with traffic.
// The pages in docs/releases describe the results for users.
package upgrade
