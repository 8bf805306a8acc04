package handover

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// A handover waits for exactly the listeners that a pod has.
func TestListenerAddresses(t *testing.T) {
	t.Parallel()
	const (
		named    = "127.0.0.1:15001 127.0.0.1:15002 10.0.0.2:15008 [fd00::2]:15008"
		services = "127.0.0.1:15003 127.0.0.1:15004 127.0.0.1:15005 10.0.0.2:15009 [fd00::2]:15009"
	)
	ports := []port.Port{{Number: 8080}}
	for want, pod := range map[string]model.Pod{
		named:                  {Ports: ports},
		named + " " + services: {Ports: ports, Services: model.PodServices{State: model.ServicesStandby}},
		services:               {Unnamed: true, Services: model.PodServices{State: model.ServicesOn}},
	} {
		pod.Addresses = []netip.Addr{netip.MustParseAddr("10.0.0.2"), netip.MustParseAddr("fd00::2")}
		if got := fmt.Sprint(listenerAddresses(pod, nil)); got != "["+want+"]" {
			t.Errorf("listeners = %s, want [%s]", got, want)
		}
	}
}

// A handover waits for port 15008 of a pod without a mesh hostname only while its Service is exported.
func TestListenerOfExportedPod(t *testing.T) {
	t.Parallel()
	at := netip.MustParseAddrPort("10.0.0.2:15008")
	pod := model.Pod{Unnamed: true, Addresses: []netip.Addr{at.Addr()}, Services: model.PodServices{State: model.ServicesOn, Exported: true}}
	for sockets, want := range []bool{false, true} {
		if got := slices.Contains(listenerAddresses(pod, map[netip.AddrPort]int{at: sockets}), at); got != want {
			t.Errorf("with %d sockets, the handover waits for the listener: %t", sockets, got)
		}
	}
}
