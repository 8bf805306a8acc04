package collect

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
)

// Connections to more ports than a pod's filter can count are still reported.
func TestPlaintextBeyondPortLimit(t *testing.T) {
	t.Parallel()
	traffic := inbound.Traffic{Refused: 1000}
	for number := range uint16(inbound.MaxPorts) {
		if got := convertTraffic("shop/web", traffic); len(got) != len(traffic.Ports) {
			t.Fatalf("%d counts for %d ports", len(got), len(traffic.Ports))
		}
		traffic.Ports = append(traffic.Ports, inbound.Client{Port: number + 1, Refused: 2})
	}
	got := convertTraffic("shop/web", traffic)
	if want := (status.PlaintextCount{Service: "shop/web", Refused: 1000 - 2*inbound.MaxPorts}); !cmp.Equal(got[len(got)-1], want) {
		t.Errorf("the last count is %+v, want %+v", got[len(got)-1], want)
	}
}

// A port's count has the time of its latest client, unless the list of clients is full.
func TestPlaintextTimes(t *testing.T) {
	t.Parallel()
	early, late := time.Unix(1, 0), time.Unix(2, 0)
	traffic := inbound.Traffic{
		Ports:       []inbound.Client{{Port: 80, Admitted: 2, Refused: 1}},
		Clients:     []inbound.Client{{Port: 80, LastAdmitted: late}, {Port: 80, LastAdmitted: early, LastRefused: early}},
		RefusedFull: true,
	}
	want := []status.PlaintextCount{{Service: "shop/web", Port: 80, Admitted: 2, Refused: 1, LastAdmitted: late}}
	if diff := cmp.Diff(want, convertTraffic("shop/web", traffic)); diff != "" {
		t.Error(diff)
	}
}
