package revoke

import (
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// fixture is a Revoker for one pod. It records what the Revoker does. The tests of package publisher reset real
// connections.
type fixture struct {
	*Revoker
	pod      model.Pod
	now      time.Time
	resetErr error
	// isUnserved is the opposite of Config.IsServed.
	isUnserved bool

	mu      sync.Mutex
	actions []string
}

func newFixture(t *testing.T, text string) *fixture {
	t.Helper()
	rule, err := access.Parse(text, access.Origin{})
	if err != nil {
		t.Fatal(err)
	}
	f := &fixture{pod: model.Pod{Netns: "/pod", Access: model.PodAccess{Rule: rule}}, now: time.Unix(1e9, 0)}
	f.Revoker = New(Config{
		TrustDomain: "mesh.example", Reporter: f, Log: slog.New(slog.DiscardHandler), Now: func() time.Time { return f.now },
		FindPod:  func(netns string) (model.Pod, bool) { return f.pod, netns == f.pod.Netns },
		IsServed: func(model.OpenCall) bool { return !f.isUnserved },
		OnOpen:   func(model.Pod, model.OpenCall) { f.record("open") },
		Reset: func(_ string, local, remote netip.AddrPort) (bool, error) {
			f.record(fmt.Sprintf("reset %d-%d", local.Port(), remote.Port()))
			return f.resetErr == nil, f.resetErr
		},
		Block: func(_ string, local, remote netip.AddrPort) error {
			f.record(fmt.Sprintf("block %d-%d", local.Port(), remote.Port()))
			return nil
		},
	})
	return f
}

func (f *fixture) record(action string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.actions = append(f.actions, action)
}

func (f *fixture) Report(_ model.Workload, _, message string) {
	_, fix, _ := strings.Cut(message, ": ")
	f.record("event: " + fix[:len("restart the pod")])
}

// newCall returns a fresh report of a call from shop/b to port 5432.
func (f *fixture) newCall() model.OpenCall {
	return model.OpenCall{
		Netns: "/pod", Port: 5432, CallerID: "spiffe://mesh.example/ns/shop/sa/b", At: f.now,
		Client: netip.MustParseAddrPort("10.0.0.1:40000"), Local: netip.MustParseAddrPort("10.0.0.2:15008"),
	}
}

func (f *fixture) checkReview(t *testing.T, call model.OpenCall, want ...string) {
	t.Helper()
	f.actions = nil
	f.Review([]model.OpenCall{call})
	if diff := cmp.Diff(want, f.actions); diff != "" {
		t.Errorf("actions (-want +got):\n%s", diff)
	}
}

const resetCaller = "reset 15008-40000"

// Only the connections that a known rule of an attached pod refuses are reset.
func TestReview(t *testing.T) {
	t.Parallel()
	addHop := func(_ *fixture, c *model.OpenCall) {
		c.AppLocal, c.App = netip.MustParseAddrPort("10.0.0.2:50000"), netip.MustParseAddrPort("10.0.0.2:5432")
	}
	callFromPeer := func(byHostname, isIsolated bool) func(*fixture, *model.OpenCall) {
		return func(f *fixture, c *model.OpenCall) {
			c.CallerID, c.ByHostname, f.pod.Access.Isolated = "spiffe://other.example/ns/shop/sa/b", byHostname, isIsolated
		}
	}
	tests := []struct {
		name, rule string
		change     func(*fixture, *model.OpenCall)
		want       []string
	}{
		{"listed", "5432=ns/shop/sa/b", nil, []string{"open"}},
		{"another port", "8080=none", nil, []string{"open"}},
		{"revoked", "5432=ns/shop/sa/a", nil, []string{resetCaller}},
		{"a range admits no mesh caller", "5432=10.0.0.0/8", nil, []string{resetCaller}},
		{"with a hop", "*=none", addHop, []string{resetCaller, "reset 50000-5432"}},
		{"without INET_DIAG_DESTROY", "*=none", func(f *fixture, c *model.OpenCall) {
			addHop(f, c)
			f.resetErr = fmt.Errorf("reset: %w", connection.ErrResetUnsupported)
		}, []string{resetCaller, "block 15008-40000"}},
		{"the same account in another mesh", "*=ns/shop/sa/b", func(_ *fixture, c *model.OpenCall) { c.CallerID = "spiffe://other.example/ns/shop/sa/b" }, []string{resetCaller}},
		{"no identity, and a list", "*=ns/shop/sa/b 0.0.0.0/0", func(_ *fixture, c *model.OpenCall) { c.CallerID = "" }, []string{resetCaller}},
		{"no identity, and no list", "*=mesh", func(_ *fixture, c *model.OpenCall) { c.CallerID = "" }, []string{"open"}},
		{"a peer with an entry", "5432=anyone", callFromPeer(false, false), []string{"open"}},
		{"a peer without an entry", "8080=anyone", callFromPeer(false, false), []string{resetCaller}},
		{"a peer by hostname", "8080=anyone", callFromPeer(true, false), []string{"open"}},
		{"a peer by hostname, under an ingress policy", "8080=anyone", callFromPeer(true, true), []string{resetCaller}},
		{"dry run", "*=none", func(f *fixture, _ *model.OpenCall) { f.pod.Access = model.PodAccess{DryRun: f.pod.Access.Rule} }, []string{"open"}},
		{"unknown rule", "*=none", func(f *fixture, _ *model.OpenCall) { f.pod.Access.Unknown = true }, []string{"open"}},
		{"not a pod's network namespace", "*=none", func(_ *fixture, c *model.OpenCall) { c.Netns = "/other" }, nil},
		{"clock stepped back", "*=none", func(f *fixture, _ *model.OpenCall) { f.now = f.now.Add(-time.Hour) }, []string{resetCaller}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, tt.rule)
			call := f.newCall()
			if tt.change != nil {
				tt.change(f, &call)
			}
			f.checkReview(t, call, tt.want...)
		})
	}
}

// One late report resets nothing, because its addresses may have been reused. A connection whose reports are always
// late is reset in the second round.
func TestLateReports(t *testing.T) {
	t.Parallel()
	f := newFixture(t, "*=none")
	call := f.newCall()
	f.now = f.now.Add(3 * time.Second)
	f.checkReview(t, call, "open")
	f.checkReview(t, call, "open") // another stream on the connection
	f.now = f.now.Add(10 * time.Second)
	f.checkReview(t, call, resetCaller)

	f.now = f.now.Add(forgetDelay)
	call.Client = netip.MustParseAddrPort("10.0.0.1:40001")
	f.checkReview(t, call, "open")
	if n := len(f.late.added); n != 1 {
		t.Errorf("%d late reports are remembered, want 1", n)
	}
}

// An old Envoy keeps a call without a filter chain for the drain time, which begins again if the chain returns meanwhile.
// Any other Envoy closes such a call itself.
func TestUnservedCalls(t *testing.T) {
	t.Parallel()
	f := newFixture(t, "*=mesh")
	for _, step := range []struct {
		isUnserved, inOldEnvoy bool
		reports                int
		want                   string
	}{
		{true, false, 5, "open"}, {false, true, 5, "open"}, {true, true, 3, "open"}, {false, true, 1, "open"}, {true, true, 3, "open"}, {true, true, 1, resetCaller},
	} {
		for range step.reports {
			f.now, f.isUnserved = f.now.Add(10*time.Second), step.isUnserved
			call := f.newCall()
			call.InOldEnvoy = step.inOldEnvoy
			f.checkReview(t, call, step.want)
		}
	}
}

// A connection that cannot be reset counts as open. Its pod gets one event with the fix, however many reports fail.
func TestFailedReset(t *testing.T) {
	t.Parallel()
	const event = "event: restart the pod"
	f := newFixture(t, "*=none")
	f.resetErr = errors.New("no buffer space")
	f.checkReview(t, f.newCall(), resetCaller, event, "open")
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() { f.Review([]model.OpenCall{f.newCall()}) })
	}
	wg.Wait()
	if n := strings.Count(strings.Join(f.actions, "\n"), "event"); n != 1 {
		t.Errorf("%d events, want 1", n)
	}
	f.now = f.now.Add(forgetDelay)
	f.checkReview(t, f.newCall(), resetCaller, event, "open")
}
