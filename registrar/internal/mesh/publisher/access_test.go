package publisher

import (
	"fmt"
	"testing"

	resourcev3 "github.com/envoyproxy/go-control-plane/pkg/resource/v3"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/xdstest"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/batch"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

func parseRule(t *testing.T, text string) model.PodAccess {
	t.Helper()
	rule, err := access.Parse(text, access.Origin{})
	must(t, err)
	return model.PodAccess{Rule: rule}
}

func servingPod(id string) model.Pod {
	pod := clientPod(id)
	pod.Ports, pod.Default = []port.Port{{Number: 5432, Protocol: port.TCP}, {Number: 8080, Protocol: port.HTTP}}, 8080
	return pod
}

// Adding and removing a pod does not handle the filters of other pods. The test is not parallel, because it counts the
// process's allocations.
func TestFiltersOnFullNode(t *testing.T) {
	countAllocations := func(pods int) float64 {
		f := startFixture(t)
		ads, _ := f.connectEnvoy(t, nil)
		for i := range pods {
			pod := servingPod(fmt.Sprintf("%064d", i))
			f.AddPod(pod)
			lp, err := f.lookupPod(pod.Key)
			must(t, err)
			must(t, ads.Subscribe(resourcev3.ExtensionConfigType, lp.filters[0].Name))
			waitFor(t, ads, resourcev3.ExtensionConfigType, "the filter", hasResource(lp.filters[0].Name))
		}
		f.mu.Lock()
		defer f.mu.Unlock()
		pod := servingPod("new")
		lp, rp := localPod{pod: pod}, f.pods.resourcePod(pod)
		return testing.AllocsPerRun(20, func() {
			b := batch.New(f.pods.log)
			f.pods.putAccessFilters(b, &lp, rp)
			f.pods.renewAccessFilters(b, cache.Demand{Dropped: lp.filters})
		})
	}
	if few, many := countAllocations(5), countAllocations(110); many-few >= 110-5 {
		t.Errorf("%.0f allocations with 5 pods, and %.0f with 110", few, many)
	}
}

// A removed pod's filters are never removed from an Envoy, whose draining chains need them, and are deleted when it
// unsubscribes.
func TestFiltersOutliveTheirPod(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	ads, _ := f.connectEnvoy(t, nil)
	pod := servingPod("c1")
	f.AddPod(pod)
	lp, err := f.lookupPod(pod.Key)
	must(t, err)
	used := lp.filters[0].Name
	must(t, ads.Subscribe(resourcev3.ExtensionConfigType, used))
	waitFor(t, ads, resourcev3.ExtensionConfigType, "the filter", hasResource(used))
	if found, ok := f.FindPod(pod.Netns); !ok || found.Key != pod.Key {
		t.Errorf("FindPod = %s, %t", found.Key, ok)
	}

	f.RemovePod(pod.Key)
	if _, ok := f.FindPod(pod.Netns); ok {
		t.Error("FindPod finds a removed pod")
	}
	countHeld := func() int { return f.cache.Metrics().Gauges[cache.Extension].Held }
	if held := countHeld(); held != 1 {
		t.Errorf("%d filters are held, want the one that Envoy uses", held)
	}
	waitFor(t, ads, resourcev3.ListenerType, "no listeners", func(st *xdstest.State) bool { return len(st.Resources) == 0 })
	must(t, ads.Unsubscribe(resourcev3.ExtensionConfigType, used))
	wiretest.Eventually(t, "the filter is deleted", func() bool { return countHeld() == 0 })
}
