// Package upgrade tests how an upgrade from an earlier release, and a rollback to it, affect a node with traffic.
// docs/releases/unreleased.md describes the results for users.
package upgrade
