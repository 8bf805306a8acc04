package model

import (
	"strings"
	"testing"
	"time"
)

// at returns a time of the tests' timeline.
func at(seconds float64) time.Time {
	return time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC).Add(time.Duration(seconds * float64(time.Second)))
}

// scene builds a history in which api-1 and canary-1 have been Ready from the start.
type scene struct{ *History }

func newScene() scene {
	s := scene{&History{}}
	s.startPod(API, "api-1", -100)
	s.startPod(Canary, "canary-1", -100)
	return s
}

func (s scene) startPod(service, name string, seconds float64) {
	s.UpdatePod(service, name, func(p *Pod) { p.Node, p.Created, p.Ready = "node2", at(seconds-1), at(seconds) })
}

func (s scene) stopPod(service, name string, seconds float64) {
	s.UpdatePod(service, name, func(p *Pod) { p.Stopped, p.Gone = at(seconds), at(seconds+4) })
}

func (s scene) set(kind Kind, subject string, value Value, seconds float64) {
	s.BeginChange(Key{kind, subject}, value, at(seconds))(at(seconds))
}

// newCall returns a request of Guest to API at second 100, which api-1 has served through the mesh.
func newCall() Call {
	return Call{
		Namespace: Shop, Service: API, Via: ViaService, Port: HTTPPort, Path: "/",
		Caller: Caller{Namespace: Front, Account: Guest, Node: "node1"},
		Dialed: at(100), Begin: at(100), Opened: at(100.01), End: at(100.01),
		Result: Served, Pod: "api-1", PodPort: HTTPPort, Identity: "URI=spiffe://aether.internal/ns/front/sa/guest",
	}
}

func fail(result Result) func(*Call) {
	return func(c *Call) { c.Result, c.Pod, c.PodPort, c.Identity = result, "", 0, "" }
}

func closeAtPodIP(c *Call) {
	fail(Closed)(c)
	c.Via, c.DialedPod = ViaPodIP, "api-1"
}

func holdSession(result Result) func(*Call) {
	return func(c *Call) { c.Port, c.PodPort, c.Identity, c.End, c.Result = TCPPort, TCPPort, "", at(130), result }
}

// The model rejects each kind of wrong result, and permits the old result of a change only for the documented time.
func TestJudgeCall(t *testing.T) {
	t.Parallel()
	setAt := func(kind Kind, subject string, value Value, seconds float64) func(scene) {
		return func(s scene) { s.set(kind, subject, value, seconds) }
	}
	rollAt := func(seconds float64) func(scene) {
		return func(s scene) {
			s.startPod(API, "api-2", seconds)
			s.stopPod(API, "api-1", seconds+0.01)
		}
	}
	becomeReadyWhileTerminating := func(s scene) { s.UpdatePod(API, "api-1", func(p *Pod) { p.Stopped, p.Ready = at(98), at(99) }) }
	// The label is missing from second 80 to second 90.
	relabel := func(update func(*Pod)) func(scene) {
		return func(s scene) {
			s.set(Label, Shop, Removed, 80)
			s.set(Label, Shop, Default, 90)
			s.UpdatePod(API, "api-1", update)
		}
	}
	stopAroundLabel := func(seconds float64) func(scene) { return relabel(func(p *Pod) { p.Stopped = at(seconds) }) }
	startAroundLabel := func(seconds float64) func(scene) {
		return relabel(func(p *Pod) { p.Created, p.Ready = at(89), at(seconds) })
	}
	connect := func(from, to float64) func(*Call) {
		return func(c *Call) { c.Dialed, c.Connected = at(from), at(to) }
	}
	// The request waits from second 100, and then gets a connection from before second 90.
	reuseAt := func(seconds float64) func(*Call) {
		return func(c *Call) {
			fail(NoRoute)(c)
			c.Dialed, c.Connected, c.Sent, c.Opened, c.End = at(80), at(80), at(seconds), at(104), at(104)
		}
	}
	denyWithLabel := func(label Value) func(scene) {
		return func(s scene) {
			s.set(Route, API, OnlyOrders, 0)
			s.set(Policy, API, OnlyWeb, 0)
			s.set(Label, Front, label, 90)
		}
	}
	crash := func(node string, from, to float64) func(scene) {
		return func(s scene) { s.BeginCrash(node, at(from))(at(to)) }
	}
	startInOutage := func(end float64) func(scene) {
		return func(s scene) {
			s.BeginOutage(at(80))(at(end))
			s.startPod(API, "api-1", 85)
		}
	}
	const permitted, unexpected = "", "permitted: "
	for _, test := range []struct {
		name    string
		prepare func(scene)
		change  func(*Call)
		want    string
	}{
		{"nothing changes", nil, nil, permitted},
		{"a failure without a cause", nil, fail(Unreachable), unexpected},
		{"wrong port", nil, func(c *Call) { c.PodPort = GRPCPort }, "wrong port"},
		{"wrong backend", nil, func(c *Call) { c.Pod = "canary-1" }, unexpected},
		{"wrong identity", nil, func(c *Call) { c.Identity += "s" }, "identity"},
		{"plaintext", nil, func(c *Call) { c.Identity = "" }, "plaintext"},
		{"late", nil, func(c *Call) { c.Opened, c.End = at(103), at(103) }, "late"},

		{"new route", setAt(Route, API, ToCanary, 99), nil, permitted},
		{"ignored route", setAt(Route, API, ToCanary, 97), nil, unexpected},
		{"future route", setAt(Route, API, ToCanary, 101), func(c *Call) { c.Pod = "canary-1" }, unexpected},
		{"no matching rule", setAt(Route, API, OnlyOrders, 0), fail(NoRoute), permitted},

		{"ignored rule", setAt(Rule, API, OnlyWeb, 97), nil, unexpected},
		{"enforced rule", setAt(Rule, API, OnlyWeb, 97), fail(Denied), permitted},
		{"rule for another path", setAt(Rule, API, AdminForWeb, 0), fail(Denied), unexpected},
		{"raw TCP at a new rule for another path", setAt(Rule, API, AdminForWeb, 99), closeAtPodIP, permitted},
		{"pod IP with an old rule for another path", setAt(Rule, API, AdminForWeb, 97), closeAtPodIP, unexpected},
		{"rule during an outage", func(s scene) {
			s.BeginOutage(at(90))(at(99))
			s.set(Rule, API, OnlyWeb, 91)
		}, nil, permitted},
		{"rule after an outage", func(s scene) {
			s.BeginOutage(at(90))(at(97))
			s.set(Rule, API, OnlyWeb, 91)
		}, nil, unexpected},
		{"revoked session", setAt(Rule, API, OnlyWeb, 101), holdSession(Broken), permitted},
		{"session that outlives its rule", setAt(Rule, API, OnlyWeb, 101), holdSession(Served), unexpected},
		{"session that an admitting rule breaks", setAt(Rule, API, OnlyMesh, 101), holdSession(Broken), unexpected},

		{"new policy", setAt(Policy, API, OnlyWeb, 61), nil, permitted},
		{"ignored policy", setAt(Policy, API, OnlyWeb, 59), nil, unexpected},
		{"timeout at a policy", setAt(Policy, API, OnlyWeb, 0), fail(TimedOut), unexpected},
		{"wait for a direct dial that a policy drops", denyWithLabel(Removed), reuseAt(104), permitted},
		{"wait for a dial through the mesh", denyWithLabel(Default), reuseAt(104), "late"},
		{"late response after such a wait", denyWithLabel(Removed), reuseAt(101), "late"},
		{"limit of another caller", setAt(Limit, API, Generous, 0), fail(Limited), unexpected},
		{"limit that admits nothing", setAt(Limit, API, SlowGuest, 0), fail(Limited), "has not admitted"},
		{"limit after an admitted request", func(s scene) {
			s.set(Limit, API, SlowGuest, 0)
			s.AddCall(newCall())
		}, fail(Limited), permitted},
		{"late refusal", setAt(Rule, API, OnlyWeb, 0), func(c *Call) {
			fail(Denied)(c)
			c.Opened, c.End = at(103), at(103)
		}, "late"},
		{"ignored fault", setAt(Fault, "api-1", AbortGuest, 0), nil, unexpected},

		{"mesh without the label", setAt(Label, Front, Removed, 90), nil, "without the label"},
		{"connection from before the removal", setAt(Label, Front, Removed, 90), connect(80, 80), permitted},
		{"connection from before the label", relabel(func(*Pod) {}), connect(88, 89), "without the label"},
		{"handshake that outlasts the label's return", relabel(func(*Pod) {}), connect(88, 92), permitted},
		{"pod that is joining", startAroundLabel(98), func(c *Call) { c.Identity = "" }, permitted},
		{"pod that has had time to join", startAroundLabel(94), func(c *Call) { c.Identity = "" }, "plaintext"},
		{"pod that began to terminate without the label", stopAroundLabel(85), func(c *Call) { c.Identity = "" }, permitted},
		{"pod that began to terminate with the label", stopAroundLabel(96), func(c *Call) { c.Identity = "" }, "plaintext"},

		{"rule on a pod that has never had the label", func(s scene) {
			s.set(Label, Shop, Removed, -200)
			s.set(Label, Shop, Default, 96)
			s.set(Rule, API, OnlyWeb, 97)
		}, nil, permitted},
		{"rule on a pod that has left the mesh", func(s scene) {
			s.set(Label, Shop, Removed, 80)
			s.set(Label, Shop, Default, 96)
			s.set(Rule, API, OnlyWeb, 97)
		}, nil, unexpected},
		{"rule on a pod that has joined later", func(s scene) {
			s.set(Label, Shop, Removed, -200)
			s.set(Label, Shop, Default, 0)
			s.set(Label, Shop, Removed, 80)
			s.set(Label, Shop, Default, 96)
			s.set(Rule, API, OnlyWeb, 97)
		}, nil, unexpected},

		{"crash of the caller's Envoy", crash("node1", 90, 101), fail(Refused), permitted},
		{"crash of the server's Envoy", crash("node2", 90, 101), fail(Unreachable), permitted},
		{"crash of another Envoy", crash("node3", 90, 101), fail(Unreachable), unexpected},
		{"failure after a crash", crash("node1", 90, 99), fail(Refused), unexpected},
		{"plaintext in a crash", crash("node1", 90, 101), func(c *Call) { c.Identity = "" }, "plaintext"},
		{"session in a crash", crash("node2", 110, 120), holdSession(Broken), permitted},
		{"EOF in a crash", crash("node2", 110, 120), holdSession(Truncated), unexpected},
		{"pod that started in an outage", startInOutage(99), fail(NoPod), permitted},
		{"pod that started in an earlier outage", startInOutage(95), fail(NoPod), unexpected},

		{"failure in a rollout", rollAt(99), fail(NoPod), unexpected},
		{"terminating pod", rollAt(97), nil, permitted},
		{"replaced pod", rollAt(95), nil, unexpected},
		{"only pod, which has become Ready while terminating", becomeReadyWhileTerminating, nil, permitted},
		{"such a pod beside a Ready one", func(s scene) {
			becomeReadyWhileTerminating(s)
			s.startPod(API, "api-2", 0)
		}, nil, unexpected},
		{"no replicas", func(s scene) { s.stopPod(API, "api-1", 0) }, fail(Refused), permitted},
		{"timeout without replicas", func(s scene) { s.stopPod(API, "api-1", 0) }, fail(TimedOut), unexpected},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			s, call := newScene(), newCall()
			if test.prepare != nil {
				test.prepare(s)
			}
			if test.change != nil {
				test.change(&call)
			}
			if got := s.JudgeCall(call); !strings.Contains(got, test.want) || test.want == permitted && got != "" {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}

// A POST must arrive once if it was served or nothing explains its loss, and never if the mesh refused it.
func TestJudgeOrder(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		result   Result
		arrivals int
		want     string
	}{
		{Served, 1, ""},
		{Served, 0, "it was lost"},
		{Served, 2, "it arrived 2 times"},
		{Closed, 1, ""},
		{Denied, 1, "it arrived, although the mesh refused it"},
		{Unawaited, 1, ""},
		{Unawaited, 0, "it was lost"},
	} {
		c := newCall()
		fail(tt.result)(&c)
		if got := newScene().JudgeOrder(c, tt.arrivals); got != tt.want {
			t.Errorf("%s, %d arrivals: got %q, want %q", tt.result, tt.arrivals, got, tt.want)
		}
	}
}

// Plaintext needs an end that may be without the label. No outage excuses it.
func TestPermitsPlaintext(t *testing.T) {
	t.Parallel()
	s := newScene()
	s.set(Label, Front, Removed, 10)
	s.set(Label, Front, Default, 20)
	s.set(Label, Shop, Removed, 40)
	s.startPod(API, "api-2", 53)
	s.UpdatePod(API, "api-2", func(p *Pod) { p.Created = at(45) })
	s.set(Label, Shop, Default, 50)
	s.BeginCrash("node2", at(70))(at(80))
	s.startPod(API, "api-3", 75)
	for _, test := range []struct {
		pod     string
		seconds float64
		want    bool
	}{
		{"api-1", 5, false},
		{"api-1", 15, true},
		{"api-1", 24, true},
		{"api-1", 26, false},
		{"api-1", 45, true},
		{"api-1", 56, false},
		{"api-2", 56, true},
		{"api-2", 59, false},
		{"api-3", 76, false},
	} {
		if got := s.PermitsPlaintext(Front, Target{Namespace: Shop, Service: API, DialedPod: test.pod}, at(test.seconds)); got != test.want {
			t.Errorf("plaintext to %s at second %v is permitted: %t", test.pod, test.seconds, got)
		}
	}
}
