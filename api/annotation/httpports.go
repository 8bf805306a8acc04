package annotation

import (
	"strconv"
	"strings"

	"github.com/portolan-mesh/portolan/api/authority"
	"github.com/portolan-mesh/portolan/api/port"
)

// MaxHTTPPorts limits the entries of KeyHTTPPorts.
const MaxHTTPPorts = 256

// PortSelector is an entry of KeyHTTPPorts. An empty field matches everything.
type PortSelector struct {
	// Service is the name of a Kubernetes Service.
	Service string
	// Port is the number or the name of a Service's port.
	Port string
}

// Matches reports whether the entry selects a Service's port with this name and number.
func (s PortSelector) Matches(service, name string, number uint16) bool {
	return (s.Service == "" || s.Service == service) && (s.Port == "" || s.Port == name || s.Port == strconv.Itoa(int(number)))
}

// OverridesName reports whether the entry also marks a port whose name declares raw TCP, such as tcp-api. That takes both a
// Service and a port, because a broader entry could select a database's port by accident.
func (s PortSelector) OverridesName() bool { return s.Service != "" && s.Port != "" }

// String returns the entry in its shortest notation.
func (s PortSelector) String() string {
	switch {
	case s.Port == "":
		return s.Service
	case s.Service != "":
		return s.Service + ":" + s.Port
	case isNumeric(s.Port):
		return s.Port
	}
	return "*:" + s.Port
}

// ParseHTTPPorts reads the value of KeyHTTPPorts. It returns the valid entries even if others are invalid, so that a typo
// does not change the protocol of other ports.
func ParseHTTPPorts(value string) (valid []PortSelector, invalid Errors) {
	p := &parser{annotations: map[string]string{KeyHTTPPorts: value}}
	for _, element := range p.splitList(KeyHTTPPorts, emptyListFix) {
		if s, ok := parsePortSelector(lowerASCII(element)); ok {
			valid = append(valid, s)
		} else {
			p.addError(KeyHTTPPorts, quoteTruncated(element, maxEntryText)+" is not a Service or a port (1-65535)", `write a list such as "frontend,api:8080,3000,*:web"`)
		}
	}
	p.checkCount(KeyHTTPPorts, len(valid), MaxHTTPPorts)
	return valid[:min(len(valid), MaxHTTPPorts)], p.errs
}

func parsePortSelector(text string) (s PortSelector, ok bool) {
	if isNumeric(text) {
		text = "*:" + text
	}
	service, portText, hasPort := strings.Cut(text, ":")
	s = PortSelector{Service: trimBlanks(service), Port: trimBlanks(portText)}
	if s.Service == "*" && hasPort {
		s.Service = ""
	} else if !authority.ValidLabel(s.Service) || isNumeric(s.Service) {
		return PortSelector{}, false
	}
	if hasPort && isNumeric(s.Port) {
		number, err := port.ParseNumber(s.Port)
		s.Port = strconv.Itoa(int(number))
		return s, err == nil
	}
	return s, !hasPort || authority.ValidLabel(s.Port)
}

// isNumeric reports whether text is meant as a number or a range. A range would otherwise pass as a name.
func isNumeric(text string) bool { return strings.Trim(text, "0123456789-") == "" }
