// Package port defines a port of a pod: a number with one protocol. The annotation parser,
// the endpoint record and the projection share it, so that a protocol has one spelling and
// one meaning everywhere.
package port

import (
	"fmt"
	"strconv"
)

// Protocol is the application protocol of a port. The zero value is not valid.
type Protocol uint8

// The protocols that an annotation can name.
const (
	// Unknown is a protocol that this version does not know, because a newer one wrote it.
	// Such a port is unroutable and reported, never treated as HTTP.
	Unknown Protocol = iota
	// HTTP is HTTP/1.1 and h2c by detection; the default.
	HTTP
	// H2 is HTTP/2 with prior knowledge (gRPC).
	H2
	// TCP is opaque bytes.
	TCP
)

// String returns the canonical spelling used in annotations and records.
func (p Protocol) String() string {
	switch p {
	case HTTP:
		return "http"
	case H2:
		return "h2"
	case TCP:
		return "tcp"
	case Unknown:
	}
	return "unknown"
}

// Class is the wire class of a protocol: endpoints of different classes can never share a
// cluster.
type Class uint8

// The wire classes.
const (
	// ClassNone is the class of an unknown protocol.
	ClassNone Class = iota
	// ClassHTTP covers HTTP and H2.
	ClassHTTP
	// ClassTCP covers TCP.
	ClassTCP
)

// Class returns the wire class of p.
func (p Protocol) Class() Class {
	switch p {
	case HTTP, H2:
		return ClassHTTP
	case TCP:
		return ClassTCP
	case Unknown:
	}
	return ClassNone
}

// ParseProtocol maps a spelling to its protocol: "" and "http", "h2" with the
// aliases "grpc" and "http2", "tcp". Anything else is Unknown and false.
func ParseProtocol(s string) (Protocol, bool) {
	switch s {
	case "", "http":
		return HTTP, true
	case "h2", "grpc", "http2":
		return H2, true
	case "tcp":
		return TCP, true
	}
	return Unknown, false
}

// Port is one served port.
type Port struct {
	// Number is 1-65535.
	Number uint16
	// Protocol is the port's application protocol.
	Protocol Protocol
}

// The ports on which the mesh itself listens in every meshed pod.
const (
	// MeshHTTP receives the pod's captured HTTP connections.
	MeshHTTP = 15001
	// MeshTCP receives the pod's captured connections to tcp ports.
	MeshTCP = 15002
	// MeshInbound receives the mutual TLS of other pods.
	MeshInbound = 15008
	// MeshDNS receives the pod's captured DNS, over UDP and TCP.
	MeshDNS = 15053
)

// Mesh reports whether n is one of the mesh's ports, which a pod cannot serve.
func Mesh(n uint16) bool {
	switch n {
	case MeshHTTP, MeshTCP, MeshInbound, MeshDNS:
		return true
	}
	return false
}

// The additional ports on which the mesh listens in a pod that has aether.io/services.
const (
	// ServicesHTTP receives the pod's captured connections to the HTTP ports of Kubernetes Services.
	ServicesHTTP = 15003
	// ServicesTCP receives the pod's captured connections to the other ports of Kubernetes Services.
	ServicesTCP = 15004
	// ServicesPod receives the pod's captured connections to the addresses of other pods.
	ServicesPod = 15005
	// ServicesInbound receives the mutual TLS of pods that dialed a Kubernetes Service or this pod's address.
	ServicesInbound = 15009
)

// ServicesMarked receives the mutual TLS that is sent to an application's own port, and that the pod's rules recognize
// by its TTL. It is in neither Services nor Reserved, because a pod may serve it while the mesh dials ServicesInbound.
const ServicesMarked = 15007

// Tap serves a pod's live view on 127.0.0.1. It is in none of the lists of this package, because a pod may serve it. The
// registrar then leaves the port to the application.
const Tap = 15006

// Services returns ServicesHTTP, ServicesTCP, ServicesPod and ServicesInbound, in ascending order.
func Services() []uint16 { return []uint16{ServicesHTTP, ServicesTCP, ServicesPod, ServicesInbound} }

// Reserved returns the ports on which the mesh can listen in a pod, other than ServicesMarked, in ascending order. A pod
// that serves any of them cannot use aether.io/services.
func Reserved() []uint16 {
	return []uint16{MeshHTTP, MeshTCP, ServicesHTTP, ServicesTCP, ServicesPod, MeshInbound, ServicesInbound, MeshDNS}
}

// Uncallable returns the ports of Reserved to which no call is forwarded. The others are free in a pod without mesh hostnames, and
// the mesh binds them only to a loopback address, which callers never reach.
func Uncallable() []uint16 {
	return []uint16{ServicesHTTP, ServicesTCP, ServicesPod, MeshInbound, ServicesInbound, MeshDNS}
}

// NumberError explains why a string is not a port number.
type NumberError struct {
	// Text is the complete input.
	Text string
	// Reason is what is wrong with it, without the text.
	Reason string
}

// Error returns the text, quoted, with the reason.
func (e *NumberError) Error() string {
	if e.Text == "" {
		return e.Reason
	}
	return fmt.Sprintf("port %q: %s", e.Text, e.Reason)
}

// ParseNumber reads a port number strictly: decimal ASCII digits, no sign, no
// blank, no leading zero, 1-65535. The error is a *NumberError.
func ParseNumber(s string) (uint16, error) {
	if s == "" {
		return 0, &NumberError{Reason: "empty port"}
	}
	for i := range len(s) {
		if s[i] < '0' || s[i] > '9' {
			return 0, &NumberError{Text: s, Reason: "only the digits 0-9 are allowed"}
		}
	}
	if s[0] == '0' {
		return 0, &NumberError{Text: s, Reason: "must not be 0 or start with 0"}
	}
	n, err := strconv.ParseUint(s, 10, 16)
	if err != nil {
		return 0, &NumberError{Text: s, Reason: "not in 1-65535"}
	}
	return uint16(n), nil
}
