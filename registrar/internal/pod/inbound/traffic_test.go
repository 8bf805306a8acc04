package inbound_test

import (
	"net/netip"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
)

var compareAddresses = cmpopts.EquateComparable(netip.Addr{})

// Plaintext is counted with or without a rule, and across changes of the rule. Nothing else is counted.
func TestReadTraffic(t *testing.T) {
	t.Parallel()
	r := newRig(t, 8080, 9090, 15008)
	r.captureReplies()
	for _, rule := range []string{"", "9090=mesh"} {
		r.apply(rule)
		for _, f := range families {
			for _, number := range []uint16{8080, 9090, 15008, 7} {
				caller{in: r.client}.isAdmitted(t, at(f.pod, number))
				caller{in: r.node}.isAdmitted(t, at(f.pod, number))
				caller{in: r.pod}.isAdmitted(t, at(f.pod, number))
			}
			r.lastHop(f).connect(t, at(f.pod, 9090))
		}
	}
	want := inbound.Traffic{
		Clients: []inbound.Client{
			{Address: ipv4.client, Port: 8080, Admitted: 2},
			{Address: ipv6.client, Port: 8080, Admitted: 2},
			{Address: ipv4.client, Port: 9090, Admitted: 1, Refused: 1},
			{Address: ipv6.client, Port: 9090, Admitted: 1, Refused: 1},
		},
		Ports:    []inbound.Client{{Port: 8080, Admitted: 4}, {Port: 9090, Admitted: 2, Refused: 2}},
		Admitted: 6, Refused: 2,
	}
	got := r.readTraffic()
	for i, c := range got.Clients {
		if time.Since(c.LastAdmitted).Abs() > inbound.ClientTimeout/2 || c.LastRefused.IsZero() != (c.Refused == 0) {
			t.Errorf("wrong times: %+v", c)
		}
		got.Clients[i].LastAdmitted, got.Clients[i].LastRefused = time.Time{}, time.Time{}
	}
	if diff := cmp.Diff(want, got, compareAddresses); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

// Full sets change no verdict and no total, and refused clients do not displace admitted clients.
func TestFullSets(t *testing.T) {
	t.Parallel()
	const many = 800
	r := newRig(t, 8080)
	r.apply("8080=10.9.0.0/16; *=none")
	flood := func(choosePort func(i uint16) uint16, want bool) {
		r.client.Do(t, func() error {
			from := ipv4.clients.Addr()
			for i := range uint16(many) {
				from = from.Next()
				if got, err := (caller{from: at(from, 0)}).callHere(at(ipv4.pod, choosePort(i))); err != nil || got != want {
					t.Errorf("%s: admitted is %t, %v", from, got, err)
					break
				}
			}
			return nil
		})
	}
	flood(func(i uint16) uint16 { return i + 1 }, false)
	if got := r.readTraffic(); got.Full || !got.RefusedFull || got.Refused < many || len(got.Clients) >= many || len(got.Ports) >= many {
		t.Errorf("after a scan: full is %t and %t, with %d refused, %d clients and %d ports", got.Full, got.RefusedFull, got.Refused, len(got.Clients), len(got.Ports))
	}
	flood(func(uint16) uint16 { return 8080 }, true)
	got := r.readTraffic()
	if last := got.Ports[len(got.Ports)-1]; !got.Full || got.Admitted < many || last.Admitted != got.Admitted {
		t.Errorf("after many clients: full is %t, with %d admitted and the port %+v", got.Full, got.Admitted, last)
	}
	if (caller{in: r.client}).isAdmitted(t, at(ipv4.pod, 8080)) {
		t.Error("an unlisted client is admitted")
	}
}
