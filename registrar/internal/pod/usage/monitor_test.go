package usage

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const testHeap = 512 << 20

// testNode is a node whose heap, connections and request rates the test sets. A pod's namespace path is its name.
type testNode struct {
	*Monitor

	t *testing.T

	mu      sync.Mutex
	pods    []model.Pod
	sockets map[string][]connection.Accepted
	// sent holds the counters at the time counted, from which they grow at the rates.
	rates, sent map[model.ServiceKey]uint64
	counted     time.Time
	workers     int
	percent     uint64
	heapErr     error
	limits      map[string]uint32
	// handled counts the pods that ListPods and SetLimits have passed.
	handled int
	reset   map[string]int
	// stalls and hostBytes make up the TCP memory.
	stalls          map[string]testStall
	hostBytes       int
	isUnderPressure bool
	// old is the zero value while the node has no old Envoy.
	old testOld
}

func runOnNode(t *testing.T, mode model.ShareMode, test func(*testNode)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		n := &testNode{t: t, workers: 2, sockets: map[string][]connection.Accepted{}, reset: map[string]int{}, stalls: map[string]testStall{}}
		n.rates, n.sent, n.counted = map[model.ServiceKey]uint64{}, map[model.ServiceKey]uint64{}, time.Now()
		n.Monitor = New(Config{
			Log: slog.New(slog.DiscardHandler), Shares: mode, Envoy: n, ReadTCPMemory: n.readTCPMemory, MeasureBacklog: n.measureBacklog,
			ListPods: n.listPods, FindPod: n.findPod, SetLimits: n.setLimits, OldEnvoys: testOldEnvoys{n}, SetHeld: n.setHeld,
			ListAccepted: func(netns string, _ []uint16) (found []connection.Accepted, _ error) {
				n.edit(func() { found = slices.Clone(n.sockets[netns]) })
				return found, nil
			},
			Reset: func(netns string, selected []connection.Open) (int, error) {
				n.edit(func() {
					n.reset[netns] += len(selected)
					for _, open := range selected {
						i := slices.IndexFunc(n.sockets[netns], func(c connection.Accepted) bool { return c.IsStalled && c.Remote == open.Remote })
						n.sockets[netns] = slices.Delete(n.sockets[netns], i, i+1)
					}
				})
				return len(selected), nil
			},
		})
		if n.addPod("early/pod", 0); n.limits != nil {
			t.Error("limits were set before the pods were complete")
		}
		n.pods = nil
		if n.Start(t.Context()); n.limits == nil {
			t.Error("a node without pods got no limits")
		}
		go n.Run(t.Context())
		test(n)
	})
}

func (n *testNode) edit(change func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	change()
}

func (n *testNode) listPods() (pods []model.Pod) {
	n.edit(func() { pods, n.handled = slices.Clone(n.pods), n.handled+len(n.pods) })
	return pods
}

func (n *testNode) findPod(key model.AttachmentKey) (model.Pod, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if i := slices.IndexFunc(n.pods, func(p model.Pod) bool { return p.Key == key }); i >= 0 {
		return n.pods[i], nil
	}
	return model.Pod{}, errors.New("not found")
}

func (n *testNode) setLimits(changed map[string]uint32) error {
	n.edit(func() {
		if n.limits == nil {
			n.limits = map[string]uint32{}
		}
		n.handled += len(changed)
		maps.Copy(n.limits, changed)
		maps.DeleteFunc(n.limits, func(_ string, limit uint32) bool { return limit == 0 })
	})
	return nil
}

func (n *testNode) ReadHeap(context.Context) (heap model.Heap, err error) {
	n.edit(func() { heap, err = model.Heap{Used: testHeap*n.percent/100 + 1, Limit: testHeap}, n.heapErr })
	return heap, err
}

func (n *testNode) ReadRequests(context.Context) (sent map[model.ServiceKey]uint64, received uint64, _ error) {
	n.edit(func() {
		n.countRequestsLocked()
		sent = maps.Clone(n.sent)
	})
	return sent, 0, nil
}

func (n *testNode) countRequestsLocked() {
	for key, rate := range n.rates {
		n.sent[key] += uint64(float64(rate) * time.Since(n.counted).Seconds())
	}
	n.counted = time.Now()
}

func (n *testNode) CountWorkers(context.Context) (count int, _ error) {
	n.edit(func() { count = n.workers })
	return count, nil
}

// addPod adds the pod namespace/service-suffix, and returns its address.
func (n *testNode) addPod(name string, limit uint32, sockets ...[]connection.Accepted) netip.Addr {
	namespace, pod, _ := strings.Cut(name, "/")
	service, _, _ := strings.Cut(pod, "-")
	address := netip.AddrFrom4([4]byte{10, 1, 0, byte(len(n.pods))})
	n.edit(func() {
		n.sockets[name], n.pods = slices.Concat(sockets...), append(n.pods, model.Pod{
			Key: model.AttachmentKey{ContainerID: name, IfName: "eth0"}, Namespace: namespace, Name: pod, Netns: name,
			Service: model.ServiceKey{Namespace: namespace, Name: service}, Addresses: []netip.Addr{address}, MaxConnections: limit,
		})
	})
	n.UpdateLimit(model.AttachmentKey{ContainerID: name, IfName: "eth0"})
	return address
}

func buildSockets(count int, number uint16, isStalled bool, from netip.Addr) []connection.Accepted {
	open := connection.Open{Local: netip.AddrPortFrom(netip.Addr{}, number), Remote: netip.AddrPortFrom(from, 1)}
	return slices.Repeat([]connection.Accepted{{Open: open, IsStalled: isStalled, AwaitsPeer: isStalled}}, count)
}

func buildStalled(count int) []connection.Accepted {
	return buildSockets(count, port.MeshTCP, true, netip.Addr{})
}

func buildHTTP(count int) []connection.Accepted {
	return buildSockets(count, port.MeshHTTP, false, netip.Addr{})
}

// setHeap sets the percentage of the heap in use, and lets the time pass.
func (n *testNode) setHeap(percent uint64, d time.Duration) {
	n.edit(func() { n.percent = percent })
	time.Sleep(d)
	synctest.Wait()
}

// want compares the refused pods, the resets and the findings.
func (n *testNode) want(want ...string) {
	n.t.Helper()
	var got []string
	n.edit(func() {
		for _, p := range n.pods {
			if n.limits[p.Key.String()] != p.ConnectionLimit() {
				got = append(got, "outbound "+p.Netns)
			}
			if count := n.reset[p.Netns]; count > 0 {
				got = append(got, fmt.Sprintf("reset %d of %s", count, p.Netns))
			}
		}
	})
	for _, f := range n.ListFindings() {
		got = append(got, fmt.Sprintf("%s %s %s/%s", f.Effect, f.Resource, f.Namespace, f.Pod))
	}
	slices.Sort(got)
	if diff := cmp.Diff(slices.Sorted(slices.Values(want)), got); diff != "" {
		n.t.Errorf("-want +got:\n%s", diff)
	}
}

// A new pod gets its limit without any work for the other pods, and a survey removes the limits of deleted pods.
func TestAddAndDeleteLimits(t *testing.T) {
	t.Parallel()
	runOnNode(t, model.SharesEnforce, func(n *testNode) {
		for i := range uint32(110) {
			n.edit(func() { n.handled = 0 })
			if n.addPod(fmt.Sprint("shop/web-", i), i); n.handled != 1 {
				n.t.Fatalf("next to %d pods, the limits of %d were handled", i, n.handled)
			}
		}
		n.want()
		deleted := n.pods[1].Key
		n.edit(func() { n.pods = n.pods[:1] })
		n.setHeap(0, surveyInterval)
		n.UpdateLimit(deleted)
		if want := map[string]uint32{n.pods[0].Key.String(): model.DefaultMaxConnections}; !maps.Equal(n.limits, want) {
			n.t.Errorf("got %v, want %v", n.limits, want)
		}
	})
}

// The pod that holds the most is refused under pressure, but neither its server nor a small pod of its namespace. It stays
// refused while Envoy does not respond and until the pressure has been low for a while.
func TestRefuseAndAdmit(t *testing.T) {
	t.Parallel()
	runOnNode(t, model.SharesEnforce, func(n *testNode) {
		flood := n.addPod("ops/flood", 0, buildStalled(700))
		n.addPod("ops/small", 0, buildHTTP(10))
		n.addPod("shop/server", 0, buildSockets(2000, port.MeshInbound, true, flood))
		n.setHeap(74, time.Minute)
		n.want()
		refused := []string{"outbound ops/flood", "refused heap ops/flood"}
		n.setHeap(75, minHeapInterval)
		n.want(refused...)
		n.setHeap(66, time.Minute)
		n.want(refused...)
		n.edit(func() { n.heapErr = errors.New("timeout") })
		n.setHeap(10, time.Minute)
		n.want(refused...)
		n.edit(func() { n.heapErr = nil })
		n.setHeap(80, time.Minute)
		n.setHeap(64, time.Second)
		n.want(refused...)
		n.setHeap(64, admitDelay)
		n.want()
	})
}

// A pod is admitted when it has closed its connections, and none is refused if something else fills the heap.
func TestPressureWithoutConnections(t *testing.T) {
	t.Parallel()
	runOnNode(t, model.SharesEnforce, func(n *testNode) {
		n.addPod("ops/flood", 0, buildStalled(200))
		n.addPod("shop/web", 0, buildHTTP(500), buildStalled(20))
		n.setHeap(80, time.Second)
		n.want("outbound ops/flood", "refused heap ops/flood")
		n.edit(func() { n.sockets["ops/flood"] = nil })
		n.setHeap(99, time.Minute)
		n.want()
	})
}

// Many small pods of one namespace are refused instead of another namespace's larger pod.
func TestManyPods(t *testing.T) {
	t.Parallel()
	runOnNode(t, model.SharesEnforce, func(n *testNode) {
		n.addPod("shop/web", 0, buildStalled(150))
		want := []string{"refused heap ops/job-9"}
		for i := range 10 {
			name := fmt.Sprintf("ops/job-%d", i)
			n.addPod(name, 0, buildStalled(50+i))
			want = append(want, "outbound "+name)
		}
		n.setHeap(80, time.Second)
		n.want(want...)
	})
}

// A caller on another node never gets its server refused. If the heap keeps growing, only that caller's connections are reset.
func TestRemoteCallers(t *testing.T) {
	t.Parallel()
	runOnNode(t, model.SharesEnforce, func(n *testNode) {
		slow, flood := netip.MustParseAddr("10.2.0.1"), netip.MustParseAddr("10.2.0.2")
		n.addPod("shop/server", 0, buildSockets(56, port.MeshInbound, true, slow), buildSockets(1000, port.MeshInbound, true, flood))
		n.setHeap(80, time.Second)
		n.want("warned heap shop/server")
		if got := n.ListFindings()[0].Message; !strings.Contains(got, "most from 10.2.0.2") {
			n.t.Errorf("the message does not name the caller: %s", got)
		}
		n.setHeap(85, time.Minute)
		n.want("refused heap shop/server", "reset 800 of shop/server")
		n.edit(func() {
			if got := n.sockets["shop/server"]; got[55].Remote.Addr() != slow {
				n.t.Error("a connection of the other caller was reset")
			}
		})
	})
}

// A hung server never gets its callers refused. They lose only their stalled connections, and only if the heap keeps growing.
func TestHungServer(t *testing.T) {
	t.Parallel()
	runOnNode(t, model.SharesEnforce, func(n *testNode) {
		uploads := buildStalled(700)
		for i := range uploads {
			uploads[i].AwaitsPeer = false
		}
		n.addPod("shop/web", 0, uploads, buildHTTP(1500))
		n.setHeap(80, time.Second)
		n.want("warned heap shop/web")
		n.setHeap(85, minHeapInterval)
		n.want("refused heap shop/web", "reset 572 of shop/web")
		n.setHeap(85, time.Minute)
		n.want("refused heap shop/web", "reset 572 of shop/web")
		n.addPod("shop/flood", 0, buildHTTP(8000)) // the hung server does not excuse this pod
		n.setHeap(80, time.Minute)
		n.want("outbound shop/flood", "refused heap shop/flood", "reset 572 of shop/web")
	})
}

// In a heap that is already full, every namespace loses the stalled connections beyond its share, although none can grow.
func TestTwoOffendersAtOnce(t *testing.T) {
	t.Parallel()
	runOnNode(t, model.SharesEnforce, func(n *testNode) {
		n.addPod("ops/flood", 0, buildStalled(1000))
		n.addPod("lab/flood", 0, buildStalled(900))
		n.addPod("shop/web", 0, buildStalled(100))
		n.setHeap(100, time.Minute)
		n.want("outbound ops/flood", "refused heap ops/flood", "reset 872 of ops/flood",
			"outbound lab/flood", "refused heap lab/flood", "reset 772 of lab/flood")
	})
}

// If many namespaces within their shares fill the heap together, the largest lose stalled connections, and no pod is refused.
func TestStallsInManyNamespaces(t *testing.T) {
	t.Parallel()
	runOnNode(t, model.SharesEnforce, func(n *testNode) {
		n.addPod("shop/web", 0, buildStalled(8))
		var want []string
		for i := range 9 {
			name := fmt.Sprintf("team-%d/uploader", i)
			n.addPod(name, 0, buildStalled(120))
			want = append(want, "refused heap "+name, "reset 64 of "+name)
		}
		n.setHeap(84, time.Minute)
		n.want()
		n.setHeap(100, time.Minute)
		n.want(want...)
	})
}

// Healthy connections are refused only if they explain the pressure. A refused namespace does not shield a second flood.
func TestHealthyConnections(t *testing.T) {
	t.Parallel()
	runOnNode(t, model.SharesEnforce, func(n *testNode) {
		n.addPod("shop/web", 0, buildHTTP(1500))
		n.setHeap(80, time.Minute)
		n.want()
		n.addPod("ops/pool", 0, buildHTTP(4000))
		n.setHeap(80, time.Minute)
		n.want("outbound ops/pool", "refused heap ops/pool")
		n.addPod("lab/flood", 0, buildStalled(200))
		n.setHeap(80, time.Minute)
		n.want("outbound ops/pool", "refused heap ops/pool", "outbound lab/flood", "refused heap lab/flood")
	})
}

// If the heap keeps growing, the stalled connections beyond the share are reset. Without enforcement, nothing is restricted.
func TestResetAndWarn(t *testing.T) {
	t.Parallel()
	for mode, want := range map[model.ShareMode][]string{
		model.SharesEnforce: {"outbound ops/flood", "refused heap ops/flood", "reset 872 of ops/flood"},
		model.SharesWarn:    {"warned heap ops/flood"},
	} {
		runOnNode(t, mode, func(n *testNode) {
			n.addPod("ops/flood", 0, buildStalled(1000), buildHTTP(50))
			n.addPod("shop/web", 0, buildStalled(100))
			n.setHeap(85, time.Minute)
			n.want(want...)
		})
	}
}

// A pod is at its limit if one of its listeners is. A namespace has a limited number of such findings.
func TestAtLimit(t *testing.T) {
	t.Parallel()
	runOnNode(t, model.SharesWarn, func(n *testNode) {
		for i := range 5 {
			n.addPod(fmt.Sprintf("ops/job-%d", i), 10, buildHTTP(10))
		}
		n.addPod("shop/below", 10, buildHTTP(9), buildStalled(9))
		n.addPod("shop/full", 10, buildStalled(10))
		n.setHeap(10, surveyInterval)
		n.want("refused connections ops/job-0", "refused connections ops/job-1", "refused connections ops/job-2", "refused connections shop/full")
		n.edit(func() { clear(n.sockets) })
		n.setHeap(10, surveyInterval)
		n.want()
	})
}

// Closed connections are attributed only if one workload is near its limit.
func TestFindLimited(t *testing.T) {
	t.Parallel()
	runOnNode(t, model.SharesEnforce, func(n *testNode) {
		for _, step := range []struct {
			pod  string
			open int
			want string
		}{{"shop/quiet-1", 4, ""}, {"shop/load-1", 5, "load"}, {"shop/load-2", 10, "load"}, {"shop/other-1", 10, ""}} {
			n.addPod(step.pod, 10, buildHTTP(step.open))
			if got := n.FindLimited().Service.Name; got != step.want {
				n.t.Errorf("after %s, the limited workload is %q, want %q", step.pod, got, step.want)
			}
		}
	})
}
