package services

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// A Service's settings use its own ports, and its pods' settings the target ports. The Service overrides each setting separately.
func TestBalancingPrecedence(t *testing.T) {
	t.Parallel()
	e, s := newEngine(), newService("pay", clusterIP)
	a, b := newRecord("a", "10.1.0.1", "true"), newRecord("b", "10.1.0.2", "true")
	a.Metadata[annotation.KeyLoadBalancing], a.Metadata[annotation.KeyEjectAfter], a.Metadata[annotation.KeySlowStart] = "8080=least-request", "3", "8080=1m"
	b.Metadata[annotation.KeyEjectAfter] = "80=9,8080=5"
	e.SetRecord(a)
	e.SetRecord(b)
	setSlices(e, newSlice("pay-1", newEndpoint("a", "10.1.0.1"), newEndpoint("b", "10.1.0.2")))
	for want, annotations := range map[string]map[string]string{
		"least-request 5 1m0s 0s": nil,
		"least-request 0 9s 9s":   {annotation.KeyEjectAfter: "80=off", annotation.KeySlowStart: "9s"},
		"round-robin 5 0s 0s":     {annotation.KeyLoadBalancing: "round-robin", annotation.KeyEjectAfter: "8080=1", annotation.KeySlowStart: "off"},
	} {
		s.Balancing = annotations
		setServices(e, s)
		p, _ := e.Backends(netip.MustParseAddrPort(clusterIP + ":80"))
		if got := fmt.Sprint(p.Balancing.Algorithm(), " ", p.Balancing.EjectAfter(), p.Endpoints[0].SlowStart.Window, p.Endpoints[1].SlowStart.Window); got != want {
			t.Errorf("with %v: got %q, want %q", annotations, got, want)
		}
	}
}

// A slow start begins when an endpoint becomes ready, not when it is listed, and a restart does not move it. For the endpoints
// that are new in a complete list, only their records can tell.
func TestSlowStartBeginning(t *testing.T) {
	t.Parallel()
	e, s := newEngine(), newService("pay", clusterIP)
	s.Balancing = map[string]string{annotation.KeySlowStart: "1m"}
	setServices(e, s)
	old, late := newEndpoint("a", "10.1.0.1"), newEndpoint("b", "10.1.0.2")
	unready := late
	unready.Ready, unready.Serving = false, false
	step := func(second int64, isList bool, endpoints []model.SliceEndpoint, want ...int64) {
		t.Helper()
		e.Apply(Batch{Slices: []model.EndpointSlice{newSlice("pay-1", endpoints...)}, AllSlices: isList, Received: time.Unix(second, 0)})
		e.Confirm(e.ListUnconfirmed()["shop"], nil)
		b, _ := e.Backends(netip.MustParseAddrPort(clusterIP + ":80"))
		var got []int64
		for _, ep := range b.Endpoints {
			got = append(got, max(ep.SlowStart.Ready.Unix(), 0))
		}
		if !slices.Equal(got, want) {
			t.Errorf("at %d: got the Ready times %v, want %v", second, got, want)
		}
	}
	step(100, true, []model.SliceEndpoint{old, unready}, 0)
	step(200, false, []model.SliceEndpoint{old, late}, 0, 200)
	stored := e.TakeUnsaved()
	e = newEngine()
	e.Apply(stored)
	step(300, true, []model.SliceEndpoint{old, late}, 0, 200)
	step(400, false, []model.SliceEndpoint{old, unready}, 0)
	a, b := newRecord("a", "10.1.0.1", "true"), newRecord("b", "10.1.0.2", "true")
	a.Since, b.Since = time.Unix(50, 0), time.Unix(60, 0)
	e.SetRecord(a)
	e.SetRecord(b)
	step(500, false, []model.SliceEndpoint{old, late}, 50, 500)
	b.Metadata[model.ReadyKey] = "499"
	e.SetRecord(b)
	step(600, false, []model.SliceEndpoint{old, late}, 50, 499)
	step(700, false, []model.SliceEndpoint{late}, 499)
	step(9000, true, []model.SliceEndpoint{old, late}, 50, 499) // after an outage
}

// A port is sticky through its Service or a pod. The view says what limits that, and session affinity takes precedence.
func TestStickiness(t *testing.T) {
	t.Parallel()
	e, s, r := newEngine(), newService("pay", clusterIP), newRecord("a", "10.1.0.1", "true")
	setSlices(e, newSlice("pay-1", newEndpoint("a", "10.1.0.1")))
	check := func(want model.Stickiness) {
		t.Helper()
		e.SetRecord(r)
		setServices(e, s)
		v, _ := e.View(s.Key)
		if p := v.Ports[0]; p.Sticky != want || p.Balancing.IsSticky() != want.Applies() || e.HasStickyPort(s.Key) != want.Applies() {
			t.Errorf("got %+v and %+v, want %+v", p.Sticky, p.Balancing, want)
		}
		if got := v.Ports[0].Overridden; got.IsSticky() != s.ClientIPAffinity {
			t.Errorf("the overridden settings are %+v with session affinity %t", got, s.ClientIPAffinity)
		}
	}
	check(model.Stickiness{})
	r.Metadata[annotation.KeyLoadBalancing] = "8080=header:x-user"
	check(model.Stickiness{Key: "header x-user"})
	s.Balancing = map[string]string{annotation.KeyLoadBalancing: "80=cookie:Session"}
	check(model.Stickiness{Key: "cookie Session"})
	near, far := newEndpoint("a", "10.1.0.1"), newEndpoint("b", "10.1.0.2")
	near.Hints, far.Hints = &model.TopologyHints{Nodes: []string{e.node}}, &model.TopologyHints{Nodes: []string{"far"}}
	setSlices(e, newSlice("pay-1", near, far))
	check(model.Stickiness{Key: "cookie Session", Limit: model.StickyLocal})
	s.ClientIPAffinity = true
	check(model.Stickiness{Key: "cookie Session", Limit: model.StickyOverridden})
}
