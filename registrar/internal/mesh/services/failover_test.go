package services

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// newOffer returns mesh-a's offer of port 80 of a Service in shop, with a ready pod.
func newOffer(name string) model.Import {
	return model.Import{
		Service: model.ServiceKey{Peer: "mesh-a", Name: name + ".shop.svc.mesh-a.example"}, KubeService: serviceKey(name),
		TrustDomain: "mesh-a.example", SANs: []string{"spiffe://mesh-a.example/ns/shop/sa/pay"},
		Ports: []model.ImportPort{{
			Number: 80, Protocol: port.HTTP, SNI: "sni", Ready: true, Endpoints: []netip.AddrPort{netip.MustParseAddrPort("203.0.113.10:15443")},
		}},
	}
}

// newFailoverEngine returns an engine whose Service pay has this annotation and no pods.
func newFailoverEngine(value, clusterIPs string) *Engine {
	e, s := newEngine(), newService("pay", clusterIPs)
	s.Failover = &value
	e.SetPeers([]string{"mesh-a"})
	setServices(e, s)
	return e
}

func findPayFailover(e *Engine) *Failover {
	v, _ := e.View(serviceKey("pay"))
	return v.Ports[0].Failover
}

// A port without pods is refused, with the reason, unless the peer offers it with TLS and has a ready pod.
func TestFailoverObstacles(t *testing.T) {
	t.Parallel()
	keep := func(*model.Import) {}
	for name, tt := range map[string]struct {
		value string
		edit  func(*model.Import)
		want  FailoverObstacle
	}{
		"usable":          {"mesh-a", keep, ""},
		"another name":    {"mesh-a/ledger", func(i *model.Import) { i.KubeService.Name = "ledger" }, ""},
		"unknown peer":    {"mesh-x", keep, UnknownPeer},
		"another Service": {"mesh-a/ledger", keep, NotOffered},
		"other namespace": {"mesh-a", func(i *model.Import) { i.KubeService.Namespace = "billing" }, NotOffered},
		"mesh hostname":   {"mesh-a", func(i *model.Import) { i.KubeService = model.ServiceKey{} }, NotOffered},
		"other port":      {"mesh-a", func(i *model.Import) { i.Ports[0].Number = 81 }, NotOffered},
		"cleartext":       {"mesh-a", func(i *model.Import) { i.Ports[0].SNI = "" }, WithoutTLS},
		"unresolved":      {"mesh-a", func(i *model.Import) { i.Ports[0].Endpoints = nil }, NoIngress},
		"no ready pod":    {"mesh-a", func(i *model.Import) { i.Ports[0].Ready = false }, PeerNotReady},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e, offer := newFailoverEngine(tt.value, clusterIP), newOffer("pay")
			checkDestinations(t, e, destinations{clusterIP + ":80": model.Refused})
			tt.edit(&offer)
			e.SetImports(nil, []model.Import{offer})
			if f := findPayFailover(e); f.Obstacle != tt.want || f.Active != (tt.want == "") {
				t.Errorf("got %+v, want the obstacle %q", f, tt.want)
			}
			if tt.want == "" {
				checkDestinations(t, e, destinations{clusterIP + ":80": model.ToServiceTCP})
				e.SetImports([]model.ServiceKey{offer.Service}, nil)
			}
			checkDestinations(t, e, destinations{clusterIP + ":80": model.Refused})
		})
	}
}

// The peer gets the calls to a ClusterIP unless a ready endpoint does, and takes the place of terminating pods.
func TestFailoverFollowsReadiness(t *testing.T) {
	t.Parallel()
	const both, v6 = clusterIP + " fd96::1", "fd96::1"
	four, six := newEndpoint("a", "10.1.0.1"), newEndpoint("a", "fd00::1")
	terminate := func(ep model.SliceEndpoint) model.SliceEndpoint {
		ep.Ready, ep.Terminating = false, true
		return ep
	}
	for name, tt := range map[string]struct {
		record    string
		endpoints []model.SliceEndpoint
		want      string
	}{
		"ready":                     {"true", []model.SliceEndpoint{four, six}, ""},
		"outside the mesh":          {"", []model.SliceEndpoint{four, six}, ""},
		"terminating":               {"true", []model.SliceEndpoint{terminate(four), terminate(six)}, both},
		"not listening":             {"closed=8080", []model.SliceEndpoint{four, six}, both},
		"one slice is ahead":        {"true", []model.SliceEndpoint{four, terminate(six)}, v6},
		"listens in one family":     {"closed=8080/6", []model.SliceEndpoint{four, six}, ""},
		"one slice is not made yet": {"true", []model.SliceEndpoint{four}, v6},
	} {
		e := newFailoverEngine("mesh-a", both)
		e.SetImports(nil, []model.Import{newOffer("pay")})
		e.SetRecord(newRecord("a", "10.1.0.1 fd00::1", tt.record))
		setSlices(e, newSlice("pay-1", tt.endpoints...))
		if got := findPayFailover(e).ClusterIPs; !slices.Equal(got, parseAddrs(tt.want)) {
			t.Errorf("%s: %v fail over, want %q", name, got, tt.want)
		}
		for _, ip := range parseAddrs(tt.want) {
			checkBackends(t, e, netip.AddrPortFrom(ip, 80).String())
		}
	}
}

// A ready pod gets no calls while its record is lost, so the peer gets them.
func TestLostRecordFailsOver(t *testing.T) {
	t.Parallel()
	e, record := newFailoverEngine("mesh-a", clusterIP), newRecord("a", "10.1.0.1", "true")
	e.SetImports(nil, []model.Import{newOffer("pay")})
	e.SetRecord(record)
	setSlices(e, newSlice("pay-1", newEndpoint("a", "10.1.0.1")))
	e.DeleteRecord(record.UID)
	if v, _ := e.View(serviceKey("pay")); !v.Carried() || !v.Ports[0].Failover.IsActive() || v.Ports[0].Endpoints[0].State != RecordLost {
		t.Errorf("without the record, got %+v", v)
	}
	if e.SetRecord(record); findPayFailover(e).IsActive() {
		t.Error("the port stays failed over with the record")
	}
}

// The key is ignored and reported on a Service whose calls must not, or cannot, go to another mesh.
func TestServiceCannotFailOver(t *testing.T) {
	t.Parallel()
	for want, edit := range map[string]func(*model.KubeService){
		"without a ClusterIP":          func(s *model.KubeService) { s.ClusterIPs = nil },
		"sessionAffinity: ClientIP":    func(s *model.KubeService) { s.ClientIPAffinity = true },
		"internalTrafficPolicy: Local": func(s *model.KubeService) { s.LocalTraffic = true },
		"left to the network":          func(s *model.KubeService) { s.ServicesLabel = new("false") },
	} {
		e, s := newFailoverEngine("mesh-a", clusterIP), newService("pay", clusterIP)
		e.SetImports(nil, []model.Import{newOffer("pay")})
		s.Failover = new("mesh-a")
		edit(&s)
		setServices(e, s)
		v, _ := e.View(s.Key)
		if _, invalid := v.Object.ParseFailover(); v.Ports[0].Failover != nil || len(invalid) != 1 || !strings.Contains(invalid.Error(), want) {
			t.Errorf("got %+v and %v, want no failover and an error with %q", v.Ports[0].Failover, invalid, want)
		}
	}
	e := newFailoverEngine("mesh-a", clusterIP)
	e.SetImports(nil, []model.Import{newOffer("pay")})
	e.SetLabeled(nil)
	checkDestinations(t, e, nil)
}
