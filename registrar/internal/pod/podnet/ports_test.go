package podnet

import (
	"errors"
	"net/netip"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/registrar/internal/host/destinations"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// newPortsRig returns a rig whose port map has the open port 5432 and the closed port 6379, and these ports as a list.
func newPortsRig(t *testing.T) (*rig, []model.TCPPort) {
	t.Helper()
	r := newRig(t)
	r.capture.Ports = destinations.NewPorts(r.dir)
	t.Cleanup(func() { r.capture.Ports.Close() })
	var ports []model.TCPPort
	entries := map[netip.AddrPort]model.Destination{}
	for _, f := range listFamilies() {
		r.serve(r.netns, addrPort(f.loopback, 15002).String(), "raw")
		open, closed := addrPort(f.vip, 5432), addrPort(f.vip, 6379)
		entries[open], entries[closed] = model.ToMeshTCP, model.Refused
		ports = append(ports, model.TCPPort{AddrPort: open}, model.TCPPort{AddrPort: closed, Closed: true})
	}
	if err := r.capture.Ports.Replace(entries); err != nil {
		t.Fatal(err)
	}
	return r, ports
}

func (r *rig) ensure(tcp model.TCPCapture, wantRepair bool) {
	r.t.Helper()
	if repaired, err := r.capture.Ensure(r.pod, tcp); err != nil || repaired != wantRepair {
		r.t.Fatalf("Ensure(%+v) = %v, %v, want %v", tcp, repaired, err, wantRepair)
	}
}

// expectPorts checks where connections to the ports of newPortsRig, and to an unlisted port, arrive.
func (r *rig) expectPorts() {
	r.t.Helper()
	for _, f := range listFamilies() {
		for port, want := range map[uint16]string{5432: "raw", 6379: "refused", 7777: "mesh"} {
			r.expect(client{}, addrPort(f.vip, port), want)
		}
	}
}

// The port map and the sets capture the same connections. A pod moves between them without losing a connection or
// replacing its table, which holds the DNS redirect.
func TestPortMapAndSetsAgree(t *testing.T) {
	t.Parallel()
	r, ports := newPortsRig(t)
	r.fillTable()
	r.ensure(model.TCPCapture{Ports: ports}, true)
	r.netns.Exec(t, "nft", "add element inet portolan alive { 53 timeout 1h }")
	conn := r.mustDial(r.netns, client{}, addrPort("198.18.0.10", 5432))
	for _, tcp := range []model.TCPCapture{{Mapped: true}, {Ports: ports, SkipSets: true}} {
		r.ensure(tcp, true)
		r.ensure(tcp, false)
		r.expectPorts()
		r.expect(client{}, addrPort("10.0.0.80", 82), "world") // the pod does not use Services
		if name, _, err := ask(conn); err != nil || name != "raw" {
			t.Errorf("with %+v, an open connection reached %q: %v", tcp, name, err)
		}
		if set := r.netns.Exec(t, "nft", "list set inet portolan alive"); !strings.Contains(set, "timeout 1h") {
			t.Errorf("with %+v, the DNS redirect is lost:\n%s", tcp, set)
		}
	}
}

// Elements in the sets override the port map, so they are damage in a pod that uses the map.
func TestSetsOverridePortMap(t *testing.T) {
	t.Parallel()
	r, _ := newPortsRig(t)
	r.ensure(model.TCPCapture{Mapped: true}, true)
	reopened := addrPort("198.18.0.10", 6379)
	if err := capture.SetTCPPorts(r.pod.Netns, nil, []capture.TCPPort{{AddrPort: reopened}}); err != nil {
		t.Fatal(err)
	}
	r.expect(client{}, reopened, "raw")
	r.ensure(model.TCPCapture{Mapped: true}, true)
	r.expectPorts()
}

// SkipSets leaves the elements unread, and a verification without it restores them.
func TestSkipSets(t *testing.T) {
	t.Parallel()
	r, ports := newPortsRig(t)
	r.ensure(model.TCPCapture{Ports: ports}, true)
	r.netns.Exec(t, "nft", "flush set inet portolan tcp_ports4")
	r.ensure(model.TCPCapture{Ports: ports, SkipSets: true}, false)
	r.ensure(model.TCPCapture{Ports: ports}, true)
	r.expectPorts()
}

// The port map works while no registrar runs. If its pins are lost meanwhile, the next registrar moves the pod to a new
// map.
func TestPortMapAfterRestart(t *testing.T) {
	t.Parallel()
	r, _ := newPortsRig(t)
	mapped := model.TCPCapture{Mapped: true}
	r.ensure(mapped, true)
	for _, pinsLost := range []bool{false, true} {
		entries, err := r.capture.Ports.Read()
		r.capture.Ports.Close()
		if pinsLost {
			err = errors.Join(err, unix.Unmount(r.dir, unix.MNT_DETACH))
		}
		r.expectPorts()
		r.capture.Ports = destinations.NewPorts(r.dir)
		if err := errors.Join(err, r.capture.Ports.Update(entries)); err != nil {
			t.Fatal(err)
		}
		r.ensure(mapped, pinsLost)
		r.expectPorts()
	}
}
