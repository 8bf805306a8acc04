package inbound

import (
	"net"
	"net/netip"
	"testing"

	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
)

// findFlows looks the entries up from either end. It lists the whole table only if a lookup fails.
func TestFindFlows(t *testing.T) {
	t.Parallel()
	pod := netnstest.New(t)
	pod.Exec(t, "nft", "table inet t { chain in { type filter hook input priority 0; ct state new accept; }; }")
	pod.Listen(t, net.ListenConfig{}, "tcp", ":80")
	connect := func(address string) connection.Open {
		var c net.Conn
		pod.Do(t, func() (err error) { c, err = net.Dial("tcp", address); return err })
		t.Cleanup(func() { _ = c.Close() })
		return connection.Open{Local: netip.MustParseAddrPort(c.LocalAddr().String()), Remote: netip.MustParseAddrPort(address)}
	}
	four, six := connect("127.0.0.1:80"), connect("[::1]:80")
	connect("127.0.0.2:80")
	flows, err := findFlows(pod.Path, []connection.Open{four, {Local: six.Remote, Remote: six.Local}})
	if err != nil || len(flows) != 2 || flows[0].Original.From != four.Local || flows[1].Original.From != six.Local || !flows[0].SawHandshake {
		t.Errorf("got %+v, %v; want only the two entries", flows, err)
	}
	untracked := connection.Open{Local: four.Local, Remote: netip.MustParseAddrPort("127.0.0.1:81")}
	if flows, err := findFlows(pod.Path, []connection.Open{untracked}); err != nil || len(flows) != 3 {
		t.Errorf("got %+v, %v; want all entries", flows, err)
	}
}
