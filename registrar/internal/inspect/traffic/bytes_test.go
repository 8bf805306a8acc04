package traffic

import (
	"testing"
	"testing/synctest"
	"time"
)

// Each byte counts once, while its connection is open or when it closes, although the kernel and Envoy see the close at
// different times.
func TestByteMeter(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var m ByteMeter
		flow := Flow{Caller: "shop/a", Service: "shop/db", Port: "5432", Protocol: "tcp"}
		for _, step := range []struct {
			name    string
			open    int
			closed  uint64
			sockets Sockets
			after   time.Duration
			want    uint64
		}{
			{"first sample", 2, 50, Sockets{"a": 1000, "b": 10}, 0, 1060},
			{"open connections", 2, 50, Sockets{"a": 3000, "b": 20}, time.Second, 3070},
			{"only the kernel has seen the close", 2, 50, Sockets{"b": 30}, time.Second, 3080},
			{"Envoy adds the last bytes", 1, 3055, Sockets{"b": 30}, time.Second, 3085},
			{"a short connection", 1, 3155, Sockets{"b": 30}, time.Second, 3185},
			{"an overlapping sample", 2, 50, Sockets{"a": 3000, "b": 20}, -time.Second, 3185},
			{"Envoy is killed", 0, 0, nil, time.Second, 3185},
			{"its connection is given up", 0, 0, nil, closeTimeout, 3185},
			{"the new Envoy counts", 0, 7, nil, time.Second, 3192},
		} {
			time.Sleep(step.after)
			calls := []Call{{Flow: flow, Open: step.open, ClosedBytes: step.closed}}
			m.Measure(calls, map[Flow]Sockets{flow.FindPort(): step.sockets}, time.Now().Add(min(step.after, 0)))
			if got := calls[0].Bytes; got == nil || *got != step.want {
				t.Fatalf("%s: got %v, want %d", step.name, got, step.want)
			}
		}
	})
}

// The bytes are unknown, and not 0 or too many, if the sockets do not match Envoy's connections.
func TestUnknownBytes(t *testing.T) {
	t.Parallel()
	raw := Call{Caller: "shop/a", Service: "shop/b", Port: "80", Protocol: "tcp", Open: 1}
	for name, sockets := range map[string]Sockets{"no socket": nil, "one of the sockets carries HTTP": {"a": 1, "b": 2}} {
		calls := []Call{raw, {Flow: newFlow()}}
		if new(ByteMeter).Measure(calls, map[Flow]Sockets{raw.FindPort(): sockets}, time.Now()); calls[0].Bytes != nil {
			t.Errorf("%s: got %d bytes", name, *calls[0].Bytes)
		}
	}
}
