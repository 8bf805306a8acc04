package recheck

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/mesh/registry"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// A new value in a pod's record chooses the pod's clusters for a limited time. In the first list, only a recent value does.
func TestRelabels(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var r Relabels
		var clusters []model.PooledCluster
		for _, p := range []model.PodRef{{Namespace: "shop", Name: "a", UID: "1"}, {Namespace: "shop", Name: "b"}, {Namespace: "ops", Name: "a"}} {
			clusters = append(clusters, model.PooledCluster{Name: p.Namespace + "/" + p.Name, Pods: []model.PodRef{p}})
		}
		publish := func(pod string, at time.Time) {
			r.OnRegistry(registry.Event{Kind: registry.Upsert, UID: pod, Endpoint: model.Endpoint{
				Service: model.ServiceKey{Namespace: "shop"}, PodName: pod, Metadata: map[string]string{model.RelabeledKey: fmt.Sprint(at.Unix())},
			}})
		}
		expect := func(want string) {
			t.Helper()
			if got := fmt.Sprint(chooseByLabels(r.listRecent(), clusters)); got != want {
				t.Fatalf("got %s, want %s", got, want)
			}
			time.Sleep(model.PolicyChangeTimeout) // fake time
		}
		old := time.Now().Add(-time.Hour)
		publish("a", old)
		publish("b", time.Now())
		r.OnRegistry(registry.Event{Kind: registry.Complete})
		expect("map[shop/b:true]")
		publish("a", old) // another field has changed
		expect("map[]")
		publish("a", old.Add(time.Second)) // its node's clock is behind
		expect("map[shop/a:true]")
		r.OnRegistry(registry.Event{Kind: registry.Delete, UID: "a"})
		if len(r.values) != 1 {
			t.Errorf("a deleted record is still stored: %v", r.values)
		}
	})
}
