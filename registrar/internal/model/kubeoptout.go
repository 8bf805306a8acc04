package model

import (
	"strings"

	"github.com/portolan-mesh/portolan/api/annotation"
)

// The annotations of a Service whose calls the network sends to backends that no EndpointSlice lists.
const (
	// ciliumGlobalKey adds the pods of other clusters. Cilium reads ciliumOlderGlobalKey only in its absence.
	ciliumGlobalKey      = "service.cilium.io/global"
	ciliumOlderGlobalKey = "io.cilium/global-service"
	// IdledKey is set while OpenShift has scaled a Service's pods to zero. The network starts them when it sees a connection.
	IdledKey = "idling.alpha.openshift.io/idled-at"
)

// FindNetworkKey returns the annotation by which a Service has backends that only the network knows, or "".
func FindNetworkKey(annotations map[string]string) string {
	key := ciliumGlobalKey
	if _, ok := annotations[key]; !ok {
		key = ciliumOlderGlobalKey
	}
	if strings.EqualFold(annotations[key], "true") {
		return key
	}
	if _, ok := annotations[IdledKey]; ok {
		return IdledKey
	}
	return ""
}

// ParseOptOut reports whether the Service's label keeps it out of the mesh. An invalid value does not, so that a typo never
// leads to plaintext.
func (s *KubeService) ParseOptOut() (out bool, invalid annotation.Errors) {
	if s.ServicesLabel == nil {
		return false, nil
	}
	value, err := annotation.ParseServices(*s.ServicesLabel)
	if err != nil {
		invalid = annotation.Errors{{
			Key: annotation.KeyServices, Value: *s.ServicesLabel, Problem: `not "false"`,
			Fix: `write "false" to keep the Service out of the mesh, or remove the label`,
		}}
	}
	return value == annotation.Out, invalid
}
