package stats

import (
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// EjectionPrefix starts the statistics name of the clusters that eject failing pods. All clusters of a port share it.
const EjectionPrefix = "ejecting|"

// ParseEjectionCluster returns the port in a statistics name that starts with EjectionPrefix.
func ParseEjectionCluster(name string) (service model.ServiceKey, number string, ok bool) {
	parts := strings.Split(name, "|")
	if len(parts) != 4 || parts[0]+"|" != EjectionPrefix {
		return model.ServiceKey{}, "", false
	}
	return model.ServiceKey{Namespace: parts[1], Name: parts[2]}, parts[3], true
}

// ParseAppCluster returns the pod ID and application port for a cluster name in Envoy's statistics. ok is
// false for other clusters. The ID is for display only, because statistics replace its dots with underscores.
func ParseAppCluster(cluster string) (id, number string, ok bool) {
	parts := strings.Split(cluster, "|")
	if len(parts) != 3 || parts[0] != "app" {
		return "", "", false
	}
	return parts[1], parts[2], true
}
