package attach

import (
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// A pod that was stored without AcceptsAffinity announces session affinity only after Envoy has confirmed its listeners, and only once.
func TestAffinityAfterUpgrade(t *testing.T) {
	runOnNode(t, func(n *servicesNode) {
		w := newServicesWorkload(nil, true)
		n.add(w)
		_, older, _ := n.m.table.update(keyOf("c1"), func(a *attachment) { a.pod.Services.AcceptsAffinity = false })
		if err := n.m.table.storeAgain(older); err != nil {
			n.t.Fatal(err)
		}
		n.m.endpoints.publish(n.t.Context(), keyOf("c1"))
		if metadata := n.listEndpoints()["c1-eth0"].Metadata; metadata[model.AffinityKey] != "" {
			n.t.Errorf("before the confirmation, the record has %v", metadata)
		}
		restart := func() {
			n.takeTrace()
			n.restart()
			n.o.unsynced = false
			n.observe(w)
			n.sweep()
			if metadata := n.listEndpoints()["c1-eth0"].Metadata; metadata[model.AffinityKey] == "" {
				n.t.Errorf("the record has %v", metadata)
			}
		}
		restart()
		n.expectTrace("listeners on unnamed", "confirmed")
		restart()
		n.expectTrace("listeners on unnamed")
	})
}
