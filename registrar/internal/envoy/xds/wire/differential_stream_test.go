package wire_test

import (
	"fmt"
	"slices"
	"sync"
	"testing"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
)

// maxStreamWrite exceeds what the buffers between two applications usually hold.
const maxStreamWrite = 20 << 20

func listStreamKinds() []kind { return []kind{rawTCP, upgraded} }

// listFramedRoutes returns the routes that have an Envoy at each end.
func listFramedRoutes(k kind) []route {
	routes := []route{byMeshName, byClusterIP, byPodAddress, withAffinity, fromPeerMesh}
	if k == rawTCP {
		routes = append(routes, onHTTPPort)
	}
	return routes
}

// streamRunner runs subtests on a testbed of each IP family in turn. They mostly wait, so more of them run concurrently than
// -parallel would allow.
type streamRunner struct {
	*twoNodes
	t       *testing.T
	slots   chan struct{}
	running sync.WaitGroup
	started int
}

// startStreamRunner runs this many subtests at a time.
func startStreamRunner(t *testing.T, concurrency int, edit func(proto.Message)) *streamRunner {
	t.Helper()
	const tcpPorts = 15 // enough for the raw TCP connections that wait until an Envoy is killed
	r := &streamRunner{twoNodes: startTwoNodes(t, edit), t: t, slots: make(chan struct{}, concurrency)}
	r.addTestbed(1, tcpPorts)
	r.addTestbed(2, tcpPorts)
	return r
}

func (r *streamRunner) startSubtest(name string, f func(*testing.T, *testbed)) {
	// Neighbors differ in one respect, such as the side that acts, which must not also decide the family.
	b := r.testbeds[r.started/3%2]
	r.started++
	r.slots <- struct{}{}
	r.running.Go(func() {
		defer func() { <-r.slots }()
		r.t.Run(name, func(t *testing.T) { f(t, b) })
	})
}

func (r *streamRunner) startComparison(name string, sc script, routes ...route) {
	r.startSubtest(name, func(t *testing.T, b *testbed) {
		t.Helper()
		b.compareScripts(t, []script{sc}, routes...)
	})
}

// startCases compares a script for each side of each case. The short form runs a long case on only one of the routes, and
// writes less in the other cases.
func (r *streamRunner) startCases(cases []streamCase, k kind, seed uint64, maxWrite int, routes []route) {
	for i, c := range cases {
		for _, who := range []side{clientSide, serverSide} {
			number, limit, chosen := 2*i+int(who), maxWrite, routes
			if testing.Short() && c.isLong {
				chosen = routes[number%len(routes):][:1]
			} else if testing.Short() {
				limit = 1 << 20
			}
			sc := newStreamGenerator(k, seed<<16+uint64(number), limit).generateStream(c, who)
			r.startComparison(fmt.Sprintf("%s/%s/%s/%d", k, c.name, who, seed), sc, chosen...)
		}
	}
}

func (r *streamRunner) awaitEnd() {
	r.running.Wait()
	if !r.t.Failed() {
		r.checkNothingOpen()
	}
}

func countStreamSeeds() uint64 {
	if testing.Short() {
		return 1
	}
	return 6
}

// Raw TCP and upgraded connections end through two Envoys exactly as they do on a direct connection, and leave nothing open.
// -run 'TestWireDifferentialStreams/tcp/reset$/client/0$' repeats one script.
func TestWireDifferentialStreams(t *testing.T) {
	t.Parallel()
	r := startStreamRunner(t, 10, nil)
	immediate := slices.DeleteFunc(listStreamCases(), func(c streamCase) bool { return !c.isImmediate })
	for seed := range countStreamSeeds() {
		for _, k := range listStreamKinds() {
			r.startCases(listStreamCases(), k, seed, maxStreamWrite, listFramedRoutes(k))
			// Many short connections reuse Envoy's descriptors and memory, and race with its connection attempts.
			for repeat := range uint64(3) {
				r.startCases(immediate, k, 100+3*seed+repeat, maxStreamWrite, listFramedRoutes(k))
			}
		}
	}
	for _, why := range []refusal{nothingListens, callerDenied} {
		for i, sc := range slices.Repeat(listRefusedScripts(why), 10) {
			r.startComparison(fmt.Sprintf("%s/%s/%d", rawTCP, why, i), sc, listFramedRoutes(rawTCP)...)
		}
	}
	r.awaitEnd()
}

// A stream ends even if its last data just fills the send buffer between the Envoys, where Envoy would lose a TLS alert. A small
// buffer makes that happen at most sizes.
func TestWireDifferentialFullSendBuffer(t *testing.T) {
	t.Parallel()
	r := startStreamRunner(t, 4, shrinkSendBuffer)
	for _, k := range listStreamKinds() {
		for _, size := range []int{100, 9000, 12_000, 16 << 10, 32 << 10, 48 << 10} {
			for _, who := range []side{clientSide, serverSide} {
				r.startComparison(fmt.Sprintf("%s/%s/%d", k, who, size), script{kind: k, steps: []step{
					{serverSide, doOpen, 0},
					{clientSide, doOpen, 0},
					{who.other(), doWrite, 1},
					{who, doRead, 1},
					{who, doWrite, size},
					{who, doFinish, 0},
					{who.other(), doDrain, 0},
					{who.other(), doWrite, size},
					{who.other(), doClose, 0},
					{who, doDrain, 0},
				}}, listFramedRoutes(k)...)
			}
		}
	}
	r.awaitEnd()
}

func shrinkSendBuffer(r proto.Message) {
	var options []*corev3.SocketOption
	switch r := r.(type) {
	case *listenerv3.Listener:
		options = r.GetSocketOptions()
	case *clusterv3.Cluster:
		options = r.GetUpstreamBindConfig().GetSocketOptions()
		for _, extra := range r.GetUpstreamBindConfig().GetExtraSourceAddresses() {
			options = slices.Concat(options, extra.GetSocketOptions().GetSocketOptions())
		}
	}
	for _, o := range options {
		if o.GetLevel() == unix.SOL_SOCKET && o.GetName() == unix.SO_SNDBUF {
			o.Value = &corev3.SocketOption_IntValue{IntValue: 4096}
		}
	}
}

// killedStream is the state of a stream when an Envoy is killed, with the last two observations.
type killedStream struct {
	name  string
	steps []step
	want  [2]stop
}

func listKilledStreams() []killedStream {
	kill := step{clientSide, doKill, 0}
	out := []killedStream{{"idle", []step{kill, {clientSide, doDrain, 0}, {serverSide, doDrain, 0}}, [2]stop{gotError, gotError}}}
	for _, who := range []side{clientSide, serverSide} {
		out = append(out, killedStream{
			who.String() + " writes",
			[]step{{who, doFlood, 0}, {who.other(), doRead, 1 << 20}, kill, {who.other(), doSalvage, 0}, {who, doProbe, 0}},
			[2]stop{gotError, gotError},
		}, killedStream{
			who.String() + " has half-closed",
			[]step{{who, doFinish, 0}, {who.other(), doDrain, 0}, kill, {who, doDrain, 0}, {who.other(), doPoke, 0}},
			[2]stop{gotError, gotPipe},
		})
	}
	return out
}

// If either Envoy is killed, both applications get a reset, even one that has half-closed.
func TestWireDifferentialKilledEnvoy(t *testing.T) {
	t.Parallel()
	for _, killed := range []side{clientSide, serverSide} {
		t.Run(killed.String(), func(t *testing.T) {
			t.Parallel()
			streams := listKilledStreams()
			count := len(streams) * (len(listFramedRoutes(rawTCP)) + len(listFramedRoutes(upgraded)))
			r := startStreamRunner(t, count, nil)
			arrived, dead := make(chan struct{}, 2*count), make(chan struct{})
			r.awaitKill = func() {
				arrived <- struct{}{}
				<-dead
			}
			for _, k := range listStreamKinds() {
				for _, way := range listFramedRoutes(k) {
					for _, s := range streams {
						r.startSubtest(fmt.Sprintf("%s/%s/%s", k, s.name, way), func(t *testing.T, b *testbed) {
							t.Helper()
							b.checkKilledStream(t, k, s, way)
							arrived <- struct{}{} // in case it has failed before that step
						})
					}
				}
			}
			for range count {
				<-arrived
			}
			if err := unix.Kill([]kubeMesh{r.clients, r.servers}[killed].envoy.PID, unix.SIGKILL); err != nil {
				t.Error(err)
			}
			close(dead)
			r.running.Wait()
		})
	}
}

func (b *testbed) checkKilledStream(t *testing.T, k kind, s killedStream, r route) {
	t.Helper()
	greet := []step{{serverSide, doOpen, 0}, {clientSide, doOpen, 0}, {serverSide, doWrite, 1}, {clientSide, doRead, 1}, {clientSide, doWrite, 1}, {serverSide, doRead, 1}}
	got, err := b.runStream(t.Context(), script{kind: k, steps: slices.Concat(greet, s.steps)}, r)
	if last := len(got) - 1; err != nil || last < 1 || [2]stop{got[last-1].outcome, got[last].outcome} != s.want {
		t.Errorf("got %v, %v, want finally %v", got, err, s.want)
	}
}

// A peer without frames never sees one. Raw TCP to an unmeshed endpoint is exact, because one Envoy has both sockets.
func TestWireDifferentialWithoutFrames(t *testing.T) {
	t.Parallel()
	r := startStreamRunner(t, 20, nil)
	selectCases := func(isWanted bool, names ...string) []streamCase {
		return slices.DeleteFunc(listStreamCases(), func(c streamCase) bool { return slices.Contains(names, c.name) != isWanted })
	}
	for seed := range countStreamSeeds() {
		r.startCases(listStreamCases(), rawTCP, seed, maxStreamWrite, []route{toUnmeshed})
		// Envoy itself ends these connections, and is exact only if they close with little data on the way.
		r.startCases(selectCases(true, "write after close", "immediate close"), upgraded, seed, maxStreamWrite, []route{toUnmeshed})
		// Only a frame gets a reset past a blocked write. A longer stream can fill the send buffer, and lose its end.
		for i, way := range []route{toForeignMesh, fromForeignMesh} {
			r.startCases(selectCases(false, "early answer", "reset while blocked"), rawTCP, 100+2*seed+uint64(i), 1<<20, []route{way})
		}
	}
	r.awaitEnd()
}

// While the registrar is upgraded or rolled back, Envoy uses this release's clusters with listeners of v0.6.0, which cannot remove
// frames.
func TestWireDifferentialOldListeners(t *testing.T) {
	t.Parallel()
	r := startStreamRunner(t, 10, func(m proto.Message) {
		if l, ok := m.(*listenerv3.Listener); ok && l.GetTrafficDirection() == corev3.TrafficDirection_OUTBOUND {
			resource.OmitModule(l)
		}
	})
	for _, who := range []side{clientSide, serverSide} {
		r.startComparison(who.String(), script{kind: rawTCP, steps: []step{
			{serverSide, doOpen, 0},
			{clientSide, doOpen, 0},
			{who, doWrite, 100},
			{who.other(), doRead, 100},
			{who, doFinish, 0},
			{who.other(), doDrain, 0},
			{who.other(), doWrite, 100},
			{who.other(), doClose, 0},
			{who, doDrain, 0},
		}}, append(listFramedRoutes(rawTCP), toUnmeshed)...)
	}
	r.awaitEnd()
}

// isDueToPeer reports whether the difference is one of TLS without frames. A reader can get all data and EOF instead of a reset,
// except for a client, whose Envoy sees the server's reset. The ingress hides a client's reset. A half-close is also an alert
// without a FIN, so a later write fails with another error.
func (d difference) isDueToPeer(r route) bool {
	return (r == fromForeignMesh || r == toForeignMesh && d.reader() == serverSide) && d.meshed.bytes == d.direct.bytes &&
		(d.direct.outcome == gotError && d.meshed.outcome == gotEOF || d.direct.outcome == gotPipe && d.meshed.outcome == gotError)
}
