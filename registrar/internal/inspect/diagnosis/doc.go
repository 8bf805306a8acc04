// Package diagnosis decides why calls fail, and how serious that is. `check`, `explain` and the console share it, so that they
// name the same cause. It does no I/O.
package diagnosis
