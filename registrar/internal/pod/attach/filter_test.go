package attach

import (
	"net/netip"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
)

// A long rule takes a while to program, and can apply to most pods of a node. A pod without a rule does not wait for that.
func TestSlowFilterDelaysNoOtherPod(t *testing.T) {
	runOnNode(t, func(n *servicesNode) {
		m := newManager(n.t, n.world, emptyDB(n.t))
		proceed, added := make(chan struct{}), make(chan error)
		n.filters.beforeEnsure = func(f inbound.Filter) {
			if f.Rule.Restricts() {
				<-proceed
			}
		}
		go func() { added <- tryAdd(n.t, m, addRequest("c1", "a", "10.1.0.2", withRule(onlyA))) }()
		awaitIdle()
		mustAdd(n.t, m, addRequest("c2", "b", "10.1.0.3", multiPort()))
		mustDel(n.t, m, "c2")
		close(proceed)
		if err := <-added; err != nil {
			n.t.Error(err)
		}
	})
}

// A registrar that starts does not rewrite the tokens that the node already has, with one transaction per pod.
func TestRestartKeepsTokens(t *testing.T) {
	runOnNode(t, func(n *servicesNode) {
		n.add(newWorkload(withRule(onlyA)))
		n.restart()
		n.filters.change(func() { n.filters.tokenAdds, n.filters.tokenInserts = 0, 0 })
		n.startRun()
		n.expectRule(onlyA)
		n.filters.change(func() {
			if calls := n.filters.tokenAdds + n.filters.tokenInserts; calls > 0 {
				n.t.Errorf("tokens were added %d times", calls)
			}
		})
	})
}

// ADD reads the node's tokens only if its address may have the token of an earlier pod.
func TestAddReadsTokensOnlyToReplace(t *testing.T) {
	runOnNode(t, func(n *servicesNode) {
		m := newManager(n.t, n.world, emptyDB(n.t))
		addAndDelete := func(id, address string, want int) {
			n.t.Helper()
			n.filters.change(func() { n.filters.tokenAdds = 0 })
			mustAdd(n.t, m, addRequest(id, id, address, multiPort()))
			mustDel(n.t, m, id)
			n.filters.change(func() {
				if token := n.filters.tokens[netip.MustParseAddr(address)]; token == 0 || n.filters.tokenAdds != want {
					n.t.Errorf("%s: token %d after %d readings, want %d readings", id, token, n.filters.tokenAdds, want)
				}
			})
		}
		addAndDelete("before-sweep", "10.1.0.2", 1)
		m.filters.sweepTokens(false)
		addAndDelete("swept-address", "10.1.0.2", 0)
		addAndDelete("new-address", "10.1.0.3", 0)
		addAndDelete("reused-address", "10.1.0.3", 1)
		m.filters.sweepTokens(true)
		addAndDelete("lost-state", "10.1.0.4", 1)
	})
}

// A registrar can restart again before it has recovered from lost state. The pods that it has not attached yet must keep
// their tokens, and their filters after a failed adoption.
func TestLostStateSurvivesRestart(t *testing.T) {
	runOnNode(t, func(n *servicesNode) {
		n.o.unsynced = true
		n.filters.change(func() {
			n.filters.pods["c1"], n.filters.tokens[netip.MustParseAddr("10.1.0.2")] = inbound.Filter{Token: 7}, 7
		})
		restart := func() {
			dir := n.m.cfg.NetnsDir
			n.use(restartManager(n.t, n.world, n.m))
			n.m.cfg.NetnsDir, n.o.unsynced = dir, true
			applyConfig(n.m)
			if err := n.m.Restore(n.t.Context()); err != nil {
				n.t.Fatal(err)
			}
		}
		n.restoreWithoutReboot()
		restart()
		n.sweep()
		if _, token := n.readTables(); token != 7 {
			n.t.Errorf("without the API server, the pod's token is %d", token)
		}

		n.o.unsynced = false
		n.o.set(newWorkload(withRule(onlyA)))
		n.change(func() { n.noListeners = true })
		n.sweep()
		if f, token := n.readTables(); !f.Rule.Restricts() || f.Token != 7 || token != 7 {
			n.t.Errorf("after a failed adoption: filter %+v, token %d", f, token)
		}

		n.change(func() { n.noListeners = false })
		n.sweep()
		n.expectRule(onlyA)
		if restart(); n.m.strays.stateLost {
			n.t.Error("the state still counts as lost after the recovery")
		}
	})
}
