package dns

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"

	dnsv1 "github.com/portolan-mesh/portolan/api/dns/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/dns/table"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

func testVIP(n int) VIP { return VIP{V4: netip.AddrFrom4([4]byte{198, 18, byte(n >> 8), byte(n)})} }

// newClient returns a client that runs until the test ends.
func newClient(t *testing.T, socket string, change func(*Client)) *Client {
	t.Helper()
	c, err := NewClient(ClientConfig{Socket: socket, Settings: Settings{Domain: "aether.internal"}, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	if change != nil {
		change(c)
	}
	runClient(t, c)
	return c
}

func runClient(t *testing.T, c *Client) {
	t.Helper()
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	var running sync.WaitGroup
	running.Go(func() {
		if err := c.Run(ctx); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(func() {
		cancel()
		running.Wait()
	})
}

// contextWithTimeout returns a context that expires after d.
func contextWithTimeout(t *testing.T, d time.Duration) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// awaitSynced waits until the process has everything that was set.
func awaitSynced(t *testing.T, c *Client) {
	t.Helper()
	must(t, c.Await(contextWithTimeout(t, waitTimeout)))
}

// The client sends nothing until it has all names and pods, because the process may hold a more complete
// table than a registrar that has just started.
func TestClientWaitsForTheWhole(t *testing.T) {
	t.Parallel()
	e := newTestServer(t)
	good := fullState(1, 1)
	stream, end := e.dial(t)
	sendRequests(t, stream, good)
	awaitAck(t, stream, 1)
	end()
	c := newClient(t, e.socket, nil)
	must(t, c.AddNames(map[string]VIP{"b.aether.internal": testVIP(2)}))
	must(t, c.SetPod(testPod(2)))
	must(t, c.SetNames(map[string]VIP{"b.aether.internal": testVIP(2)}))
	err := c.AwaitPod(contextWithTimeout(t, 50*time.Millisecond), testKey(2))
	if want := "mesh DNS not connected: the registrar does not know all names and pods yet"; err == nil || !strings.HasPrefix(err.Error(), want) {
		t.Errorf("error %v, want %q", err, want)
	}
	if d := cmp.Diff(map[string]bool{"c1-eth0": true}, e.pods.podKeys()); d != "" || c.Connected() {
		t.Errorf("connected %t, pods (-want +got):\n%s", c.Connected(), d)
	}
	must(t, c.SetPods([]Pod{testPod(2)}))
	must(t, c.AwaitPod(contextWithTimeout(t, waitTimeout), testKey(2)))
	if d := cmp.Diff(map[string]bool{"c2-eth0": true}, e.pods.podKeys()); d != "" || !c.Connected() {
		t.Errorf("connected %t, pods (-want +got):\n%s", c.Connected(), d)
	}
}

// ADD waits for AwaitPod, which returns when the sockets are open. Otherwise the error explains what is
// pending, worded for a pod event.
func TestAwaitPod(t *testing.T) {
	t.Parallel()
	e := newTestServer(t)
	e.pods.failPod(testKey(2), "serve DNS in /run/netns/c2: address already in use")
	var acks []Ack
	var mu sync.Mutex
	c := newClient(t, e.socket, func(c *Client) {
		c.cfg.OnAck = func(a Ack) {
			mu.Lock()
			defer mu.Unlock()
			acks = append(acks, a)
		}
	})
	must(t, c.SetNames(nil))
	must(t, c.SetPods(nil))
	must(t, c.SetPod(testPod(1)))
	must(t, c.AwaitPod(contextWithTimeout(t, waitTimeout), testKey(1)))
	must(t, c.SetPod(testPod(2)))
	awaitSynced(t, c)
	for _, tc := range []struct {
		name string
		pod  int
		want string
	}{
		{name: "failed", pod: 2, want: "mesh DNS does not serve pod c2-eth0: serve DNS in /run/netns/c2: address already in use"},
		{name: "unknown", pod: 9, want: "mesh DNS: the pod is not set, or was removed: c9-eth0"},
	} {
		if err := c.AwaitPod(contextWithTimeout(t, 50*time.Millisecond), testKey(tc.pod)); err == nil || err.Error() != tc.want {
			t.Errorf("%s: %v, want %q", tc.name, err, tc.want)
		}
	}
	// The pod is served while a caller waits.
	e.pods.failPod(testKey(2), "")
	go e.server.podChanged(testKey(2))
	must(t, c.AwaitPod(contextWithTimeout(t, waitTimeout), testKey(2)))
	// The pod is removed while a caller waits.
	e.pods.failPod(testKey(3), "never")
	must(t, c.SetPod(testPod(3)))
	go c.RemovePod(testKey(3))
	if err := c.AwaitPod(contextWithTimeout(t, waitTimeout), testKey(3)); err == nil || !strings.Contains(err.Error(), "was removed: c3-eth0") {
		t.Errorf("removed: %v", err)
	}
	// A disabled pod needs no connection.
	e.stop()
	disabled := testPod(4)
	disabled.Disabled = true
	must(t, c.SetPod(disabled))
	must(t, c.AwaitPod(contextWithTimeout(t, waitTimeout), testKey(4)))
	must(t, c.SetPod(testPod(5)))
	deadline := time.Now().Add(waitTimeout)
	for c.Connected() && time.Now().Before(deadline) {
		time.Sleep(time.Millisecond)
	}
	err := c.AwaitPod(contextWithTimeout(t, 300*time.Millisecond), testKey(5))
	if err == nil || !strings.HasPrefix(err.Error(), "mesh DNS not connected: ") || !strings.HasSuffix(err.Error(), "(is `registrar dns` running?)") {
		t.Errorf("without a process: %v", err)
	}
	if st := c.Status(); st.Connected || st.Pods != 4 || st.Err == "" {
		t.Errorf("status %+v", st)
	}
	mu.Lock()
	defer mu.Unlock()
	if len(acks) == 0 || len(acks[0].Pods) > 1 || acks[0].Revision == 0 {
		t.Errorf("acknowledgements %+v", acks)
	}
}

// All changes made while a revision is in flight are coalesced into one more revision, and setters never
// block.
func TestClientCoalesces(t *testing.T) {
	t.Parallel()
	e := newTestServer(t)
	gate := make(chan struct{})
	e.pods.setGate(gate)
	revisions := 0
	var mu sync.Mutex
	c := newClient(t, e.socket, func(c *Client) {
		c.cfg.OnAck = func(a Ack) {
			mu.Lock()
			defer mu.Unlock()
			revisions = int(a.Revision)
		}
	})
	must(t, c.SetNames(nil))
	must(t, c.SetPods(nil))
	gate <- struct{}{}
	gate <- struct{}{}
	awaitSynced(t, c)
	must(t, c.SetPod(testPod(0)))
	gate <- struct{}{}
	must(t, c.SetPod(testPod(0)))
	for i := range 100 {
		must(t, c.SetPod(testPod(i)))
		must(t, updateNames(c, map[string]VIP{fmt.Sprintf("s%d.aether.internal", i): testVIP(i)}, nil))
	}
	close(gate)
	awaitSynced(t, c)
	mu.Lock()
	defer mu.Unlock()
	if revisions > 5 {
		t.Errorf("%d revisions for 202 changes", revisions)
	}
	if names, n := e.table.Size(); names != 100 || n != 100 {
		t.Errorf("%d names and %d pods, want 100 of each", names, n)
	}
}

// A ping is a round trip to the process. It succeeds even without a change, and fails while the process
// hangs.
func TestPing(t *testing.T) {
	t.Parallel()
	e := newTestServer(t)
	c := newClient(t, e.socket, nil)
	must(t, c.SetNames(nil))
	must(t, c.SetPods(nil))
	awaitSynced(t, c)
	must(t, c.Ping(contextWithTimeout(t, waitTimeout)))
	gate := make(chan struct{})
	e.pods.setGate(gate)
	if err := c.Ping(contextWithTimeout(t, 50*time.Millisecond)); err == nil || !c.Connected() {
		t.Errorf("connected %t to a process that hangs, and the ping got %v", c.Connected(), err)
	}
	close(gate)
	must(t, c.Ping(contextWithTimeout(t, waitTimeout)))
}

// The client closes the connection to a process that hangs, and opens another.
func TestClientAckTimeout(t *testing.T) {
	t.Parallel()
	e := newTestServer(t)
	gate := make(chan struct{})
	e.pods.setGate(gate)
	c := newClient(t, e.socket, func(c *Client) { c.ackTimeout = 50 * time.Millisecond })
	must(t, c.SetNames(nil))
	must(t, c.SetPods([]Pod{testPod(1)}))
	deadline := time.Now().Add(waitTimeout)
	for {
		err := c.AwaitPod(contextWithTimeout(t, 100*time.Millisecond), testKey(1))
		if err == nil {
			t.Fatal("served by a process that hangs")
		}
		if strings.Contains(err.Error(), "no acknowledgement within 50ms") {
			break
		}
		if time.Now().After(deadline) {
			t.Fatal(err)
		}
	}
	close(gate)
	must(t, c.AwaitPod(contextWithTimeout(t, waitTimeout), testKey(1)))
}

// An invalid value is refused when it is set, with the reason, and does not close the stream.
func TestClientRefuses(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name   string
		config ClientConfig
		want   string
	}{
		{name: "socket", config: ClientConfig{Socket: "dns.sock"}, want: `socket "dns.sock" of mesh DNS is not an absolute path`},
		{name: "log", config: ClientConfig{Socket: "/dns.sock"}, want: "Log is required"},
		{name: "domain", config: ClientConfig{Socket: "/dns.sock", Log: slog.New(slog.DiscardHandler)}, want: "mesh domain is empty"},
	} {
		if _, err := NewClient(tc.config); err == nil || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%s: %v, want %q", tc.name, err, tc.want)
		}
	}
	e := newTestServer(t)
	c := newClient(t, e.socket, nil)
	must(t, c.SetPods(nil))
	err := c.SetNames(map[string]VIP{"a.aether.internal": testVIP(1), "b.aether.internal": {}, "Z.aether.internal": testVIP(2)})
	if want := `mesh DNS: 2 names omitted; first error: name.name: "Z.aether.internal"`; err == nil || !strings.HasPrefix(err.Error(), want) {
		t.Errorf("names: %v, want %q", err, want)
	}
	bad := testPod(1)
	bad.Netns = "relative"
	for name, err := range map[string]error{"SetPod": c.SetPod(bad), "SetPods": c.SetPods([]Pod{bad})} {
		if err == nil || !strings.Contains(err.Error(), `mesh DNS: pod c1-eth0: pod.netns: "relative" is not an absolute path`) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if err := c.SetPods(make([]Pod, dnsv1.MaxPods+1)); err == nil || err.Error() != "mesh DNS: 4097 pods, at most 4096 are served" {
		t.Errorf("too many pods: %v", err)
	}
	awaitSynced(t, c)
	if names, n := e.table.Size(); names != 1 || n != 0 {
		t.Errorf("%d names and %d pods, want 1 and 0", names, n)
	}
}

// A table that needs several messages arrives complete. New resolvers are sent as a change,
// and a new domain as a full state.
func TestClientLargeTable(t *testing.T) {
	t.Parallel()
	e := newTestServer(t)
	c := newClient(t, e.socket, nil)
	names := map[string]VIP{}
	for i := range 10000 {
		names[fmt.Sprintf("s%d.%s.aether.internal", i, strings.Repeat("n", 60))] = testVIP(i)
	}
	must(t, c.SetNames(names))
	var list []Pod
	for i := range 1500 {
		p := testPod(i)
		p.Netns += strings.Repeat("x", 4000)
		list = append(list, p)
	}
	must(t, c.SetPods(list))
	awaitSynced(t, c)
	if n, p := e.table.Size(); n != 10000 || p != 1500 {
		t.Errorf("%d names and %d pods", n, p)
	}
	if refused, sessions := readMetric(t, e.reg, "portolan_dns_table_refused_total"), readMetric(t, e.reg, "portolan_dns_table_sessions_total"); refused != 0 || sessions != 1 {
		t.Errorf("%v revisions were refused in %v sessions, want none in one", refused, sessions)
	}
}

// A report about the pod's old configuration does not count for its new configuration.
func TestAwaitPodIgnoresOldReports(t *testing.T) {
	t.Parallel()
	e := newTestServer(t)
	c := newClient(t, e.socket, nil)
	must(t, c.SetNames(nil))
	must(t, c.SetPods([]Pod{testPod(1)}))
	must(t, c.AwaitPod(contextWithTimeout(t, waitTimeout), testKey(1)))
	gate := make(chan struct{})
	e.pods.setGate(gate)
	changed := testPod(1)
	changed.IPv6 = true
	must(t, c.SetPod(changed))
	gate <- struct{}{} // the revision has arrived, and waits for the second token
	e.server.podChanged(testKey(1))
	if err := c.AwaitPod(contextWithTimeout(t, 100*time.Millisecond), testKey(1)); err == nil || err.Error() != "mesh DNS has not acknowledged pod c1-eth0 yet" {
		t.Errorf("error %v", err)
	}
	close(gate)
	must(t, c.AwaitPod(contextWithTimeout(t, waitTimeout), testKey(1)))
}

// With any order of changes, while connections break and the process restarts with an empty table, the
// process eventually has exactly the values that were set, and every pod is acknowledged.
func TestClientAgainstModel(t *testing.T) {
	t.Parallel()
	e := newTestServer(t)
	c := newClient(t, e.socket, nil)
	must(t, c.SetNames(nil))
	must(t, c.SetPods(nil))
	want := table.Change{Full: true, Settings: &table.Settings{Domain: "aether.internal"}, SetNames: map[string]VIP{}, SetPods: map[model.AttachmentKey]Pod{}}
	rnd := rand.New(rand.NewPCG(5, 6))
	for round := range 400 {
		mutateRandomly(t, c, rnd, &want)
		switch {
		case round%100 == 50:
			e.stop()
			if round == 150 {
				// The process has lost everything.
				_, err := e.table.Apply(table.Change{Full: true, Settings: want.Settings})
				must(t, err)
			}
			e.start(t)
		case round%10 == 0:
			awaitSynced(t, c)
			checkTable(t, e.table, want)
		}
	}
	awaitSynced(t, c)
	checkTable(t, e.table, want)
	for k := range want.SetPods {
		must(t, c.AwaitPod(contextWithTimeout(t, waitTimeout), k))
	}
}

// updateNames sets some names and removes others.
func updateNames(c *Client, set map[string]VIP, remove []string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.updateLocked(set, remove)
}

func mutateRandomly(t *testing.T, c *Client, rnd *rand.Rand, want *table.Change) {
	t.Helper()
	name := fmt.Sprintf("s%d.aether.internal", rnd.IntN(20))
	p := testPod(rnd.IntN(10))
	p.IPv6 = rnd.IntN(2) == 0
	switch rnd.IntN(7) {
	case 0, 1:
		v := testVIP(rnd.IntN(100))
		want.SetNames[name] = v
		must(t, updateNames(c, map[string]VIP{name: v}, nil))
	case 2:
		delete(want.SetNames, name)
		must(t, updateNames(c, nil, []string{name}))
	case 3, 4:
		want.SetPods[p.Key] = p
		must(t, c.SetPod(p))
	case 5:
		delete(want.SetPods, p.Key)
		c.RemovePod(p.Key)
	case 6:
		want.SetNames = map[string]VIP{name: testVIP(1)}
		must(t, c.SetNames(want.SetNames))
		want.SetNames = map[string]VIP{name: testVIP(1)}
	}
}

func checkTable(t *testing.T, got *table.Table, want table.Change) {
	t.Helper()
	tb := table.New()
	_, err := tb.Apply(want)
	must(t, err)
	if d := cmp.Diff(tb.Message(), got.Message(), protocmp.Transform()); d != "" {
		t.Fatalf("table (-want +got):\n%s", d)
	}
}
