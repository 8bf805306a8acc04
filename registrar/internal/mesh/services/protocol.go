package services

import (
	"cmp"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// SetHTTPPorts sets the values of annotation.KeyHTTPPorts of all namespaces, by name.
func (e *Engine) SetHTTPPorts(values map[string]string) {
	old := e.httpPorts
	e.httpPorts = make(map[string][]annotation.PortSelector, len(values))
	for namespace, value := range values {
		e.httpPorts[namespace], _ = annotation.ParseHTTPPorts(value) // package keycheck reports invalid entries
	}
	for key := range e.services {
		if !slices.Equal(old[key.Namespace], e.httpPorts[key.Namespace]) {
			e.touchSpec(key)
		}
	}
}

// chooseProtocol returns the protocol that a Service port, its namespace or its routes declare. An unmarked port is raw
// TCP, which is safe for every application. targets are as for FindDeclared.
func (e *Engine) chooseProtocol(key model.ServiceKey, p model.ServicePort, targets ...uint16) (protocol port.Protocol, unmarked bool) {
	switch protocol = e.findDeclared(key, p, targets...); {
	case protocol != port.Unknown:
		return protocol, false
	case slices.Contains(e.routed[key], p.Number):
		return port.HTTP, false
	}
	return port.TCP, true
}

// findDeclared returns the protocol that a Service port or its namespace declares, or port.Unknown.
func (e *Engine) findDeclared(key model.ServiceKey, p model.ServicePort, targets ...uint16) port.Protocol {
	return FindDeclared(key.Name, p, e.httpPorts[key.Namespace], targets...)
}

// FindDeclared returns the protocol that a Service's port declares, port.HTTP if only httpPorts marks it, or port.Unknown.
// targets are its target ports, as far as they are known.
func FindDeclared(service string, p model.ServicePort, httpPorts []annotation.PortSelector, targets ...uint16) port.Protocol {
	protocol := parseProtocol(p)
	// helm create names every port http.
	if p.AppProtocol == "" && protocol.Class() == port.ClassHTTP && (isServerFirst(p.Number) || slices.ContainsFunc(targets, isServerFirst)) {
		protocol = port.Unknown
	}
	isMarked := func(s annotation.PortSelector) bool {
		return s.Matches(service, p.Name, p.Number) && (protocol == port.Unknown || s.OverridesName())
	}
	if p.AppProtocol == "" && protocol.Class() != port.ClassHTTP && slices.ContainsFunc(httpPorts, isMarked) {
		return port.HTTP
	}
	return protocol
}

// isServerFirst reports whether a port number belongs to a protocol whose server sends first, and is unreachable on an HTTP port:
// FTP, SSH, Telnet, SMTP, POP3, NNTP, IMAP, MySQL, NATS or VNC.
func isServerFirst(number uint16) bool {
	return slices.Contains([]uint16{21, 22, 23, 25, 587, 1025, 2525, 110, 119, 143, 3306, 4222, 5900}, number)
}

// parseProtocol returns the protocol that a Service port itself declares, or port.Unknown.
func parseProtocol(p model.ServicePort) port.Protocol {
	switch nameProtocol(p) {
	case "http", "kubernetes.io/ws":
		return port.HTTP
	case "http2", "grpc", "kubernetes.io/h2c":
		return port.H2
	case "tcp", "tls", "https":
		return port.TCP
	}
	if p.AppProtocol != "" {
		return port.TCP
	}
	return port.Unknown
}

// DeclaresTLS reports whether a Service port says that the application has its own TLS.
func DeclaresTLS(p model.ServicePort) bool {
	return slices.Contains([]string{"https", "tls", "kubernetes.io/wss"}, nameProtocol(p))
}

// nameProtocol returns a port's appProtocol, or else the first word of its name.
func nameProtocol(p model.ServicePort) string {
	prefix, _, _ := strings.Cut(p.Name, "-")
	return cmp.Or(strings.ToLower(p.AppProtocol), prefix)
}
