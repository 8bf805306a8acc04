package installer

import (
	"encoding/json"
	"fmt"

	"github.com/portolan-mesh/portolan/api/cni/ownedlist"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
)

// PluginType is the CNI type of the plugin and the name of its binary.
const PluginType = ownedlist.PluginType

// pluginCapabilities returns the capabilities that make a supporting runtime pass the pod's annotations and
// resolv.conf content to the plugin.
func pluginCapabilities() map[string]bool {
	return map[string]bool{cniv1.CapabilityAnnotations: true, cniv1.CapabilityDNS: true}
}

// Entry is our entry in a network configuration list. An empty field is left out, so that
// the plugin uses its default.
type Entry struct {
	// Socket is the registrar's socket for the plugin.
	Socket string
	// SpoolDir and NetnsDir hold the plugin's notes and pins.
	SpoolDir, NetnsDir string
	// StateDir is the registrar's state directory.
	StateDir string
	// BypassNamespaces are never in the mesh and never wait for the registrar. They must
	// include the registrar's own namespace, or the registrar could not start.
	BypassNamespaces []string
}

// JSON returns the entry as it is written.
func (e Entry) JSON() ([]byte, error) {
	text, err := json.Marshal(struct {
		Type             string          `json:"type"`
		Capabilities     map[string]bool `json:"capabilities"`
		Socket           string          `json:"socket,omitempty"`
		SpoolDir         string          `json:"spoolDir,omitempty"`
		NetnsDir         string          `json:"netnsDir,omitempty"`
		StateDir         string          `json:"stateDir,omitempty"`
		BypassNamespaces []string        `json:"bypassNamespaces,omitempty"`
	}{PluginType, pluginCapabilities(), e.Socket, e.SpoolDir, e.NetnsDir, e.StateDir, e.BypassNamespaces})
	if err != nil {
		return nil, fmt.Errorf("entry of the network configuration: %w", err)
	}
	return text, nil
}
