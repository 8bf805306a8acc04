package resource

import (
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
)

// DescribeCluster returns what a cluster calls, for display. name is its name in Envoy's statistics, in which statName has
// replaced each dot and colon with an underscore.
func DescribeCluster(name string) string {
	if service, number, ok := stats.ParseEjectionCluster(name); ok {
		return service.String() + ":" + number
	}
	if b, ok := ParseKubeBackend(strings.ReplaceAll(name, "_", ":")); ok {
		return b.Service.String() + ":" + portText(b.Port)
	}
	switch name {
	case podsCluster, podStatistics:
		return "pod IPs"
	case httpApplications, tcpApplications:
		return "this node's pods"
	}
	name = strings.TrimSuffix(strings.TrimPrefix(strings.TrimPrefix(name, kubeHTTPPrefix), kubeTCPPrefix), "_subset")
	if strings.HasPrefix(name, "[") {
		return strings.ReplaceAll(name, "_", ":")
	}
	if host, number, ok := strings.CutLast(name, "_"); ok && strings.Trim(number, "0123456789") == "" {
		name = host + ":" + number
	}
	return strings.ReplaceAll(name, "_", ".")
}
