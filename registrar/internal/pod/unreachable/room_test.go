package unreachable

import (
	"fmt"
	"maps"
	"testing"
	"testing/synctest"

	"github.com/portolan-mesh/portolan/registrar/internal/fairshare"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// A namespace gets all its refusals after other namespaces have filled the node's limit, and only those are reported.
func TestLimitIsShared(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const scanners, stalled = 20, 100
		f := startNode(t, 0, stalled)
		addPod := func(namespace string) {
			f.withLock(func() {
				f.others = append(f.others, model.Pod{Namespace: namespace, Netns: fmt.Sprint(len(f.others)), Services: model.PodServices{State: f.state}})
			})
		}
		for range scanners / 2 {
			addPod("ops")
			addPod("batch")
		}
		f.wantRefused(t, minFailures+1, maxPerNode+scanners*reservedPerCaller)
		addPod("shop")
		f.wantRefused(t, minFailures+1, maxPerNode+(scanners+1)*reservedPerCaller)
		refused, blamed := map[string]int{}, map[string]bool{}
		f.withLock(func() {
			for _, r := range f.last {
				refused[r.Caller.Namespace]++
			}
		})
		for _, e := range f.losses.ListExcesses() {
			blamed[e.Namespace] = true
		}
		if refused["shop"] != stalled || !maps.Equal(blamed, map[string]bool{"ops": true, "batch": true}) {
			t.Errorf("got the refusals %v and excesses of %v, want %d for shop and excesses of the others", refused, blamed, stalled)
		}
		f.wantRefused(t, int(fairshare.ReportPeriod/roundInterval), maxPerNode+(scanners+1)*reservedPerCaller)
		if got := f.losses.ListExcesses(); len(got) != 0 {
			t.Errorf("got %+v after the scans have stopped", got)
		}
	})
}
