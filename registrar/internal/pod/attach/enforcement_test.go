package attach

import (
	"errors"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
)

const (
	onlyA = "9090=ns/shop/sa/a"
	onlyB = "9090=ns/shop/sa/b"
)

// withRule returns the annotations of multiPort with an access rule.
func withRule(rule string) map[string]string {
	annotations := multiPort()
	annotations[annotation.KeyAllow] = rule
	return annotations
}

// runWithFilters is like runOnNode, but also traces the packet filters.
func runWithFilters(t *testing.T, test func(*servicesNode)) {
	t.Helper()
	runOnNode(t, func(n *servicesNode) {
		n.filters.trace = n.addTrace
		test(n)
	})
}

func (n *servicesNode) loadStored() model.Pod {
	n.t.Helper()
	pods, err := n.m.store.load()
	if err != nil || len(pods) != 1 {
		n.t.Fatalf("stored: %v, %v", pods, err)
	}
	return pods[0]
}

// readTables returns the filter of c1 and the node's token for its address.
func (n *servicesNode) readTables() (f inbound.Filter, token uint64) {
	n.filters.change(func() { f, token = n.filters.pods["c1"], n.filters.tokens[netip.MustParseAddr("10.1.0.2")] })
	return f, token
}

// expectRule checks the rule in the store, in the publisher and in the kernel, and that the pod's probes pass.
func (n *servicesNode) expectRule(want string) {
	n.t.Helper()
	stored := n.loadStored().Access
	f, token := n.readTables()
	if got := []string{stored.Rule.String(), n.getMeshed().Access.Rule.String(), f.Rule.String()}; !slices.Equal(got, []string{want, want, want}) {
		n.t.Errorf("store, publisher and filter have %q, want %q", got, want)
	}
	if token == 0 || f.Token != token || stored.Token != token {
		n.t.Errorf("tokens of the node, the filter and the store: %d, %d, %d", token, f.Token, stored.Token)
	}
}

func (n *servicesNode) expectAccessProblems(want int) {
	n.t.Helper()
	if got := n.m.problems.CountAccessProblems(); got != want {
		n.t.Errorf("%d pods have a problem with their rule, want %d", got, want)
	}
}

func tryAdd(t *testing.T, m *Manager, req *cniv1.AddRequest) error {
	t.Helper()
	return m.Add(t.Context(), req, func(admission.Decision) error { return nil })
}

// ADD programs the token, then the filter, then the listeners. A repeated ADD keeps the token, and the status hides it.
func TestAddWithRule(t *testing.T) {
	runWithFilters(t, func(n *servicesNode) {
		n.add(newWorkload(withRule(onlyA)))
		n.expectTrace("token", "filter "+onlyA+" [15008]", "listeners off", "confirmed", "record "+healthyPorts+" plain", "reset "+onlyA)
		n.expectRule(onlyA)
		_, first := n.readTables()
		n.add(newWorkload(withRule(onlyB)))
		n.expectRule(onlyB)
		if _, token := n.readTables(); token != first {
			n.t.Error("the token changed")
		}
		if st := n.m.Status()[0]; st.Access.Rule.String() != onlyB || st.Access.Token != 0 || st.Pod.Access.Token != 0 {
			n.t.Errorf("status: %+v", st)
		}
		n.expectReports()
	})
}

// If the kernel rejects the filter, a pod with a rule gets no listeners and must not start. Any other pod starts, and a
// sweep adds its filter.
func TestFilterFailsDuringAdd(t *testing.T) {
	runWithFilters(t, func(n *servicesNode) {
		n.filters.filterErr = errors.New("no nft")
		n.o.set(newWorkload(withRule(onlyA)))
		err := tryAdd(n.t, n.m, addRequest("c1", "payments-1", "10.1.0.2", nil))
		if KindOf(err) != NotReady || !strings.Contains(err.Error(), "no nft") || len(n.m.Pods()) > 0 {
			n.t.Errorf("error %v, pods %v", err, n.m.Pods())
		}
		n.expectTrace("token")

		n.add(newWorkload(multiPort()))
		n.filters.change(func() { n.filters.filterErr = nil })
		n.sweep()
		n.expectRule("")
		n.expectReports("NotMeshed: program the pod's packet filter: no nft: the pod cannot start")
	})
}

// A running pod follows its rule, even while it terminates and Envoy is down. Its deletion does not lift the rule.
func TestRuleOfRunningPodChanges(t *testing.T) {
	runWithFilters(t, func(n *servicesNode) {
		n.add(newWorkload(multiPort()))
		n.takeTrace()
		n.change(func() {
			n.missing = "Envoy is not connected"
			n.onRegister = func() {
				if got := n.loadStored().Access.Rule.String(); got != onlyA {
					n.t.Errorf("the publisher got the rule while the store had %q", got)
				}
			}
		})
		n.observe(newWorkload(withRule(onlyA)))
		n.expectTrace("listeners off", "filter "+onlyA+" [15008]", "reset "+onlyA)
		n.observe(newWorkload(multiPort()))
		n.expectRule("")

		w := newWorkload(multiPort())
		w.Ending, w.NamespaceAccess = model.Terminating, map[string]string{annotation.KeyAllowPrefix + "payments": onlyB}
		n.observe(w)
		n.expectRule(onlyB)
		n.observe(finishedWorkload(n.loadStored()))
		n.expectRule(onlyB)
		n.expectReports()
	})
}

// An invalid rule keeps the last valid rule, even after a restart, and holds back new ports.
func TestInvalidRuleOnRunningPod(t *testing.T) {
	runWithFilters(t, func(n *servicesNode) {
		n.add(newWorkload(withRule(onlyA)))
		edited := withRule(onlyA + "; 9091=shop/a")
		edited[annotation.KeyPorts] += ",9091"
		for range 2 {
			n.observe(newWorkload(edited))
			n.sweep()
			n.expectRule(onlyA)
			n.expectReports(`InvalidAccessRule: the pod keeps its last valid access rule, and gets no new ports: inbound.aether.io/allow="9090=`)
			n.expectAccessProblems(1)
			if ports := n.getMeshed().Ports; len(ports) != 2 {
				n.t.Errorf("ports %v", ports)
			}
			n.restart()
		}
		edited = maps.Clone(edited)
		edited[annotation.KeyAllow] = "9091=none"
		n.observe(newWorkload(edited))
		n.expectRule("9091=none")
		n.expectAccessProblems(0)
		if ports := n.getMeshed().Ports; len(ports) != 3 {
			n.t.Errorf("ports %v", ports)
		}
	})
}

// A sweep repeats a failed step, and brings back flushed tables.
func TestSweepEnforces(t *testing.T) {
	runWithFilters(t, func(n *servicesNode) {
		n.add(newWorkload(withRule(onlyA)))
		n.filters.change(func() { n.filters.resetErr = errors.New("no sock_diag") })
		n.observe(newWorkload(withRule(onlyB)))
		n.expectReports("AccessRuleNotEnforced: the pod's access rule is not fully enforced, and the registrar is retrying: no sock_diag")
		n.expectAccessProblems(1)
		n.takeTrace()
		n.filters.change(func() { n.filters.resetErr = nil })
		n.sweep()
		n.expectTrace("reset " + onlyB)
		n.expectAccessProblems(0)
		n.sweep()
		n.expectTrace("reset " + onlyB) // a handshake may have completed since
		time.Sleep(handshakeTimeout)    // fake time
		n.sweep()
		n.expectTrace()

		n.filters.change(func() { n.filters.pods, n.filters.tokens = nil, nil })
		n.sweep()
		n.expectTrace("filter "+onlyB+" [15008]", "reset "+onlyB)
		n.expectRule(onlyB)
	})
}

// The pod's owner learns of a rule that Envoy rejected.
func TestEnvoyRejectsRule(t *testing.T) {
	runOnNode(t, func(n *servicesNode) {
		n.add(newWorkload(withRule(onlyA)))
		n.change(func() { n.rejection = "Envoy rejected it" })
		n.sweep()
		n.expectReports("AccessRuleNotEnforced: Envoy rejected it")
		n.expectAccessProblems(1)
	})
}

// A registrar that exited before it reset the refused connections leaves that to the next one, which needs neither the
// API server nor Envoy.
func TestRestartResetsRefused(t *testing.T) {
	runWithFilters(t, func(n *servicesNode) {
		n.add(newWorkload(withRule(onlyA)))
		n.change(func() { n.missing = "Envoy is not connected" })
		n.restart()
		n.takeTrace()
		n.startRun()
		n.expectTrace("reset " + onlyA)
		n.expectRule(onlyA)
	})
}

// If a stored record has no rule and no token, the pod's tables stay until its annotations are known.
func TestRecordWithoutToken(t *testing.T) {
	runWithFilters(t, func(n *servicesNode) {
		n.add(newWorkload(withRule(onlyA)))
		pod := n.loadStored()
		pod.Access = model.PodAccess{}
		if err := n.m.store.put(pod); err != nil {
			n.t.Fatal(err)
		}
		n.restart()
		n.sweep()
		if f, token := n.readTables(); f.Rule.String() != onlyA || token != f.Token {
			n.t.Errorf("filter %+v, token %d", f, token)
		}
		n.observe(newWorkload(withRule(onlyA)))
		n.expectRule(onlyA)
	})
}

// A stored record may have no aliases. They are added once the pod is known, so that removing a label keeps the rule.
func TestRecordWithoutAliases(t *testing.T) {
	runWithFilters(t, func(n *servicesNode) {
		w := newWorkload(multiPort())
		w.AppNames, w.NamespaceAccess = []string{"web"}, map[string]string{annotation.KeyAllowPrefix + "web": onlyA}
		n.add(w)
		pod := n.loadStored()
		pod.Aliases = nil
		if err := n.m.store.put(pod); err != nil {
			n.t.Fatal(err)
		}
		for range 2 {
			n.restart()
			n.observe(w)
			n.expectRule(onlyA)
			w.AppNames = nil
		}
	})
}

// After lost state, a pod keeps its tables while the API server is unavailable or its rule is invalid. It keeps its
// token afterward too, because probes would fail between the changes of the two tables.
func TestLostStateKeepsTables(t *testing.T) {
	t.Parallel()
	for name, listed := range map[string]bool{"invalid rule": true, "no API server": false} {
		t.Run(name, func(t *testing.T) {
			runWithFilters(t, func(n *servicesNode) {
				if n.o.unsynced = !listed; listed {
					n.o.set(newWorkload(withRule("9090=")))
				}
				n.filters.change(func() {
					n.filters.pods["c1"], n.filters.tokens[netip.MustParseAddr("10.1.0.2")] = inbound.Filter{Token: 7}, 7
				})
				n.leaveAttachedNote(withRule(onlyA))
				n.restoreWithoutReboot()
				n.sweep()
				if f, token := n.readTables(); f.Token != 7 || token != 7 || n.getMeshed().Access.Unknown != listed {
					n.t.Errorf("filter %+v, token %d, publisher has %+v", f, token, n.getMeshed().Access)
				}
				if listed {
					n.expectAccessProblems(1)
				}
				n.o.unsynced = false
				n.observe(newWorkload(withRule(onlyB)))
				n.sweep()
				n.expectRule(onlyB)
				n.expectAccessProblems(0)
				if f, token := n.readTables(); f.Token != 7 || token != 7 {
					n.t.Errorf("the token has changed: filter %+v, token %d", f, token)
				}
			})
		})
	}
}

// An adopted pod gets its filter before its listeners. After a failure it is as before, and has lost no connection.
func TestAdoptWithRule(t *testing.T) {
	runWithFilters(t, func(n *servicesNode) {
		n.o.set(newWorkload(withRule(onlyA)))
		n.change(func() { n.noListeners = true })
		n.sweep()
		n.expectTrace("token", "filter "+onlyA+" [15008]", "listeners off")
		if f, _ := n.readTables(); f.Token != 0 {
			n.t.Errorf("the filter is left: %+v", f)
		}
		n.change(func() { n.noListeners = false })
		n.sweep()
		n.expectRule(onlyA)
		if trace := n.takeTrace(); !slices.Contains(trace, "reset "+onlyA) {
			n.t.Errorf("no reset in %q", trace)
		}
	})
}

// The filter admits a mesh port after its listener is confirmed and before callers learn of it. A pod keeps its rule
// when it leaves, and a new name selects the rule for that name.
func TestFilterFollowsListeners(t *testing.T) {
	runWithFilters(t, func(n *servicesNode) {
		const forName = "*=ns/shop/sa/a"
		newPod := func(annotations map[string]string, labeled bool) model.Workload {
			w := newServicesWorkload(annotations, labeled)
			w.NamespaceAccess = map[string]string{annotation.KeyStrict: "true", annotation.KeyAllowPrefix + "payments": forName}
			return w
		}
		n.add(newPod(nil, true))
		n.observe(newPod(nil, false))
		n.expectRule("*=mesh")
		n.takeTrace()
		n.observe(newPod(multiPort(), false))
		n.expectRule(forName)
		trace := n.takeTrace()
		opened := slices.Index(trace, "filter "+forName+" [15007 15008]")
		if opened < slices.Index(trace, "confirmed") || opened > slices.Index(trace, "record "+healthyPorts+" plain") {
			n.t.Errorf("calls: %q", trace)
		}
	})
}

// A pod that gets its first port admits the mesh before the port is published.
func TestFilterFollowsPorts(t *testing.T) {
	runWithFilters(t, func(n *servicesNode) {
		n.add(newWorkload(map[string]string{annotation.KeyPorts: "none", annotation.KeyStrict: "true"}))
		n.takeTrace()
		n.observe(newWorkload(map[string]string{annotation.KeyPorts: "8080", annotation.KeyStrict: "true"}))
		trace := n.takeTrace()
		if opened := slices.Index(trace, "filter *=mesh [15008]"); opened < 0 || opened > slices.Index(trace, "record 8080=healthy plain") {
			n.t.Errorf("calls: %q", trace)
		}
	})
}

// DEL removes a filter that only counts, and leaves a filter that restricts. A late DEL does not take the token from the
// address's new owner.
func TestDelAndTokens(t *testing.T) {
	runOnNode(t, func(n *servicesNode) {
		m := newManager(n.t, n.world, emptyDB(n.t))
		mustAdd(n.t, m, addRequest("old", "a", "10.1.0.2", multiPort()))
		mustAdd(n.t, m, addRequest("c1", "b", "10.1.0.2", withRule(onlyA)))
		mustAdd(n.t, m, addRequest("counted", "c", "10.1.0.3", multiPort()))
		mustDel(n.t, m, "old")
		mustDel(n.t, m, "counted")
		m.Sweep(n.t.Context())
		if f, token := n.readTables(); token == 0 || f.Token != token {
			n.t.Errorf("filter %+v, token %d", f, token)
		}
		mustDel(n.t, m, "c1")
		m.Sweep(n.t.Context())
		n.filters.change(func() {
			if _, counted := n.filters.pods["counted"]; counted || !n.filters.pods["c1"].Rule.Restricts() || len(n.filters.tokens) > 0 {
				n.t.Errorf("filters %v, tokens %v", n.filters.pods, n.filters.tokens)
			}
		})
	})
}

// Two interfaces of a pod share one filter and token. The one without a rule does not lift the other's.
func TestInterfacesShareFilter(t *testing.T) {
	runWithFilters(t, func(n *servicesNode) {
		m := newManager(n.t, n.world, emptyDB(n.t))
		second := addRequest("c1", "a", "10.2.0.2", map[string]string{annotation.KeyPorts: "none"})
		second.Attachment.Ifname = "net1"
		mustAdd(n.t, m, addRequest("c1", "a", "10.1.0.2", withRule(onlyA)))
		mustAdd(n.t, m, second)
		time.Sleep(2 * handshakeTimeout) // fake time
		n.takeTrace()
		m.Sweep(n.t.Context())
		n.expectTrace()
		if _, err := m.Del(n.t.Context(), model.KeyOf(second.GetAttachment())); err != nil {
			n.t.Fatal(err)
		}
		f, token := n.readTables()
		n.filters.change(func() {
			if describeFilter(f) != onlyA+" [15008]" || f.Token != token || n.filters.tokens[netip.MustParseAddr("10.2.0.2")] != token {
				n.t.Errorf("filter %+v, tokens %v", f, n.filters.tokens)
			}
		})
	})
}

// Without Kubernetes, a lost rule comes back from the plugin's note, and the status shows an invalid dry run.
func TestStandaloneAccess(t *testing.T) {
	runOnNode(t, func(n *servicesNode) {
		n.m = newManager(n.t, n.world, emptyDB(n.t))
		n.leaveAttachedNote(withRule(onlyA))
		n.restoreWithoutReboot()
		n.startRun()
		n.expectRule(onlyA)
		annotations := withRule(onlyB)
		annotations[annotation.KeyDryRun] = "9090"
		mustAdd(n.t, n.m, addRequest("c1", "payments-1", "10.1.0.2", annotations))
		time.Sleep(time.Second) // fake time
		n.expectRule(onlyB)
		if got := n.m.Status()[0].Problems; len(got) != 1 || got[0].Reason != model.ReasonInvalidAccess {
			n.t.Errorf("problems: %v", got)
		}
	})
}

// Dismantle keeps the tokens while a filter is left. Afterward, nothing brings a table back.
func TestDismantleRemovesTables(t *testing.T) {
	runOnNode(t, func(n *servicesNode) {
		n.add(newWorkload(withRule(onlyA)))
		n.filters.change(func() { n.filters.filterErr = errors.New("busy") })
		err := n.m.Dismantle()
		if _, token := n.readTables(); err == nil || token == 0 {
			n.t.Errorf("error %v, token %d", err, token)
		}
		n.filters.change(func() { n.filters.filterErr = nil })
		err = n.m.Dismantle()
		n.observe(newWorkload(withRule(onlyB)))
		n.sweep()
		if f, token := n.readTables(); err != nil || f.Token != 0 || token != 0 {
			n.t.Errorf("error %v, filter %+v, token %d", err, f, token)
		}
	})
}
