package collect

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// The status has the engine's obstacles under the same names.
func TestObstacleNames(t *testing.T) {
	t.Parallel()
	for from, want := range map[services.FailoverObstacle]status.Obstacle{
		services.UnknownPeer: status.UnknownPeer, services.NotOffered: status.NotOffered, services.WithoutTLS: status.WithoutTLS,
		services.NoIngress: status.NoIngress, services.PeerNotReady: status.PeerNotReady,
	} {
		if status.Obstacle(from) != want {
			t.Errorf("%s is not %s", from, want)
		}
	}
}

// Successful local calls prove nothing about the peer, and the peer's calls prove nothing about local pods.
func TestEvidenceFollowsFailover(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		counted, current string
		failed           uint64
		want             bool
	}{{"", "", 0, false}, {"a", "a", 0, false}, {"", "a", 0, true}, {"", "a", 1, false}, {"a", "", 1, true}} {
		r := traffic.Recent{Peer: tt.counted}
		if r.Failed = tt.failed; isFromOtherSide(r, tt.current) != tt.want {
			t.Errorf("wrong result for %+v", tt)
		}
	}
}

// A port that has failed over is no problem as a backend. An unmatched selector remains one while any port is refused.
func TestFailedOverService(t *testing.T) {
	t.Parallel()
	v4, v6 := netip.MustParseAddrPort("192.0.2.1:15443"), netip.MustParseAddrPort("[2001:db8::1]:15443")
	active := &services.Failover{Peer: "mesh-a", Active: true, Port: model.ImportPort{Endpoints: []netip.AddrPort{v4, v6}}}
	v := services.View{
		ClusterIPs: []netip.Addr{netip.MustParseAddr("fd00::5")}, HasSelector: true, UnmatchedSelector: "app=web",
		Ports: []services.PortView{{Number: 80, Failover: active}},
	}
	if s := convertKubeService(v, nil); s.UnmatchedSelector != "" || !slices.Equal(s.Ports[0].Failover.Ingress, []netip.AddrPort{v6}) {
		t.Errorf("got %+v with %+v, want no unmatched selector and only the IPv6 ingress", s, s.Ports[0].Failover)
	}
	v.Ports = append(v.Ports, services.PortView{Number: 81})
	if s := convertKubeService(v, nil); s.UnmatchedSelector == "" {
		t.Error("port 81 is refused, but the selector is not reported")
	}
	judge := newRouteJudge(func(model.ServiceKey) (services.View, bool) { return v, true }, nil)
	for number, wantProblem := range map[uint16]bool{80: false, 81: true} {
		backend := model.RouteBackend{Target: model.RouteTarget{Kind: model.KubeTarget}, Port: number}
		if problem, _ := judge.judgeBackend(backend); (problem.Cause != "") != wantProblem {
			t.Errorf("port %d has the problem %q", number, problem)
		}
	}
}
