package daemon

import (
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/collect"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/kube"
	servicesource "github.com/portolan-mesh/portolan/registrar/internal/mesh/services/source"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// servicesListTimeout is how long startup waits for a failing API server before it uses the stored Kubernetes
// Services. The registry waits as long for its records.
const servicesListTimeout = 5 * time.Second

// buildKubeConfig returns the publisher's components for Kubernetes Services and pod addresses.
func (d *daemon) buildKubeConfig() kube.Options {
	cfg := kube.Options{
		Node: d.cfg.Mesh.Node, ListTimeout: servicesListTimeout, LacksIPv6: d.kernel.LacksIPv6,
		Destinations: d.capture.Destinations, DropObservations: d.capture.Destinations.DropObservations,
	}
	if d.cluster != nil {
		log := d.componentLogger("services")
		cfg.Source = servicesource.New(servicesource.Config{Client: d.cluster.client, Leaving: d.isUninstalling, Log: log})
		cfg.Store = servicesource.NewStore(d.db, log)
	}
	if records, ok := d.backend.(kube.Records); ok {
		cfg.Records = records
	}
	return cfg
}

// buildServiceMetrics returns the metrics for Kubernetes Services.
func (d *daemon) buildServiceMetrics() []prometheus.Collector {
	stats := d.publisher.Kube().Stats
	return []prometheus.Collector{
		newGauge("portolan_kubernetes_services", "Known Kubernetes Services, whether or not the mesh carries them.",
			func() float64 { return float64(stats().Services) }),
		newGauge("portolan_kubernetes_services_watching", "1 while Kubernetes Services and EndpointSlices are watched.",
			func() float64 { return boolToFloat(stats().Watching) }),
		newGauge("portolan_kubernetes_services_watch_failing", "1 while the watch of Kubernetes Services or EndpointSlices fails.",
			func() float64 { return boolToFloat(stats().WatchFailing) }),
		newGauge("portolan_destinations", "Service ports, pod IPs and closed ports in the kernel's destination map.",
			func() float64 { return float64(stats().Destinations) }),
		newGauge("portolan_claimed_cluster_ips", "Addresses in ServiceEndpoints that are ClusterIPs of Kubernetes Services.", func() float64 {
			if stats().Services == 0 {
				return 0 // without copying the records
			}
			return float64(len(collect.FindClaims(d.backend.Snapshot(), d.publisher.Kube().LookupAddress)))
		}),
		newFailoverCollector(d.publisher.Kube().ListFailovers),
		prometheus.NewCounterFunc(prometheus.CounterOpts{Name: "portolan_destination_write_failures_total", Help: "Failed writes of the kernel's destination map, which selects the connections to capture."},
			func() float64 { return float64(stats().FailedWrites) }),
	}
}

// serviceTargets implements problems.Targets.
type serviceTargets struct {
	services collect.KubeServices
	log      *slog.Logger
}

// ListTargetPorts implements problems.Targets.
func (t serviceTargets) ListTargetPorts(pod model.Pod) []uint16 {
	return t.services.TargetPorts(pod.Addresses)
}

// DescribeListeners implements problems.Targets.
func (t serviceTargets) DescribeListeners(pod model.Pod) string {
	return collect.DescribeListeners(t.log, pod, pod.Own()...)
}

// ListListeners implements problems.Targets.
func (serviceTargets) ListListeners(pod model.Pod) ([]uint16, error) {
	return collect.ListListeners(pod)
}

// ListForwards implements problems.Targets.
func (t serviceTargets) ListForwards(pod model.Pod) []model.Forward {
	return t.services.ListForwards(pod.Addresses)
}
