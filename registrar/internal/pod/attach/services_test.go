package attach

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	endpointv1 "github.com/portolan-mesh/portolan/api/endpoint/v1"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
)

// An ADD waits for the listeners and the map before it publishes the pod. The pod's DEL drains, although it has no ports.
func TestAddAndDelForServices(t *testing.T) {
	runOnNode(t, func(n *servicesNode) {
		n.dnsErr = errors.New("the pod must not need mesh DNS")
		n.add(newServicesWorkload(nil, true))
		n.expectTrace("listeners on unnamed", "confirmed", "map", "record true")
		if ep := n.listEndpoints()["c1-eth0"]; ep.Service.Name != "web" || ep.Identity.Account != "till" || ep.Metadata[model.FromStartKey] == "" || len(ep.Metadata) != 4 {
			n.t.Errorf("the record is %+v", ep)
		}
		n.connected = 1 << 30
		mustDel(n.t, n.m, "c1")
		for _, event := range []string{"withdraw c1-eth0", "await idle c1-eth0", "uncapture c1-eth0", "disconnect c1-eth0"} {
			if n.countEvents(event) != 1 {
				n.t.Errorf("no %q in %q", event, n.listEvents())
			}
		}
	})
}

// A pod does not start while its first connections could bypass the mesh.
func TestAddNeedsTheMap(t *testing.T) {
	runOnNode(t, func(n *servicesNode) {
		n.servicesErr = errors.New("no list")
		n.o.set(newServicesWorkload(nil, true))
		err := n.m.Add(n.t.Context(), addRequest("c1", "payments-1", "10.1.0.2", nil), func(admission.Decision) error { return nil })
		if KindOf(err) != NotReady || !strings.Contains(err.Error(), "no list") || n.describeStored() != "nothing" || len(n.listEndpoints()) > 0 {
			n.t.Errorf("ADD: %v; stored %s, records %v", err, n.describeStored(), n.listEndpoints())
		}
	})
}

// A repeated ADD never takes listeners away, and never drops the key of a pod that still asks.
func TestRepeatedAddForServices(t *testing.T) {
	t.Parallel()
	for name, annotations := range map[string]map[string]string{"on unnamed": nil, "on": {annotation.KeyPorts: "none"}} {
		t.Run(name, func(t *testing.T) {
			runOnNode(t, func(n *servicesNode) {
				w := newServicesWorkload(annotations, true)
				n.add(w)
				want := n.getMeshed()
				n.takeTrace()
				w.AppNames = []string{"other"}
				n.add(w)
				n.expectTrace("listeners "+name, "confirmed", "map")
				n.add(newServicesWorkload(annotations, false))
				want.Services.State, want.Services.FromStart = model.ServicesStandby, false
				if d := diffPods(want, n.getMeshed()); d != "" {
					n.t.Errorf("-want +got:\n%s", d)
				}
				n.expectState(describeState(want), "plain")
			})
		})
	}
}

// The key lists the closed ports. It stays whatever the pod's health, and a terminating pod closes no further ports.
func TestClosedPortsInRecord(t *testing.T) {
	runOnNode(t, func(n *servicesNode) {
		closed := func(numbers ...uint16) (s PortState) { // Envoy is down too
			for _, number := range numbers {
				s.Closed = append(s.Closed, netip.AddrPortFrom(netip.MustParseAddr("10.1.0.2"), number))
			}
			return s
		}
		w := newServicesWorkload(nil, true)
		n.add(w)
		w.Ready = false
		n.observe(w)
		n.reportPorts(keyOf("c1"), closed(80, 81))
		n.expectState("on unnamed", "closed=80,81")
		w.Ending = model.Terminating
		n.observe(w)
		n.reportPorts(keyOf("c1"), closed(81, 82))
		n.expectState("on unnamed", "closed=81")
		w.Ending = model.Finished
		n.observe(w)
		n.expectState("on unnamed", "none")
	})
}

// In a full record, the key replaces a subset key.
func TestServicesKeyWins(t *testing.T) {
	runOnNode(t, func(n *servicesNode) {
		annotations := multiPort()
		for i := range annotation.MaxMetadata {
			annotations[fmt.Sprint(annotation.KeyMetadataPrefix, "key", i)] = "x"
		}
		n.add(newServicesWorkload(annotations, true))
		n.expectState("on", healthyPorts+" true")
		if got := len(n.listEndpoints()["c1-eth0"].Metadata); got != endpointv1.MaxMetadata || len(n.getMeshed().Metadata) != annotation.MaxMetadata {
			n.t.Errorf("the record has %d keys, and the pod has %v", got, n.getMeshed().Metadata)
		}
	})
}

// A pod keeps its record and its key when its ports change, even to none. It cannot take one of Envoy's ports.
func TestPortsChangeWithServices(t *testing.T) {
	runOnNode(t, func(n *servicesNode) {
		setPorts := func(ports string) {
			n.observe(newServicesWorkload(map[string]string{annotation.KeyPorts: ports}, true))
			time.Sleep(2 * n.m.cfg.DrainWait) // fake time
		}
		n.add(newServicesWorkload(map[string]string{annotation.KeyManaged: "true"}, true))
		byDefault := n.getMeshed().Services.PortsListed
		setPorts("8080")
		if byDefault || !n.getMeshed().Services.PortsListed {
			n.t.Errorf("port 8080 counts as listed: %t by default, and %t by annotation", byDefault, n.getMeshed().Services.PortsListed)
		}
		setPorts("none")
		n.expectState("on", "true")
		setPorts(fmt.Sprint(port.ServicesInbound))
		n.expectState("on", "true")
		n.expectReports("InvalidAnnotation: the pod stays in the mesh, but a new one cannot start: it serves port 15009")
		if n.countEvents("withdraw c1-eth0") > 0 {
			n.t.Error("the record was withdrawn")
		}
	})
}

// A restart changes neither listeners, capture nor record, even while the API server is down and the kernel probe fails.
func TestRestartWithServices(t *testing.T) {
	t.Parallel()
	for state, record := range map[string]string{"on unnamed": "true", "standby unnamed": "plain"} {
		t.Run(state, func(t *testing.T) {
			runOnNode(t, func(n *servicesNode) {
				n.add(newServicesWorkload(nil, true))
				w := newServicesWorkload(nil, record == "true")
				n.observe(w)
				before := n.getMeshed()
				n.takeTrace()
				n.restart()
				n.m.admitter.rules.ProbeServices = func() error { return errors.New("busy") }
				n.sweep()
				n.o.unsynced = false
				n.observe(w)
				n.sweep()
				n.expectTrace("listeners " + state)
				n.expectState(state, record)
				n.expectReports()
				if d := diffPods(before, n.getMeshed()); d != "" {
					n.t.Errorf("-want +got:\n%s", d)
				}
				mustDel(n.t, n.m, "c1")
				if len(n.listEndpoints()) > 0 {
					n.t.Error("the record remains after DEL")
				}
			})
		})
	}
}

// The next registrar completes a join that was stored but not programmed, without waiting for a sweep.
func TestRestartDuringJoin(t *testing.T) {
	runOnNode(t, func(n *servicesNode) {
		n.add(newServicesWorkload(nil, true))
		n.captured = "standby unnamed"
		n.restart()
		n.observe(newServicesWorkload(nil, true))
		n.expectState("on unnamed", "true")
	})
}

// After lost state, a pod that still asks is recovered from its note with its key. Otherwise its capture is removed.
func TestLostStateWithNote(t *testing.T) {
	t.Parallel()
	for _, labeled := range []bool{true, false} {
		t.Run(fmt.Sprint("labeled ", labeled), func(t *testing.T) {
			runOnNode(t, func(n *servicesNode) {
				n.o.set(newServicesWorkload(nil, labeled))
				n.captured = "on unnamed"
				note := attachedNote("c1", "10.1.0.2", time.Minute)
				note.GetAttached().Annotations = nil
				leaveNote(n.t, n.m.cfg.NetnsDir, note)
				if err := n.m.Restore(n.t.Context()); err != nil {
					n.t.Fatal(err)
				}
				if removed := n.countEvents("uncapture c1-eth0") > 0; removed == labeled {
					n.t.Errorf("the capture was removed: %t", removed)
				}
				if labeled {
					n.sweep()
					n.expectTrace("listeners on unnamed", "record true")
				}
			})
		})
	}
}

// An adopted pod has no note. After lost state, the runtime's list leads to its capture, which is removed once unless
// the pod is adopted again.
func TestLostStateWithoutNote(t *testing.T) {
	runOnNode(t, func(n *servicesNode) {
		n.o.set(newServicesWorkload(nil, true))
		stray, system := addRequest("c2", "orders-1", "10.1.0.3", nil), addRequest("c3", "dns", "10.1.0.4", nil)
		system.CniArgs[cniv1.ArgNamespace] = "kube-system"
		n.o.sandboxes = append(n.o.sandboxes, stray, system)
		if err := errors.Join(n.m.strays.markRun(), n.m.Restore(n.t.Context())); err != nil {
			n.t.Fatal(err)
		}
		n.removeErr = errors.New("busy")
		n.sweep()
		n.removeErr = nil
		n.sweep()
		n.sweep()
		removed := slices.DeleteFunc(n.listEvents(), func(e string) bool { return !strings.HasPrefix(e, "uncapture") })
		if !slices.Equal(removed, []string{"uncapture c2-eth0", "uncapture c2-eth0"}) {
			n.t.Errorf("got %q, want one failed and one successful removal for c2", removed)
		}
		n.expectState("on unnamed", "true")
	})
}

// A record without ports does not depend on the pod's health, so it is not written again.
func TestRecordWithoutPortsIsNotRewritten(t *testing.T) {
	runOnNode(t, func(n *servicesNode) {
		w := newServicesWorkload(nil, true)
		n.add(w)
		want := n.listEndpoints()["c1-eth0"].Generation
		w.Ready = false
		n.observe(w)
		w.Ending = model.Terminating
		n.observe(w)
		if got := n.listEndpoints()["c1-eth0"].Generation; got != want {
			n.t.Errorf("generation %d, want %d", got, want)
		}
	})
}

// The probe checks the files of all BPF programs, which is too much to repeat for each pod in each sweep.
func TestSweepProbesNoJoinedPod(t *testing.T) {
	runOnNode(t, func(n *servicesNode) {
		n.add(newServicesWorkload(nil, true))
		n.m.admitter.rules.ProbeServices = func() error {
			n.t.Error("the sweep probed the kernel")
			return nil
		}
		n.m.Sweep(n.t.Context())
	})
}
