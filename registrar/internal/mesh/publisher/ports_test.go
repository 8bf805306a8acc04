package publisher

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"

	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// However many tcp ports the mesh has, a pod gets no more than the plugin accepts, or it could not start. Services
// keep their ports, and the ports of per-pod names are dropped.
func TestTCPPortsFitIntoCapture(t *testing.T) {
	t.Parallel()
	const count = 300
	table := newTCPTable()
	var ports []uint16
	for n := range uint16(64) {
		ports = append(ports, 5000+n)
	}
	address := func(kind byte, i int) (v4, v6 netip.Addr) {
		return netip.AddrFrom4([4]byte{198, 18 + kind, byte(i >> 8), byte(i)}), netip.AddrFrom16([16]byte{0: 0xfd, 13: kind, 14: byte(i >> 8), 15: byte(i)})
	}
	for i := range count {
		key := model.ServiceKey{Namespace: "shop", Name: fmt.Sprint("db", i)}
		for kind, key := range []model.ServiceKey{key, key.OfPod("db-0")} {
			s := tcpService{tcp: ports}
			s.address.V4, s.address.V6 = address(byte(kind), i)
			table.set(key, s)
		}
	}
	got := table.tcpPorts()
	if len(got) > cniv1.MaxTCPPorts || len(got)+table.leftOut != 4*len(ports)*count {
		t.Errorf("%d ports, %d left out", len(got), table.leftOut)
	}
	if !slices.IsSortedFunc(got, func(a, b model.TCPPort) int { return a.Compare(b.AddrPort) }) {
		t.Error("they are not sorted")
	}
	for i := range count {
		v4, v6 := address(0, i)
		for _, a := range []netip.Addr{v4, v6} {
			if !slices.ContainsFunc(got, func(p model.TCPPort) bool { return p.AddrPort == netip.AddrPortFrom(a, ports[63]) }) {
				t.Fatalf("service %d has lost its ports", i)
			}
		}
	}
	for i := range count {
		table.set(model.ServiceKey{Namespace: "shop", Name: fmt.Sprint("db", i)}.OfPod("db-0"), tcpService{})
	}
	if n := len(table.tcpPorts()); n != 2*len(ports)*count || table.leftOut != 0 {
		t.Errorf("%d ports without the pods' names, %d left out", n, table.leftOut)
	}
}
