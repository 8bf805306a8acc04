// Package reading defines what a registrar reports to the console and to top, and accumulates the readings of all nodes.
package reading
