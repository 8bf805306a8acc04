package readiness_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// A port that opens or closes is reported within one poll interval, and never early. The interval is 2 ms right after
// an ADD, 10 ms in the first seconds, 100 ms in the first half minute, and 500 ms later. After a change the polls are
// frequent again.
func TestLatency(t *testing.T) {
	t.Parallel()
	tests := []struct {
		name  string
		after time.Duration
		bound time.Duration
	}{
		{"after an ADD", 30 * time.Millisecond, 2 * time.Millisecond},
		{"in the first seconds", 1500 * time.Millisecond, 10 * time.Millisecond},
		{"after them", 3 * time.Second, 100 * time.Millisecond},
		{"in the first half minute", 29 * time.Second, 100 * time.Millisecond},
		{"later", 10 * time.Minute, 500 * time.Millisecond},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tables := newFakeTables()
				w, _ := startWatcher(t, tables, nil)
				r := watchPod(t, w, "a", 9090)
				// Right after a poll, the worst time.
				time.Sleep(tt.after + time.Microsecond)
				synctest.Wait()
				r.take()
				change := time.Since(r.begin)
				tables.set("a", "0.0.0.0:9090")
				time.Sleep(time.Second)
				synctest.Wait()
				got := r.take()
				if len(got) != 1 || !slices.Equal(got[0].state.Listening, []uint16{9090}) {
					t.Fatalf("reported %+v", got)
				}
				if d := got[0].at - change; d < 0 || d > tt.bound {
					t.Errorf("reported after %v, want within %v", d, tt.bound)
				}
				lost := time.Since(r.begin)
				tables.set("a")
				time.Sleep(time.Second)
				synctest.Wait()
				got = r.take()
				if len(got) != 1 || got[0].state.Listening != nil {
					t.Fatalf("reported %+v", got)
				}
				if d := got[0].at - lost; d > 100*time.Millisecond {
					t.Errorf("the loss was reported after %v, want within 100ms of a change", d)
				}
			})
		})
	}
}

// A quiet pod is polled twice a second.
func TestQuietPod(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		tables := newFakeTables()
		tables.set("a", withMesh("0.0.0.0:9090")...)
		w, _ := startWatcher(t, tables, nil)
		watchPod(t, w, "a", 9090)
		time.Sleep(time.Minute)
		before := tables.readCount("a")
		time.Sleep(time.Minute)
		if got := tables.readCount("a") - before; got < 119 || got > 121 {
			t.Errorf("%d polls a minute, want 120", got)
		}
	})
}

// A port that flaps five times a second for half a minute causes only a few reports. The last report is correct, and
// each loss is reported at the next poll.
func TestFlapping(t *testing.T) {
	t.Parallel()
	for _, up := range []bool{true, false} {
		t.Run(fmt.Sprintf("ends up=%v", up), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tables := newFakeTables()
				tables.set("a", withMesh("0.0.0.0:8080", "0.0.0.0:9090")...)
				w, _ := startWatcher(t, tables, nil)
				r := watchPod(t, w, "a", 8080, 9090)
				time.Sleep(time.Minute)
				synctest.Wait()
				r.take()
				for range 30 * 5 {
					tables.set("a", withMesh("0.0.0.0:8080")...)
					time.Sleep(100 * time.Millisecond)
					tables.set("a", withMesh("0.0.0.0:8080", "0.0.0.0:9090")...)
					time.Sleep(100 * time.Millisecond)
				}
				if !up {
					tables.set("a", withMesh("0.0.0.0:8080")...)
				}
				synctest.Wait()
				notices := r.take()
				if len(notices) == 0 || len(notices) > 6 {
					t.Errorf("%d notices of 300 changes", len(notices))
				}
				for _, n := range notices {
					if !slices.Contains(n.state.Listening, 8080) || !n.state.Inbound {
						t.Errorf("a port that did not flap was reported as lost: %+v", n.state)
					}
				}
				time.Sleep(10 * time.Second)
				synctest.Wait()
				notices = append(notices, r.take()...)
				last := notices[len(notices)-1]
				if got := slices.Contains(last.state.Listening, 9090); got != up {
					t.Errorf("reported in the end: %v, want %v", got, up)
				}
			})
		})
	}
}

// A port that opens and closes every few seconds for an hour is reported a limited number of times, and is never
// reported as listening while it is closed.
func TestFlappingSlowly(t *testing.T) {
	t.Parallel()
	for _, period := range []time.Duration{time.Second, 3 * time.Second, 7 * time.Second, 12 * time.Second} {
		t.Run(period.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tables := newFakeTables()
				w, _ := startWatcher(t, tables, nil)
				r := watchPod(t, w, "a", 9090)
				var there int
				for begin := time.Now(); time.Since(begin) < time.Hour; there = 1 - there {
					tables.set("a", []string{"0.0.0.0:9090"}[:there]...)
					time.Sleep(period)
				}
				synctest.Wait()
				if n := len(r.take()); n > 12+2*int(time.Hour/(2*maxHoldDelay)) {
					t.Errorf("%d notices in an hour", n)
				}
			})
		})
	}
}

// maxHoldDelay is the longest time that a flapping port must stay open.
const maxHoldDelay = 8 * time.Second

// An application that restarts once is reported as soon as it listens. So is an application that had flapped, after
// half a minute without a loss.
func TestRestartIsNotDelayed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		tables := newFakeTables()
		tables.set("a", "0.0.0.0:9090")
		w, _ := startWatcher(t, tables, nil)
		r := watchPod(t, w, "a", 9090)
		restart := func() time.Duration {
			t.Helper()
			tables.set("a")
			time.Sleep(time.Second)
			tables.set("a", "0.0.0.0:9090")
			back := time.Now()
			for !slices.Contains(r.last(t).Listening, 9090) {
				time.Sleep(time.Millisecond)
				synctest.Wait()
			}
			return time.Since(back)
		}
		time.Sleep(time.Minute)
		if d := restart(); d > 101*time.Millisecond {
			t.Errorf("back after %v", d)
		}
		for range 5 {
			restart()
		}
		if d := restart(); d < 4*time.Second {
			t.Errorf("after seven losses in a row back after %v, want a delay; the test has no subject", d)
		}
		time.Sleep(31 * time.Second)
		if d := restart(); d > 101*time.Millisecond {
			t.Errorf("after calm back after %v", d)
		}
	})
}

// Changes that do not affect traffic are reported at most once a second, and the last report is correct.
func TestMisboundIsBounded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		tables := newFakeTables()
		w, _ := startWatcher(t, tables, nil)
		r := watchPod(t, w, "a", 9090)
		time.Sleep(5 * time.Second)
		r.take()
		for range 50 {
			tables.set("a", "127.0.0.2:9090")
			time.Sleep(100 * time.Millisecond)
			tables.set("a")
			time.Sleep(100 * time.Millisecond)
		}
		tables.set("a", "127.0.0.2:9090")
		time.Sleep(2 * time.Second)
		synctest.Wait()
		got := r.take()
		if len(got) > 13 {
			t.Errorf("%d notices in twelve seconds", len(got))
		}
		if last := got[len(got)-1].state; len(last.Misbound) != 1 || last.Misbound[0].Port != 9090 {
			t.Errorf("last reported %+v", last)
		}
	})
}

// Kick polls immediately and keeps the polls frequent for a while.
func TestKick(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		tables := newFakeTables()
		w, _ := startWatcher(t, tables, nil)
		r := watchPod(t, w, "a", 9090)
		w.Kick(keyOf("unknown"))
		time.Sleep(time.Minute + time.Millisecond)
		synctest.Wait()
		r.take()
		tables.set("a", "0.0.0.0:9090")
		w.Kick(keyOf("a"))
		synctest.Wait()
		if got := r.take(); len(got) != 1 {
			t.Errorf("reported %+v, want the port immediately", got)
		}
		time.Sleep(time.Minute) // back to the slow interval
		before := tables.readCount("a")
		w.Kick(keyOf("a"))
		time.Sleep(time.Second)
		if got := tables.readCount("a") - before; got < 9 {
			t.Errorf("%d polls in the second after", got)
		}
	})
}

// Kick does not wait for the poller, which rests for seconds after a slow round on a full node.
func TestKickWhilePollerRests(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		tables := newFakeTables()
		tables.cost = time.Second
		w, _ := startWatcher(t, tables, nil)
		tables.set("a", meshListeners...)
		r := watchPod(t, w, "a")
		time.Sleep(tables.cost + time.Millisecond) // the first poll is done
		synctest.Wait()
		r.take()
		tables.set("a")
		w.Kick(keyOf("a"))
		synctest.Wait()
		if got := r.take(); len(got) != 1 {
			t.Errorf("reported %+v, want the closed listeners", got)
		}
	})
}

// Pods that were added at different times share the poller's wake-ups.
func TestPollsShareWakeUps(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		tables := newFakeTables()
		w, _ := startWatcher(t, tables, nil)
		for i := range 50 {
			name := fmt.Sprint("pod-", i)
			tables.set(name, withMesh("0.0.0.0:9090")...)
			watchPod(t, w, name, 9090)
			time.Sleep(7 * time.Millisecond)
		}
		for _, tt := range []struct {
			delay time.Duration
			limit int
		}{{5 * time.Second, 11}, {time.Minute, 3}} {
			time.Sleep(tt.delay)
			tables.withLock(func() { clear(tables.reads) })
			time.Sleep(time.Second)
			wakeUps := map[int64]bool{}
			tables.withLock(func() {
				for _, reads := range tables.reads {
					for _, at := range reads {
						wakeUps[at.UnixNano()] = true
					}
				}
			})
			if len(wakeUps) == 0 || len(wakeUps) > tt.limit {
				t.Errorf("after %v: %d wake-ups in a second, want 1 to %d", tt.delay, len(wakeUps), tt.limit)
			}
		}
	})
}

// After a restart of the registrar, a pod is polled frequently only if it is still starting or a listener is missing.
func TestRestoredPod(t *testing.T) {
	t.Parallel()
	healthy := withMesh("[::]:9090")
	services := slices.Concat(healthy, []string{"127.0.0.1:15003", "127.0.0.1:15004", "127.0.0.1:15005", "[::]:15009"})
	for _, tt := range []struct {
		name         string
		age          time.Duration
		listeners    []string
		targetPorts  []uint16
		wantFrequent bool
	}{
		{"established", time.Hour, healthy, nil, false},
		{"established, with Services", time.Hour, services, []uint16{9090}, false},
		{"starting", time.Second, healthy, nil, true},
		{"no application", time.Hour, meshListeners, nil, true},
		{"no inbound listener", time.Hour, healthy[1:], nil, true},
		{"no outbound listeners", time.Hour, []string{"[::]:15008", "[::]:9090"}, nil, true},
		{"no listeners for Services", time.Hour, healthy, []uint16{9090}, true},
		{"a closed target port", time.Hour, services, []uint16{9091}, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tables := newFakeTables()
				tables.set("a", tt.listeners...)
				w, _ := startWatcher(t, tables, nil)
				spec := newSpec("a", 9090)
				spec.Since = time.Now().Add(-tt.age)
				if tt.targetPorts != nil {
					spec.ServicePorts = func() []uint16 { return tt.targetPorts }
				}
				if err := w.Watch(keyOf("a"), spec, newRecorder().record); err != nil {
					t.Fatal(err)
				}
				synctest.Wait()
				w.Kick(keyOf("a")) // the Kubernetes API delivers the pod as Ready
				time.Sleep(5 * time.Second)
				// Twelve polls read the table at most twice each.
				if reads := tables.readCount("a"); (reads > 24) != tt.wantFrequent {
					t.Errorf("%d reads in 5 s, want frequent polls: %t", reads, tt.wantFrequent)
				}
			})
		})
	}
}
