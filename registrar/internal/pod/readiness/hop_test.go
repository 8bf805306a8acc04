package readiness_test

import (
	"maps"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/readiness"
)

// The listen addresses of the application and of guard, an authenticating proxy in front of the application.
const (
	application = "127.0.0.1:9090"
	guard       = "10.77.0.2:9090"
)

// watchSpec watches pod a and returns its recorder.
func watchSpec(t *testing.T, w *readiness.Watcher, s readiness.Spec) *recorder {
	t.Helper()
	r := newRecorder()
	if err := w.Watch(keyOf("a"), s, r.record); err != nil {
		t.Fatal(err)
	}
	return r
}

// expectHop waits for after, and fails the test unless 9090 then has the given hop and listening state.
func expectHop(t *testing.T, r *recorder, after time.Duration, hop model.Hop, listens bool) {
	t.Helper()
	time.Sleep(after)
	synctest.Wait()
	if s := r.last(t); s.Hops[9090] != hop || slices.Contains(s.Listening, 9090) != listens {
		t.Errorf("after %v: hop %q, listening %v; want %q, %v", time.Since(r.begin), s.Hops[9090], s.Listening, hop, listens)
	}
}

// A port that listens only on loopback is dialed there after 3 s, and not before. If the application restarts in the
// meantime, the delay starts again.
func TestLoopbackAlone(t *testing.T) {
	t.Parallel()
	for _, addr := range []string{application, "[::1]:9090"} {
		t.Run(addr, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tables := newFakeTables()
				tables.set("a", addr)
				w, _ := startWatcher(t, tables, nil)
				r := watchPod(t, w, "a", 9090)
				expectHop(t, r, 2900*time.Millisecond, model.HopUndecided, false)
				if s := r.last(t); s.Misbound != nil {
					t.Errorf("called wrong while it may still be taken: %v", s.Misbound)
				}
				tables.set("a")
				time.Sleep(200 * time.Millisecond) // the polls see it
				tables.set("a", addr)
				expectHop(t, r, 2900*time.Millisecond, model.HopUndecided, false)
				expectHop(t, r, 300*time.Millisecond, model.HopLoopback, true)
				tables.set("a")
				expectHop(t, r, time.Second, model.HopLoopback, false)
				tables.set("a", addr)
				expectHop(t, r, 100*time.Millisecond, model.HopLoopback, true)
			})
		})
	}
}

// loopbackDelay starts when the pod is Ready. An authenticating proxy may start that late, or arbitrarily late if a
// readiness probe checks it. Once the proxy has been seen, it is never bypassed.
func TestGuardIsNotBypassed(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name         string
		ready, comes time.Duration
	}{
		{"before the pod is Ready", time.Minute, 50 * time.Second},
		{"as the pod gets Ready", time.Minute, time.Minute},
		{"just in time", time.Minute, time.Minute + 2999*time.Millisecond},
		{"just in time, in a pod that is Ready immediately", 0, 2999 * time.Millisecond},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tables := newFakeTables()
				tables.set("a", application)
				w, _ := startWatcher(t, tables, nil)
				begin := time.Now()
				s := newSpec("a", 9090)
				s.ReadyFor = func() time.Duration { return max(0, time.Since(begin)-tt.ready) }
				r := watchSpec(t, w, s)
				expectHop(t, r, tt.comes, model.HopUndecided, false)
				tables.set("a", application, guard)
				expectHop(t, r, 500*time.Millisecond, model.HopOwn, true)
				tables.set("a", application)
				expectHop(t, r, time.Hour, model.HopOwn, false)
				if s := r.last(t); len(s.Misbound) != 1 || s.Misbound[0].String() != "9090 (only on 127.0.0.1)" {
					t.Errorf("misbound %v", s.Misbound)
				}
				tables.set("a", application, guard)
				expectHop(t, r, 500*time.Millisecond, model.HopOwn, true)
			})
		})
	}
}

// An authenticating proxy that starts after loopbackDelay takes over the port from then on.
func TestLateGuard(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		tables := newFakeTables()
		tables.set("a", application)
		w, _ := startWatcher(t, tables, nil)
		r := watchPod(t, w, "a", 9090)
		expectHop(t, r, time.Minute, model.HopLoopback, true)
		r.take()
		tables.set("a", application, guard)
		expectHop(t, r, 500*time.Millisecond, model.HopOwn, true)
		if got := r.take(); len(got) != 1 {
			t.Errorf("reported %+v, want the change once: the port listened all the time", got)
		}
		tables.set("a", application)
		expectHop(t, r, time.Hour, model.HopOwn, false)
	})
}

// Decisions survive a restart. For a pod that was stored without hops, whose ports are all dialed on loopback, the first poll
// decides. A port that is not listening at that time is treated as new.
func TestHopsOverRestart(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name          string
		before        map[uint16]model.Hop
		addrs         []string
		first, later  model.Hop
		listens, ends bool // at the first poll, and a minute later
	}{
		{"decided for loopback", map[uint16]model.Hop{9090: model.HopLoopback}, []string{application}, model.HopLoopback, model.HopLoopback, true, true},
		{"a guard is unavailable", ownHops(9090), []string{application}, model.HopOwn, model.HopOwn, false, false},
		{"not decided", ownHops(), []string{application}, model.HopUndecided, model.HopLoopback, false, true},
		{"older, on loopback", nil, []string{application}, model.HopLoopback, model.HopLoopback, true, true},
		{"older, everywhere", nil, []string{"0.0.0.0:9090"}, model.HopOwn, model.HopOwn, true, true},
		{"older, with a guard", nil, []string{application, guard}, model.HopOwn, model.HopOwn, true, true},
		{"older, not there", nil, nil, model.HopUndecided, model.HopUndecided, false, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tables := newFakeTables()
				tables.set("a", tt.addrs...)
				w, _ := startWatcher(t, tables, nil)
				s := newSpec("a", 8080, 9090)
				s.Hops = maps.Clone(tt.before)
				s.ReadyFor = func() time.Duration { return time.Hour }
				r := watchSpec(t, w, s)
				expectHop(t, r, 0, tt.first, tt.listens)
				if r.last(t).Hops == nil {
					t.Error("the next start would take the pod for one without stored hops")
				}
				expectHop(t, r, time.Minute, tt.later, tt.ends)
			})
		})
	}
	// Only the first poll is special. A port that starts listening later waits its 3 s.
	synctest.Test(t, func(t *testing.T) {
		tables := newFakeTables()
		w, _ := startWatcher(t, tables, nil)
		s := newSpec("a", 9090)
		s.Hops = nil
		r := watchSpec(t, w, s)
		time.Sleep(time.Second)
		tables.set("a", application)
		expectHop(t, r, 2900*time.Millisecond, model.HopUndecided, false)
		expectHop(t, r, 300*time.Millisecond, model.HopLoopback, true)
	})
}

// A port that listens on loopback in an IP family in which the pod has no address is dialed there.
func TestLoopbackOfOtherFamily(t *testing.T) {
	t.Parallel()
	for own, other := range map[string]string{"10.77.0.2": "::1", "fd00:77::2": "127.0.0.1"} {
		t.Run(own, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tables := newFakeTables()
				tables.set("a", netip.AddrPortFrom(netip.MustParseAddr(other), 9090).String())
				w, _ := startWatcher(t, tables, nil)
				s := newSpec("a", 9090)
				s.Addresses = []netip.Addr{netip.MustParseAddr(own)}
				r := watchSpec(t, w, s)
				expectHop(t, r, time.Minute, model.HopLoopback, true)
			})
		})
	}
}
