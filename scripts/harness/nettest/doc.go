// Package nettest provides helpers for the tests of the plugin and the capture: network namespaces
// (scripts/harness/netnstest), servers that respond with their label, and clients that report how the kernel
// handled their packets. It needs root.
package nettest
