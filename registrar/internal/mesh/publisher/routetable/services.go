package routetable

import (
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
)

// Services maintains the table for Kubernetes Services and pod IPs.
type Services struct {
	writer
}

// NewServices returns a table that is not in the cache until the first Update.
func NewServices(cfg Config) *Services {
	return &Services{writer{cfg: cfg, build: buildServiceTables, dirty: true}}
}

// Update rebuilds an outdated table when its pace allows. The first call is never delayed.
func (t *Services) Update() { t.update(false) }

func buildServiceTables() (tables []*routev3.RouteConfiguration, large bool) {
	return []*routev3.RouteConfiguration{resource.ServiceRoutes()}, false
}
