package usage

import (
	"context"
	"net/netip"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// viaOld is the remote address of the connections in a testNode's old Envoy.
var viaOld = netip.MustParseAddr("192.0.2.1")

// testOld is the state of that Envoy.
type testOld struct {
	running []string
	percent uint64
	held    map[string]Held
}

// testOldEnvoys implements OldEnvoys.
type testOldEnvoys struct{ n *testNode }

func (e testOldEnvoys) List() (running []string) {
	e.n.edit(func() { running = e.n.old.running })
	return running
}

func (e testOldEnvoys) ReadHeap(context.Context, string) (heap model.Heap, _ error) {
	e.n.edit(func() { heap = model.Heap{Used: testHeap*e.n.old.percent/100 + 1, Limit: testHeap} })
	return heap, nil
}

func (testOldEnvoys) ListSockets(context.Context, string) (func(connection.Open) bool, error) {
	return func(c connection.Open) bool { return c.Remote.Addr() == viaOld }, nil
}

func (n *testNode) setHeld(held map[string]Held) error {
	n.edit(func() { n.old.held = held })
	return nil
}

// An old Envoy's connections are deducted from their listener's limit. A pod near its limit regains its room immediately.
func TestHeldInOldEnvoy(t *testing.T) {
	t.Parallel()
	runOnNode(t, model.SharesEnforce, func(n *testNode) {
		want := func(delay time.Duration, near, far Held) {
			t.Helper()
			n.setHeap(0, delay)
			var got [2]Held
			n.edit(func() { got = [2]Held{n.old.held[n.pods[0].Key.String()], n.old.held[n.pods[1].Key.String()]} })
			if diff := cmp.Diff([2]Held{near, far}, got); diff != "" {
				n.t.Errorf("-want +got:\n%s", diff)
			}
		}
		n.addPod("shop/near", 10, buildSockets(6, port.MeshTCP, false, viaOld), buildHTTP(3), buildSockets(5, port.MeshInbound, false, viaOld))
		n.addPod("shop/far", 100, buildSockets(2, port.MeshHTTP, false, viaOld))
		want(time.Minute, nil, nil)
		n.edit(func() { n.old.running = []string{"old"} })
		want(oldInterval, Held{port.MeshTCP: 6}, Held{port.MeshHTTP: 2})
		n.edit(func() { n.sockets["shop/near"], n.sockets["shop/far"] = n.sockets["shop/near"][1:], nil })
		want(oldInterval, Held{port.MeshTCP: 5}, Held{port.MeshHTTP: 2})
		want(surveyInterval, Held{port.MeshTCP: 5}, nil)
		n.edit(func() { n.old.running = nil })
		want(oldInterval, nil, nil)
	})
}

// Each heap is charged only for its own connections. An old Envoy's stalled connections are reset, but their pod is not refused.
func TestHeapOfOldEnvoy(t *testing.T) {
	t.Parallel()
	runOnNode(t, model.SharesEnforce, func(n *testNode) {
		n.addPod("ops/old", 0, buildSockets(700, port.MeshTCP, true, viaOld))
		n.edit(func() { n.old.running = []string{"old"} })
		n.setHeap(0, time.Second)
		n.setHeap(90, time.Minute)
		n.want()
		n.setHeap(0, time.Second)
		n.addPod("ops/new", 0, buildStalled(700))
		n.edit(func() { n.old.percent = 90 })
		n.setHeap(0, 2*maxHeapInterval)
		n.want("reset 572 of ops/old", "refused heap ops/old")
	})
}
