package attach

import (
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// newComponentWorkload returns a pod of the component web_api, for which the namespace has a key besides the shared one.
func newComponentWorkload(annotations map[string]string) model.Workload {
	w := newServicesWorkload(annotations, true)
	w.Components = []string{"web_api"}
	w.NamespaceAccess = map[string]string{annotation.KeyComponentAllowPrefix + "web_api": onlyA, annotation.KeyAllowPrefix + "web": onlyB}
	return w
}

func (n *servicesNode) expectName(want string) {
	n.t.Helper()
	if got := n.getMeshed().ReportedName(); got != want {
		n.t.Errorf("the listeners have the name %s, want %s", got, want)
	}
}

// A running pod keeps its component, and the fields by which v0.6.0 selects keys keep the shared name.
func TestComponentIsStored(t *testing.T) {
	runWithFilters(t, func(n *servicesNode) {
		w := newComponentWorkload(nil)
		n.add(w)
		w.Components = []string{"web_other"}
		n.restart()
		n.observe(w)
		n.add(w)
		n.expectName("web_api")
		n.expectRule(onlyA)
		if p := n.loadStored(); p.Service.Name != "web" || p.Services.Name != "web" {
			n.t.Errorf("stored %+v", p)
		}
	})
}

func TestComponentKeepsHostname(t *testing.T) {
	runWithFilters(t, func(n *servicesNode) {
		n.add(newComponentWorkload(map[string]string{annotation.KeyPorts: "9090", annotation.KeyService: "web"}))
		n.expectName("web")
		n.expectRule(onlyA)
		if got := n.listEndpoints()["c1-eth0"].Service.Name; got != "web" {
			n.t.Errorf("the pod's service is %s", got)
		}
	})
}

// A pod that v0.6.0 has stored always gets its component's key. It gets the name only if no listener has another one yet.
func TestComponentOfStoredPod(t *testing.T) {
	t.Parallel()
	for want, isKnown := range map[string]bool{"web_api": true, "web": false} {
		t.Run(want, func(t *testing.T) {
			runWithFilters(t, func(n *servicesNode) {
				w := newComponentWorkload(nil)
				n.add(w)
				pod := n.loadStored()
				pod.Components, pod.Services.Reported = nil, ""
				if err := n.m.store.put(pod); err != nil {
					n.t.Fatal(err)
				}
				if n.use(restartManager(n.t, n.world, n.m)); isKnown {
					n.o.set(w)
				}
				n.restoreWithoutReboot()
				for range 2 {
					n.expectName(want)
					n.observe(w)
					n.expectName(want)
					n.expectRule(onlyA)
					n.restart()
				}
			})
		})
	}
}
