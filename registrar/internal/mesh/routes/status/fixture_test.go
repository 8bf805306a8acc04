package status

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/types"
	clientgo "k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/apiservertest"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const meshNamespace = "portolan-system"

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// journal collects text from several goroutines.
type journal struct {
	mu   sync.Mutex
	text strings.Builder
}

// Write implements io.Writer.
func (j *journal) Write(p []byte) (int, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.text.Write(p)
}

// String implements fmt.Stringer.
func (j *journal) String() string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.text.String()
}

func (j *journal) count(text string) int { return strings.Count(j.String(), text) }

func (j *journal) await(t *testing.T, text string, count int) {
	t.Helper()
	wait.Until(t, fmt.Sprintf("%d times %q", count, text), func() bool { return j.count(text) >= count })
}

// replica is a running Writer with the controller's ServiceAccount.
type replica struct {
	// requests has a line such as "GET /api/v1/services 200" for each response.
	log, requests journal
	// intercept sees each request before it is sent, and can fail it.
	intercept atomic.Pointer[func(*http.Request) error]
	stop      func()
}

type roundTripper func(*http.Request) (*http.Response, error)

// RoundTrip implements http.RoundTripper.
func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func startReplica(t *testing.T, server *apiservertest.Server, name string) *replica {
	t.Helper()
	r := &replica{}
	config := server.PodAccount(t, meshNamespace, "portolan-controller", name)
	config.Wrap(r.wrapTransport)
	w, err := New(Config{
		REST: config, Namespace: meshNamespace, Name: name, PollInterval: 50 * time.Millisecond, Log: slog.New(slog.NewTextHandler(&r.log, nil)),
		Shares: model.SharesEnforce,
	})
	must(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := w.Run(ctx); err != nil {
			t.Error(err)
		}
	})
	r.stop = func() { cancel(); wg.Wait() }
	t.Cleanup(func() {
		if r.stop(); t.Failed() {
			t.Logf("log of %s:\n%s", name, &r.log)
		}
	})
	return r
}

func (r *replica) wrapTransport(next http.RoundTripper) http.RoundTripper {
	return roundTripper(func(req *http.Request) (*http.Response, error) {
		if intercept := r.intercept.Load(); intercept != nil {
			if err := (*intercept)(req); err != nil {
				return nil, err
			}
		}
		resp, err := next.RoundTrip(req)
		if err == nil {
			fmt.Fprintln(&r.requests, req.Method, req.URL.Path, resp.StatusCode)
		}
		return resp, err
	})
}

func readShippedRBAC(t *testing.T) string {
	t.Helper()
	manifest, err := os.ReadFile(repo.Path("registrar/deploy/rbac/controller.yaml"))
	must(t, err)
	return string(manifest)
}

// namespace is a test's own namespace. Its methods name routes like "httproutes/canary".
type namespace struct {
	t      *testing.T
	server *apiservertest.Server
	admin  rest.Interface
	name   string
}

// createNamespace returns a labeled namespace with the Service api.
func createNamespace(t *testing.T, server *apiservertest.Server) *namespace {
	t.Helper()
	n := &namespace{t: t, server: server, admin: clientgo.NewForConfigOrDie(server.Admin()).CoreV1().RESTClient(), name: server.UniqueName("shop")}
	n.setMetadata(`labels: {aether.io/services: "true"}`)
	n.apply("Service", "api", "ports: [{name: http, port: 80}, {name: admin, port: 81}]")
	return n
}

func (n *namespace) setMetadata(fields string) {
	n.t.Helper()
	n.server.Apply(n.t, fmt.Sprintf("{apiVersion: v1, kind: Namespace, metadata: {name: %s, %s}}", n.name, fields))
}

func (n *namespace) formatObject(kind, name, spec string) string {
	version := gatewayv1.GroupVersion.String()
	if kind == "Service" {
		version = "v1"
	}
	return fmt.Sprintf("{apiVersion: %s, kind: %s, metadata: {namespace: %s, name: %s}, spec: {%s}}", version, kind, n.name, name, spec)
}

func (n *namespace) apply(kind, name, spec string) {
	n.t.Helper()
	n.server.Apply(n.t, n.formatObject(kind, name, spec))
}

func (n *namespace) remove(kind, name string) {
	n.t.Helper()
	n.server.Delete(n.t, n.formatObject(kind, name, ""))
}

func (n *namespace) formatPath(route string) string {
	return "/apis/gateway.networking.k8s.io/v1/namespaces/" + n.name + "/" + route
}

// getRoute also reads a GRPCRoute, whose parentRefs and status have the same fields.
func (n *namespace) getRoute(route string) (out gatewayv1.HTTPRoute) {
	n.t.Helper()
	body, err := n.admin.Get().AbsPath(n.formatPath(route)).DoRaw(n.t.Context())
	must(n.t, err)
	must(n.t, json.Unmarshal(body, &out))
	return out
}

// setEntries replaces status.parents, as another writer would.
func (n *namespace) setEntries(route string, entries ...gatewayv1.RouteParentStatus) error {
	patch, err := json.Marshal(map[string]any{"status": gatewayv1.RouteStatus{Parents: entries}})
	if err != nil {
		return err
	}
	return n.admin.Patch(types.MergePatchType).AbsPath(n.formatPath(route), "status").Body(patch).Do(n.t.Context()).Error()
}

// awaitStatus waits until the entries are as wanted, and the mesh's conditions belong to the current generation. An entry is
// described by its parent's name and, if it is the mesh's entry, its conditions: "api True/Accepted True/ResolvedRefs".
func (n *namespace) awaitStatus(route string, want ...string) (out gatewayv1.HTTPRoute) {
	n.t.Helper()
	wait.For(n.t, func() string {
		out = n.getRoute(route)
		var got []string
		for _, e := range out.Status.Parents {
			got = append(got, describeEntry(e, out.Generation))
		}
		if strings.Join(got, ",") != strings.Join(want, ",") {
			return fmt.Sprintf("%s has the entries %q, want %q", route, got, want)
		}
		return ""
	})
	return out
}

func describeEntry(e gatewayv1.RouteParentStatus, generation int64) string {
	text := string(e.ParentRef.Name)
	if e.ControllerName != ControllerName {
		return text
	}
	for _, c := range e.Conditions {
		if c.Type == backendsMissing { // most tests omit the rules
			continue
		}
		if text += fmt.Sprintf(" %s/%s", c.Status, c.Reason); c.ObservedGeneration != generation {
			text += " (old)"
		}
	}
	return text
}
