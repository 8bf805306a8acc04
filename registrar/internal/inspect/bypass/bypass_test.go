package bypass

import (
	"net/netip"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// A connection counts only if opening it again would move it into the mesh.
func TestDescribeTarget(t *testing.T) {
	t.Parallel()
	key, ports := model.ServiceKey{Namespace: "shop", Name: "db"}, []services.PortView{{Number: 80}, {Number: 25}}
	pod := services.AddressView{Pod: model.PodRef{Namespace: "shop", Name: "db-0"}}
	f := Finder{LookupAddress: func(a netip.Addr) (services.AddressView, bool) {
		view, ok := map[string]services.AddressView{
			"10.96.0.1": {Service: &services.View{Key: key, Ports: ports}},
			"10.96.0.2": {Service: &services.View{Key: key, Ports: ports, Reason: services.SessionAffinity}},
			"10.1.0.1":  pod, "10.1.0.2": pod, "10.2.0.1": pod,
		}[a.String()]
		return view, ok
	}}
	client := model.Pod{
		Addresses: []netip.Addr{netip.MustParseAddr("10.1.0.1")}, ExcludePorts: []uint16{25}, ExcludeRanges: []netip.Prefix{netip.MustParsePrefix("10.2.0.0/16")},
	}
	for to, want := range map[string]string{
		"10.96.0.1:80": "shop/db:80", "10.1.0.2:5432": "pod shop/db-0:5432",
		"10.96.0.1:81": "", "10.96.0.1:25": "", "10.96.0.2:80": "", "10.1.0.1:80": "", "10.1.0.2:15009": "", "10.2.0.1:80": "", "192.0.2.1:80": "",
	} {
		got := ""
		if b := f.describeTarget(client, netip.MustParseAddrPort(to)); b != nil {
			got = b.FormatTarget()
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", to, got, want)
		}
	}
}

// Only a workload that kubectl can restart is named, and only if its name is safe in a command.
func TestFindWorkload(t *testing.T) {
	t.Parallel()
	for owner, want := range map[string]string{
		"Deployment web": "deploy/web", "StatefulSet db": "sts/db", "Job report": "", "": "", "DaemonSet a; reboot": "", "DaemonSet --all": "",
	} {
		f := Finder{LookupWorkload: func(_, _, _ string) (model.Workload, bool) { return model.Workload{Owner: owner}, true }}
		if got := f.FindWorkload(model.Pod{}); got != want {
			t.Errorf("%q: got %q, want %q", owner, got, want)
		}
	}
}
