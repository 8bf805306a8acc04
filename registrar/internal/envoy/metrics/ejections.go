package metrics

import (
	"fmt"
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
)

// ejectionStatistics selects the only per-cluster statistics that are served.
const ejectionStatistics = `cluster\.ejecting\|[^.]*\.outlier_detection\.ejections_(active|enforced_total)$`

// rewriteEjection gives a line about one of the ejectionStatistics the name and the labels of a port's metric. It returns any
// other line unchanged.
func rewriteEjection(line string) string {
	rest, isHeader := strings.CutPrefix(line, "# TYPE ")
	rest, ok := strings.CutPrefix(rest, "envoy_cluster_outlier_detection_ejections_")
	if !ok {
		return line
	}
	name, kind, help := "portolan_ejections_total", "counter", "Ejections of pods of a port with eject-after"
	if strings.HasPrefix(rest, "active") {
		name, kind, help = "portolan_ejected_pods", "gauge", "Pods of a port with eject-after that are ejected"
	}
	if isHeader {
		return fmt.Sprintf("# HELP %s %s\n# TYPE %s %s", name, help, name, kind)
	}
	_, rest, _ = strings.Cut(rest, `{envoy_cluster_name="`)
	cluster, rest := cutValue(rest)
	service, number, ok := stats.ParseEjectionCluster(cluster)
	if !ok {
		return line
	}
	return fmt.Sprintf(`%s{destination_namespace="%s",destination_service="%s",port="%s"%s`, name, service.Namespace, service.Name, number, rest)
}
