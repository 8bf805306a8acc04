//go:build !amd64 && !arm64

package module

// library is empty, because Envoy is released only for amd64 and arm64.
const library = ""
