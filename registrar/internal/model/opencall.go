package model

import (
	"net/netip"
	"time"
)

// OpenCall is Envoy's report that a raw TCP connection, or an HTTP request, to a local pod is still open.
type OpenCall struct {
	// Netns is the path of the pod's network namespace, as in the pod's listeners.
	Netns string
	// Port is the application's port.
	Port uint16
	// CallerID is the SPIFFE ID in the caller's certificate.
	CallerID string
	// ByHostname is set for a call to a mesh hostname, and not to a Kubernetes Service or a pod IP.
	ByHostname bool
	// IsRawTCP is set if Envoy forwards the connection without parsing it.
	IsRawTCP bool
	// Method, Path and OverridesMethod describe a request, as in access.Call. They are empty for raw TCP, and so is a very long Path.
	Method, Path    string
	OverridesMethod bool
	// Client and Local are the addresses of the mTLS connection, whose socket is in the pod's network namespace.
	Client, Local netip.AddrPort
	// AppLocal and App are the addresses of Envoy's connection to the application. They are zero for HTTP,
	// where that connection may already carry another request.
	AppLocal, App netip.AddrPort
	// InOldEnvoy is set if the report comes from an Envoy that has been replaced.
	InOldEnvoy bool
	// At is when Envoy created the report.
	At time.Time
}

// DrainTime is the default time for which Envoy keeps the connections of a changed filter chain. The registrar gives those of an
// old Envoy as long.
const DrainTime = 30 * time.Second
