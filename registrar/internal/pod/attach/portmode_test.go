package attach

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// movingNode is a servicesNode that can restart with another services.port. Its pod has the listeners that the publisher was given.
type movingNode struct {
	*servicesNode
	// world.mu guards the rest.
	marker    capture.Marker
	markerErr error
	// own are the mesh's ports on which the application listens.
	own []uint16
}

type markerRules struct {
	Rules
	n *movingNode
}

func (r markerRules) EnsureMarker(_ model.Pod, m capture.Marker) (changed bool, err error) {
	r.n.change(func() {
		if err = r.n.markerErr; err == nil {
			r.n.marker = m
		}
	})
	return false, err
}

func runOnMovingNode(t *testing.T, mode model.PortMode, test func(*movingNode)) {
	t.Helper()
	runOnNode(t, func(base *servicesNode) {
		n := &movingNode{servicesNode: base}
		n.configure(mode)
		test(n)
	})
}

func (n *movingNode) AddPod(p model.Pod) {
	n.change(func() { n.first.ServiceListeners = append(p.Services.ListPorts(), n.own...) })
	n.servicesNode.AddPod(p)
}

func (n *movingNode) configure(mode model.PortMode) {
	n.m.cfg.Mesh, n.m.cfg.Rules, n.m.cfg.PortMode = n, markerRules{n.m.cfg.Rules, n}, mode
	applyConfig(n.m)
}

// move restarts the registrar with another mode.
func (n *movingNode) move(mode model.PortMode, w model.Workload) {
	n.use(restartManager(n.t, n.world, n.m))
	n.configure(mode)
	n.o.set(w)
	if err := n.m.Restore(n.t.Context()); err != nil {
		n.t.Fatal(err)
	}
	n.observe(w)
	n.sweep()
}

// expectInbound checks the pod's inbound ports, the addresses of its marker rules, and the value in its record.
func (n *movingNode) expectInbound(want string) {
	n.t.Helper()
	var marker capture.Marker
	n.change(func() { marker = n.marker })
	got := fmt.Sprintf("%v accepted %v retired %v record %s",
		n.getMeshed().Services.ListInboundPorts(), marker.Accepted, marker.Retired, n.listEndpoints()["c1-eth0"].Metadata[model.PortModeKey])
	if got != want {
		n.t.Errorf("got %s, want %s", got, want)
	}
}

// A running pod gains the listeners that a value needs and loses none. Port 15009 is retired only with target.
func TestMoveRunningPod(t *testing.T) {
	runOnMovingNode(t, model.PortModeTarget, func(n *movingNode) {
		w := newServicesWorkload(nil, true)
		n.add(w)
		n.expectInbound("[15007] accepted [10.1.0.2] retired [] record target")
		n.move(model.PortMode15009, w)
		n.expectInbound("[15007 15009] accepted [10.1.0.2] retired [] record 15009")
		n.move(model.PortModeTarget, w)
		n.expectInbound("[15007 15009] accepted [10.1.0.2] retired [10.1.0.2] record target")
		n.expectReports()
	})
}

// While a pod lacks the rules for a value, its record keeps the value that works.
func TestMoveWaitsForRules(t *testing.T) {
	runOnMovingNode(t, model.PortModeTarget, func(n *movingNode) {
		w := newServicesWorkload(nil, true)
		n.add(w)
		n.change(func() { n.markerErr = errors.New("no rules") })
		n.move(model.PortMode15009, w)
		n.expectInbound("[15007] accepted [10.1.0.2] retired [] record target")
		n.change(func() { n.markerErr = nil })
		n.sweep()
		n.expectInbound("[15007 15009] accepted [10.1.0.2] retired [] record 15009")
	})
}

// With 15009, a running pod joins although it listens on port 15007. Its record then states no value. With target,
// it stays, because its callers would otherwise use plaintext.
func TestMarkedPortInUse(t *testing.T) {
	runOnMovingNode(t, model.PortMode15009, func(n *movingNode) {
		n.own = []uint16{port.ServicesMarked}
		n.add(newServicesWorkload(multiPort(), false))
		n.observe(newServicesWorkload(multiPort(), true))
		n.expectState("on", healthyPorts+" true")
		n.expectInbound("[15009] accepted [] retired [] record ")
		n.expectReports("MeshPortInUse: the pod serves port 15007")
		n.move(model.PortModeTarget, newServicesWorkload(multiPort(), true))
		n.expectState("on", healthyPorts+" true")
	})
}

// A pod with a blocking policy joins when the node moves to target.
func TestMoveAdmitsBlockedPod(t *testing.T) {
	runOnMovingNode(t, model.PortMode15009, func(n *movingNode) {
		w := newServicesWorkload(multiPort(), true)
		w.Services.BlockingRule = "ingress rule 1 of NetworkPolicy db"
		n.add(w)
		n.expectState("off", healthyPorts+" plain")
		n.move(model.PortModeTarget, w)
		n.expectState("on", healthyPorts+" true")
		n.expectInbound("[15007] accepted [10.1.0.2] retired [] record target")
	})
}

// A pod whose record is recovered while the policies are unknown refuses calls to its hostnames. It does not take port
// 15007, which its application may have.
func TestRecoveredPodFailsClosed(t *testing.T) {
	runOnMovingNode(t, model.PortMode15009, func(n *movingNode) {
		w := newServicesWorkload(multiPort(), true)
		w.Isolation.Pending = true
		n.o.set(w)
		d, err := n.m.admitter.decide(addRequest("c1", "payments-1", "10.1.0.2", w.Annotations), ignorePendingPolicies(n.m.admitter.lookupCached))
		if n.m.markers.recoverMarked(&d.Pod); err != nil || d.Pod.Services.State != model.ServicesOn || !d.Pod.Access.Isolated || d.Pod.Services.Marked {
			n.t.Errorf("got %+v and %+v, %v", d.Pod.Services, d.Pod.Access, err)
		}
	})
}

// With 15009, a running pod gets the listener at port 15007 before callers learn that it has joined.
func TestJoinOpensMarkedFirst(t *testing.T) {
	runOnMovingNode(t, model.PortMode15009, func(n *movingNode) {
		n.add(newServicesWorkload(multiPort(), false))
		n.takeTrace()
		n.observe(newServicesWorkload(multiPort(), true))
		n.expectInbound("[15007 15009] accepted [10.1.0.2] retired [] record 15009")
		if trace := n.takeTrace(); !strings.HasPrefix(trace[len(trace)-1], "record ") {
			n.t.Errorf("the record is not the last step: %q", trace)
		}
	})
}
