// Package structure tests limits on the source code that the linters cannot express.
package structure
