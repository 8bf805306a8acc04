package resource_test

import (
	"strings"
	"testing"

	statsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/stats/v3"
	"google.golang.org/protobuf/proto"

	"github.com/portolan-mesh/portolan/api/authority"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
)

// The registrar finds each statistic's scope from its name and tags, so that it can tell when a table is full. Every scope
// belongs to a namespace, except for the scopes of single pods.
func TestFindSeriesScope(t *testing.T) {
	t.Parallel()
	tables := map[stats.SeriesTable]bool{}
	for _, s := range resourcetest.BuildShapes(t) {
		for _, r := range s.Resources {
			eachMessage(t, r, func(m proto.Message) {
				config, ok := m.(*statsv3.Config)
				if !ok || config.GetStatsScope().GetPrefix() == "cluster."+resource.MirrorName { // one counter for each namespace, without a limit
					return
				}
				eachMessage(t, config, func(m proto.Message) {
					stat, ok := m.(*statsv3.Config_Stat)
					if !ok || strings.HasSuffix(stat.GetName(), stats.ByPod) {
						return
					}
					tags := map[string]string{}
					for _, tag := range stat.GetTags() {
						tags[tag.GetName()] = tag.GetValueFormat()
					}
					scope, _ := stats.FindSeriesScope(stat.GetName(), tags[stats.CallTag], tags[stats.ServiceTag] != "")
					if tables[scope.Table] = true; !proto.Equal(resource.BuildSeriesScope(scope), config.GetStatsScope()) || !authority.ValidLabel(scope.Owner.Namespace) {
						t.Errorf("%s: %s is in %v, but is found in %v", s.Name, stat.GetName(), config.GetStatsScope(), scope)
					}
				})
			})
		}
	}
	if len(tables) != 8 {
		t.Errorf("the shapes have only the tables %v", tables)
	}
}
