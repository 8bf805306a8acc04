package daemon

import "github.com/portolan-mesh/portolan/registrar/internal/envoy/mirrorloss"

// monitorMirrors sets d.routes.mirrors, unless Envoy's counters are not read.
func monitorMirrors(d *daemon) {
	if d.cfg.Cluster.EnvoyAdmin == "" {
		return
	}
	d.routes.mirrors = mirrorloss.New(mirrorloss.Config{
		ReadCounters: d.envoys.UsedCounters, Log: d.componentLogger("mirrors"),
		ListNamespaces: d.routes.Mirroring.List, ListRoutes: d.routes.Mirroring.ListRoutes,
	})
	d.metrics.MustRegister(d.routes.mirrors)
	d.shares = append(d.shares, d.routes.mirrors.ListExcesses)
}
