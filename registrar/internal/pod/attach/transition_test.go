package attach

import (
	"errors"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	healthyPorts = "8080=healthy,9090=healthy"
	joinFailed   = "NotMeshed: the pod does not use the mesh for Kubernetes Services yet, and the registrar is retrying: "
)

// A running pod joins in the order listeners, capture, record. It leaves in reverse and keeps its listeners. Its ports
// stay healthy throughout.
func TestJoinAndLeave(t *testing.T) {
	runOnNode(t, func(n *servicesNode) {
		n.add(newServicesWorkload(multiPort(), false))
		before := n.getMeshed()
		n.takeTrace()
		for _, prepare := range [][]string{
			{"listeners standby", "confirmed", "capture standby, stored standby"},
			{"listeners standby", "confirmed"}, // it already has that capture
		} {
			n.observe(newServicesWorkload(multiPort(), true))
			n.expectTrace(append(prepare, "map", "listeners on", "capture on, stored on", "record "+healthyPorts+" true")...)
			n.observe(newServicesWorkload(multiPort(), false))
			n.expectTrace("record "+healthyPorts+" plain", "listeners standby", "capture standby, stored standby")
			before.Services = model.PodServices{State: model.ServicesStandby, Name: "payments", PortsListed: true, ContainerPorts: []uint16{8080}, AcceptsAffinity: true}
			before.Services.Marked, before.Services.OnlyMarked = true, true
			if d := diffPods(before, n.getMeshed()); d != "" {
				n.t.Errorf("the pod changed, -want +got:\n%s", d)
			}
		}
		n.expectReports()
	})
}

// A pod outside the mesh is adopted without a mesh name. Its record appears with the key, and stays without it.
func TestAdoptForServices(t *testing.T) {
	runOnNode(t, func(n *servicesNode) {
		go func() { _ = n.m.Run(n.t.Context()) }()
		time.Sleep(time.Second) // fake time, as below
		n.observe(newServicesWorkload(nil, true))
		time.Sleep(time.Second)
		n.expectTrace("listeners standby unnamed", "confirmed", "capture standby unnamed, stored standby unnamed",
			"listeners standby unnamed", "confirmed", "map", "listeners on unnamed", "capture on unnamed, stored on unnamed", "record true")
		n.observe(newServicesWorkload(nil, false))
		n.sweep()
		n.expectState("standby unnamed", "plain")
		n.expectReports()
	})
}

// After a failure at any step, the pod is called as before, its owner gets one event, and a sweep tries again.
func TestJoinFails(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		set        func(n *servicesNode, broken bool)
		state, why string
	}{
		"Envoy does not accept the listeners": {
			func(n *servicesNode, broken bool) { n.noListeners = broken }, "off", "the node's Envoy has not accepted the pod's listeners",
		},
		"a listener does not open": {func(n *servicesNode, broken bool) {
			if n.first.ServiceListeners = listMeshListeners(); broken {
				n.first.ServiceListeners = listMeshListeners()[:3]
			}
		}, "off", "the pod's listeners are acknowledged but not listening yet (15007)"},
		"the map is incomplete": {func(n *servicesNode, broken bool) {
			if n.servicesErr = nil; broken {
				n.servicesErr = errors.New("no list")
			}
		}, "standby", "the node's map of Kubernetes Services is incomplete: no list"},
		"the capture fails": {func(n *servicesNode, broken bool) {
			if n.failingCapture = ""; broken {
				n.failingCapture = "on"
			}
		}, "standby", "no rules for on"},
	} {
		t.Run(name, func(t *testing.T) {
			runOnNode(t, func(n *servicesNode) {
				n.add(newServicesWorkload(multiPort(), false))
				n.change(func() { tt.set(n, true) })
				n.observe(newServicesWorkload(multiPort(), true))
				time.Sleep(2 * transitionTimeout) // fake time
				n.sweep()
				n.expectState(tt.state, healthyPorts+" plain")
				n.expectReports(joinFailed + tt.why)
				n.reportPorts(keyOf("c1"), listeningOn(8080)) // the listen table is still watched
				n.expectState(tt.state, "8080=healthy,9090=unhealthy plain")

				n.change(func() { tt.set(n, false) })
				n.sweep()
				n.expectState("on", healthyPorts+" true")
				if left := n.m.Status()[0].Problems; len(left) > 0 {
					n.t.Errorf("problems remain: %v", left)
				}
			})
		})
	}
}

// A pod whose state cannot be stored does not join, because the next registrar would remove its listeners.
func TestJoinNeedsTheStore(t *testing.T) {
	runOnNode(t, func(n *servicesNode) {
		n.add(newServicesWorkload(multiPort(), false))
		n.takeTrace()
		if err := n.m.cfg.DB.Close(); err != nil {
			n.t.Fatal(err)
		}
		n.observe(newServicesWorkload(multiPort(), true))
		n.expectTrace("listeners off")
		n.expectReports(joinFailed)
	})
}

// Leaving needs no Envoy. If the capture cannot be changed, the record loses its key anyway and a sweep does the rest.
func TestLeaveFails(t *testing.T) {
	runOnNode(t, func(n *servicesNode) {
		n.add(newServicesWorkload(nil, true))
		n.takeTrace()
		n.change(func() { n.missing, n.failingCapture = "Envoy is not connected", "standby unnamed" })
		n.observe(newServicesWorkload(nil, false))
		n.sweep()
		n.expectTrace("record plain", "listeners standby unnamed")
		n.expectReports("PendingAnnotation: the pod's capture for Kubernetes Services is out of date")
		n.change(func() { n.failingCapture = "" })
		n.sweep()
		n.expectState("standby unnamed", "plain")
	})
}

// While Envoy has not confirmed a joining pod's listeners, a sweep does not program its capture, and a DEL does not wait.
func TestJoinYields(t *testing.T) {
	runOnNode(t, func(n *servicesNode) {
		n.add(newServicesWorkload(multiPort(), false))
		n.takeTrace()
		n.stopAckingListeners()
		n.observe(newServicesWorkload(multiPort(), true))
		n.sweep()
		n.expectTrace("listeners standby")
		begin := time.Now()
		mustDel(n.t, n.m, "c1")
		if waited := time.Since(begin); waited > time.Second || n.describeStored() != "nothing" || len(n.watchers) > 0 {
			n.t.Errorf("DEL waited %v of fake time, and left %s in the store and %d watches", waited, n.describeStored(), len(n.watchers))
		}
		n.expectReports()
	})
}

// A pod that is evicted while it joins leaves nothing behind.
func TestJoinEvicted(t *testing.T) {
	runOnNode(t, func(n *servicesNode) {
		n.add(newServicesWorkload(multiPort(), false))
		n.onWatch = func() { _, _ = n.m.detachPod(n.t.Context(), keyOf("c1"), "address reused", immediately) }
		n.observe(newServicesWorkload(multiPort(), true))
		if n.describeStored() != "nothing" || len(n.watchers) > 0 || len(n.listEndpoints()) > 0 || n.captured != "off" {
			n.t.Errorf("stored %s, %d watches, records %v, capture %s", n.describeStored(), len(n.watchers), n.listEndpoints(), n.captured)
		}
	})
}

// A label that changes during a join or an ADD is not lost.
func TestLabelChangesMeanwhile(t *testing.T) {
	runOnNode(t, func(n *servicesNode) {
		n.onReady = func() { n.o.set(newServicesWorkload(multiPort(), true)) }
		n.add(newServicesWorkload(multiPort(), false))
		n.expectState("on", healthyPorts+" true")

		n.observe(newServicesWorkload(multiPort(), false))
		n.onWatch = func() { n.m.Observe(n.t.Context(), n.o.set(newServicesWorkload(multiPort(), false))) }
		n.observe(newServicesWorkload(multiPort(), true))
		n.expectState("standby", healthyPorts+" plain")
	})
}

// A pod follows its NetworkPolicies without a restart. While they are unknown, it keeps its state.
func TestPolicyChanges(t *testing.T) {
	runWith15009(t, func(n *servicesNode) {
		free := newServicesWorkload(nil, true)
		blocked, unknown := free, free
		blocked.Services.BlockingRule = "ingress rule 1 of NetworkPolicy db"
		unknown.Isolation.Pending, unknown.Isolation.Error = true, "forbidden"
		const event = "NotMeshed: the pod does not use the mesh for Kubernetes Services: ingress rule 1 of NetworkPolicy db"
		n.add(blocked)
		n.observe(blocked)
		n.sweep()
		n.expectTrace()
		n.expectReports(event)

		n.observe(free)
		n.sweep()
		n.observe(unknown)
		n.expectState("on unnamed", "true")
		n.observe(blocked)
		n.expectState("standby unnamed", "plain")
		n.expectReports(event, event)
	})
}

// A pod without a mesh name gets one while it runs, and keeps everything that its existing listeners contain.
func TestAssignName(t *testing.T) {
	runOnNode(t, func(n *servicesNode) {
		n.add(newServicesWorkload(map[string]string{annotation.KeyMaxConnections: "7"}, true))
		before := n.getMeshed()
		named := newServicesWorkload(multiPort(), true)
		named.Annotations[annotation.KeyExportTo], named.Annotations[annotation.KeyMaxConnections] = "west", "7"

		n.dnsErr = errors.New("no socket")
		n.observe(named)
		n.expectState("on unnamed", "true")
		n.expectReports("NotMeshed: the pod has no mesh hostname yet, and the registrar is retrying: the pod's mesh DNS is not ready: no socket")
		if d := diffPods(before, n.getMeshed()); d != "" {
			n.t.Errorf("after the failure, -want +got:\n%s", d)
		}

		n.dnsErr = nil
		n.takeTrace()
		n.sweep()
		n.expectTrace("listeners on", "record 8080=unhealthy,9090=unhealthy true", "confirmed", "capture on, stored on", "confirmed", "record "+healthyPorts+" true")
		want := before
		want.Unnamed, want.Service.Name, want.Services.PortsListed, want.ExportTo = false, "payments", true, []string{"west"}
		want.Default, want.Ports = 8080, []port.Port{{Number: 8080, Protocol: port.HTTP}, {Number: 9090, Protocol: port.H2}}
		if d := diffPods(want, n.getMeshed()); d != "" {
			n.t.Errorf("-want +got:\n%s", d)
		}
	})
}

// A pod that cannot join for Services still gets its mesh name.
func TestAssignNameDespiteFailedJoin(t *testing.T) {
	runOnNode(t, func(n *servicesNode) {
		n.servicesErr = errors.New("no list")
		n.observe(newServicesWorkload(nil, true))
		n.sweep()
		n.expectState("standby unnamed", "none")
		n.observe(newServicesWorkload(multiPort(), true))
		n.expectState("standby", healthyPorts+" plain")
	})
}

// In standalone mode, a pod that started without a registrar is adopted by its annotation, even if that takes two sweeps.
func TestAdoptStandaloneForServices(t *testing.T) {
	runOnNode(t, func(n *servicesNode) {
		n.m.cfg.Workloads, n.m.cfg.Sandboxes, n.servicesErr = nil, nil, errors.New("not writable")
		applyConfig(n.m)
		note := unmeshedNote("c1", "10.1.0.2", time.Minute)
		note.GetUnmeshed().Annotations = map[string]string{annotation.KeyServices: "true"}
		leaveNote(n.t, n.m.cfg.SpoolDir, note)
		n.sweep()
		n.expectState("standby unnamed", "none")
		n.servicesErr = nil
		n.sweep()
		n.expectState("on unnamed", "true")
	})
}

// Neither a pod's second interface nor, without UIDs, another pod replaces an attachment.
func TestNotSuperseded(t *testing.T) {
	t.Parallel()
	t.Run("second interface", func(t *testing.T) {
		runOnNode(t, func(n *servicesNode) {
			n.add(newServicesWorkload(nil, true))
			second := addRequest("c1", "payments-1", "10.2.0.2", nil)
			second.Attachment.Ifname = "net1"
			mustAdd(n.t, n.m, second)
			n.observe(newServicesWorkload(nil, false))
			for _, pod := range n.m.Pods() {
				if pod.Services.State != model.ServicesStandby {
					n.t.Errorf("%s is %s", pod.Key, describeState(pod))
				}
			}
		})
	})
	t.Run("no UIDs", func(t *testing.T) {
		runOnNode(t, func(n *servicesNode) {
			n.m.cfg.Workloads, n.m.cfg.Sandboxes = nil, nil
			applyConfig(n.m)
			mustAdd(n.t, n.m, addRequest("c2", "orders-1", "10.1.0.3", multiPort()))
			note := unmeshedNote("c1", "10.1.0.2", time.Minute)
			note.GetUnmeshed().Annotations = map[string]string{annotation.KeyServices: "true"}
			leaveNote(n.t, n.m.cfg.SpoolDir, note)
			n.sweep()
			if got := describeState(n.getMeshed()); got != "on unnamed" {
				n.t.Errorf("the adopted pod is %s", got)
			}
		})
	})
}

// Only an egress rule resets a pod's open calls, once, and only when new connections bypass the mesh.
func TestEgressRuleResetsCalls(t *testing.T) {
	runWith15009(t, func(n *servicesNode) {
		free := newServicesWorkload(nil, true)
		ingress, egress := free, free
		ingress.Services.BlockingRule = "ingress rule 1 of NetworkPolicy db"
		egress.Services.BlockingRule, egress.Services.BlocksEgress = "egress rule 1 of NetworkPolicy db", true
		expectResets := func(want int, changes ...model.Workload) {
			n.t.Helper()
			for _, w := range changes {
				n.observe(w)
				n.sweep()
			}
			if got := n.countEvents("reset calls c1-eth0"); got != want {
				n.t.Errorf("%d resets, want %d", got, want)
			}
		}
		n.add(free)
		expectResets(0, newServicesWorkload(nil, false), free, ingress, free)
		n.change(func() { n.failingCapture = "standby unnamed" })
		expectResets(0, egress)
		n.change(func() { n.failingCapture = "" })
		expectResets(1, egress, egress)
		expectResets(2, free, egress)
		expectResets(3, free, ingress, egress)
	})
}
