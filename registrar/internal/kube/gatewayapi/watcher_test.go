package gatewayapi

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"k8s.io/client-go/rest"

	"github.com/portolan-mesh/portolan/scripts/harness/apiservertest"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// watched is a running Watcher, and what it has delivered and logged.
type watched struct {
	*Watcher
	t    *testing.T
	stop func()

	mu sync.Mutex
	// objects holds texts such as "httproutes/a", and removals counts the objects that it has lost.
	objects  map[string]bool
	removals int
	lists    map[Resource]int
	log      strings.Builder
}

func startWatcher(t *testing.T, config *rest.Config, known bool) *watched {
	t.Helper()
	return startPolling(t, config, known, 100*time.Millisecond)
}

func startPolling(t *testing.T, config *rest.Config, known bool, interval time.Duration) *watched {
	t.Helper()
	w := &watched{t: t, objects: map[string]bool{}, lists: map[Resource]int{}}
	var err error
	w.Watcher, err = New(Config{REST: config, PollInterval: interval, ClusterRole: "portolan-registrar", Log: slog.New(slog.NewTextHandler(w, nil))})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { w.Run(ctx, known, w.applyEvent) })
	w.stop = func() { cancel(); wg.Wait() }
	t.Cleanup(w.stop)
	return w
}

// Write implements io.Writer.
func (w *watched) Write(line []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.log.Write(line)
}

func (w *watched) applyEvent(e Event) {
	w.mu.Lock()
	defer w.mu.Unlock()
	before, prefix := len(w.objects), string(e.Resource)+"/"
	if e.Complete {
		w.lists[e.Resource]++
		maps.DeleteFunc(w.objects, func(key string, _ bool) bool { return strings.HasPrefix(key, prefix) })
	}
	for _, u := range e.Objects {
		if w.objects[prefix+u.GetName()] = true; e.Deleted {
			delete(w.objects, prefix+u.GetName())
		}
	}
	w.removals += max(0, before-len(w.objects))
}

// check calls fn while no event is applied.
func (w *watched) check(fn func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	fn()
}

// awaitObjects waits until the Watcher is healthy, has listed every resource, and has delivered exactly these sorted objects.
func (w *watched) awaitObjects(want ...string) {
	w.t.Helper()
	wait.For(w.t, func() (problem string) {
		err := w.Health()
		w.check(func() {
			if got := slices.Sorted(maps.Keys(w.objects)); err != nil || len(w.lists) < len(ListResources()) || !slices.Equal(got, want) {
				problem = fmt.Sprintf("the objects are %q, want %q; lists: %v; health: %v", got, want, w.lists, err)
			}
		})
		return problem
	})
}

// awaitPolls waits until a missing CRD has been looked for several more times.
func (w *watched) awaitPolls(r Resource) {
	w.t.Helper()
	var before, now int
	w.check(func() { before = w.lists[r] })
	wait.Until(w.t, "polls for "+string(r), func() bool {
		w.check(func() { now = w.lists[r] })
		return now >= before+3
	})
}

func (w *watched) awaitFailure(text string) {
	w.t.Helper()
	wait.For(w.t, func() (problem string) {
		err := w.Health()
		w.check(func() {
			if err == nil || !strings.Contains(err.Error(), text) || !strings.Contains(w.log.String(), "watch of routes failed") {
				problem = fmt.Sprintf("the health is %v, want %q; log: %s", err, text, &w.log)
			}
		})
		return problem
	})
}

func formatRoute(kind, name string) string {
	return "{apiVersion: gateway.networking.k8s.io/v1, kind: " + kind + ", metadata: {name: " + name + "}, spec: {}}"
}

// With the registrar's permissions, a Watcher follows CRDs that are installed, upgraded and removed, and an outage deletes
// nothing. The steps depend on each other.
func TestWatcher(t *testing.T) {
	t.Parallel()
	server := apiservertest.Start(t)
	account := server.PodAccount(t, "portolan-system", "portolan-registrar", "node1")
	w := startWatcher(t, account, false)
	checkWithoutCRDs(w)
	checkInstallation(w, server)
	checkOutage(w, server, account)

	server.Delete(t, formatRoute("HTTPRoute", "a"))
	w.awaitObjects("grpcroutes/c", "httproutes/b", "referencegrants/old")
	server.Delete(t, apiservertest.ReadGatewayCRDs(t))
	w.awaitObjects()
	for _, r := range ListResources() {
		w.awaitPolls(r)
	}
	startWatcher(t, account, true).awaitObjects() // the stored objects are deleted
	server.InstallGatewayAPI(t, "grpcroutes")
	server.Apply(t, formatRoute("GRPCRoute", "d"))
	w.awaitObjects("grpcroutes/d")
}

// Without CRDs, the lists are empty and nothing is logged, even without permissions.
func checkWithoutCRDs(w *watched) {
	w.awaitPolls(HTTPRoutes)
	w.awaitObjects()
	w.check(func() {
		if w.log.Len() > 0 {
			w.t.Errorf("without CRDs, the log is %s", &w.log)
		}
	})
}

// The cluster first gets an older Gateway API, which has no GRPCRoute and only v1beta1 of ReferenceGrant.
func checkInstallation(w *watched, server *apiservertest.Server) {
	t := w.t
	server.InstallGatewayAPI(t, "httproutes")
	grants := apiservertest.ReadGatewayCRDs(t, "referencegrants")
	old := strings.Replace(grants, "    name: v1\n", "    name: v1alpha2\n", 1)
	if old == grants {
		t.Fatal("the CRD of ReferenceGrant has no version v1 to rename")
	}
	server.Apply(t, old)
	server.Apply(t, formatRoute("HTTPRoute", "a"))
	server.Apply(t, `{apiVersion: gateway.networking.k8s.io/v1beta1, kind: ReferenceGrant, metadata: {name: old},
  spec: {from: [{group: "", kind: A, namespace: a}], to: [{group: "", kind: Service}]}}`)
	w.awaitFailure("apply the ClusterRole portolan-registrar")

	rbac, err := os.ReadFile(repo.Path("registrar/deploy/rbac/registrar.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	server.Apply(t, string(rbac))
	w.awaitPolls(GRPCRoutes)
	w.awaitObjects("httproutes/a", "referencegrants/old")
	server.InstallGatewayAPI(t, "grpcroutes", "referencegrants")
	server.Apply(t, formatRoute("GRPCRoute", "c"))
	w.awaitObjects("grpcroutes/c", "httproutes/a", "referencegrants/old")
}

// Neither a running Watcher nor one that starts with a stored copy mistakes a stopped or starting API server for missing CRDs.
func checkOutage(running *watched, server *apiservertest.Server, account *rest.Config) {
	t := running.t
	server.Stop(t)
	started := startWatcher(t, account, true)
	defer started.stop()
	running.awaitFailure("connection refused")
	started.awaitFailure("connection refused")
	server.Restart(t)
	server.Apply(t, formatRoute("HTTPRoute", "b"))
	for _, w := range []*watched{running, started} {
		w.awaitObjects("grpcroutes/c", "httproutes/a", "httproutes/b", "referencegrants/old")
		w.check(func() {
			if w.removals > 0 || w == started && w.lists[HTTPRoutes] != 1 {
				t.Errorf("%d objects were removed; lists: %v", w.removals, w.lists)
			}
		})
	}
}
