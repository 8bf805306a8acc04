// Package check evaluates and formats the health checks of `registrar check` and `kubectl portolan check`.
// The table in table.go lists them.
package check
