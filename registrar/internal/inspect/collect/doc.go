// Package collect gathers the facts for status, check, explain, access and the console from the components of a running
// registrar. It changes none of them, and leaves evaluation and formatting to the other inspect packages.
//
// It runs only on a node, so the kubectl plugin must not import it.
package collect
