package model

import (
	"fmt"
	"slices"

	endpointv1 "github.com/portolan-mesh/portolan/api/endpoint/v1"
)

// PortMode is a value of the setting services.port. It selects the port at which calls to Kubernetes Services and pod IPs
// arrive. The string values are persisted and published.
type PortMode string

// The modes, in the order of an upgrade.
const (
	// PortModeOlder dials and accepts only port 15009, as releases up to v0.3.0 do. It cannot be configured.
	PortModeOlder PortMode = ""
	// PortMode15009 dials port 15009, and accepts both kinds of connections.
	PortMode15009 PortMode = "15009"
	// PortModeBoth dials the target port, and accepts both.
	PortModeBoth PortMode = "both"
	// PortModeTarget dials and accepts only the target port.
	PortModeTarget PortMode = "target"
)

// ParsePortMode parses a configured mode.
func ParsePortMode(text string) (PortMode, error) {
	if m := PortMode(text); m.Rank() > 0 {
		return m, nil
	}
	return "", fmt.Errorf("use %s, %s or %s", PortModeTarget, PortModeBoth, PortMode15009)
}

// Rank returns the mode's position in an upgrade, from 0, or -1 for an unknown value.
func (m PortMode) Rank() int {
	return slices.Index([]PortMode{PortModeOlder, PortMode15009, PortModeBoth, PortModeTarget}, m)
}

// DialsTarget reports whether clients dial the target port.
func (m PortMode) DialsTarget() bool { return m == PortModeBoth || m == PortModeTarget }

// Accepts15009 reports whether servers accept connections at port 15009, which NetworkPolicies must then allow.
func (m PortMode) Accepts15009() bool { return m != PortModeTarget }

// WorksWith reports whether nodes with the two modes can be part of one mesh.
func (m PortMode) WorksWith(other PortMode) bool {
	distance := m.Rank() - other.Rank()
	return -1 <= distance && distance <= 1
}

// ReadPortMode returns the mode that a record states. ok is false if the record had no room for PortModeKey, or has a
// value from a later release.
func (ep Endpoint) ReadPortMode() (mode PortMode, ok bool) {
	value, stated := ep.Metadata[PortModeKey]
	mode = PortMode(value)
	return mode, mode.Rank() >= 0 && (stated || len(ep.Metadata) < endpointv1.MaxMetadata)
}
