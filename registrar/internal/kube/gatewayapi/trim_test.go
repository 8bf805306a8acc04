package gatewayapi

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/portolan-mesh/portolan/scripts/harness/apiservertest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// Only the routes with a parent in a mesh arrive with their rules, in a list and in later changes.
func TestTrimsRoutesOfGateways(t *testing.T) {
	t.Parallel()
	server := apiservertest.Start(t)
	server.InstallGatewayAPI(t, "httproutes")
	apply := func(name, parents string) {
		server.Apply(t, "{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: "+name+", annotations: {a: b}}, spec: {parentRefs: ["+parents+"]}}")
	}
	apply("listed", "{name: edge}")
	apply("both", `{name: edge}, {group: "", kind: Service, name: api}`)
	w, err := New(Config{REST: server.Admin(), PollInterval: time.Minute, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	var seen sync.Map
	var wg sync.WaitGroup
	ctx, cancel := context.WithCancel(t.Context())
	defer func() { cancel(); wg.Wait() }()
	wg.Go(func() {
		w.Run(ctx, true, func(e Event) {
			for _, u := range e.Objects {
				seen.Store(u.GetName(), u)
			}
		})
	})
	check := func(name string, wantRules bool) {
		var object any
		wait.Until(t, "route "+name, func() (ok bool) { object, ok = seen.Load(name); return ok })
		u := object.(*unstructured.Unstructured)
		_, hasRules, _ := unstructured.NestedSlice(u.Object, "spec", "rules") // the CRD has a default
		if hasRules != wantRules || len(u.GetAnnotations())+len(u.GetManagedFields()) > 0 {
			t.Errorf("route %s arrives as %v", name, u.Object)
		}
	}
	check("listed", false)
	check("both", true)
	apply("added", "{name: edge}")
	apply("hostname", "{group: endpoint.aether.io, kind: MeshService, name: api}")
	check("added", false)
	check("hostname", true)
}
