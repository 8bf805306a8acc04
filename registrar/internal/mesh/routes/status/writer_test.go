package status

import (
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	clientgo "k8s.io/client-go/kubernetes"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/portolan-mesh/portolan/scripts/harness/apiservertest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const (
	canary   = "httproutes/canary"
	apiRef   = `{group: "", kind: Service, name: api}`
	toAPI    = "parentRefs: [" + apiRef + "]"
	accepted = "api True/Accepted True/ResolvedRefs"
)

func buildEntry(controller gatewayv1.GatewayController, parent string) gatewayv1.RouteParentStatus {
	return gatewayv1.RouteParentStatus{
		ParentRef: gatewayv1.ParentReference{Name: gatewayv1.ObjectName(parent)}, ControllerName: controller,
		Conditions: []metav1.Condition{{Type: "Accepted", Status: metav1.ConditionTrue, Reason: "Accepted", LastTransitionTime: longAgo()}},
	}
}

func longAgo() metav1.Time { return metav1.NewTime(time.Unix(1e9, 0)) }

// With the shipped permissions, the status follows every input. A Writer watches all namespaces, so the cases share one.
func TestStatus(t *testing.T) {
	t.Parallel()
	server := apiservertest.Start(t)
	server.InstallGatewayAPI(t)
	server.PodAccount(t, meshNamespace, "portolan-controller", "a") // creates the namespace
	server.Apply(t, readShippedRBAC(t))
	startReplica(t, server, "a")
	for name, check := range map[string]func(*namespace){
		"backends": checkBackends, "grants": checkGrants, "namespace": checkNamespace, "parents": checkParents,
		"other routes": checkOtherRoutes, "transition time": checkTransitionTime, "limit": checkLimit, "share": checkShare,
		"missing backends": checkMissingBackends,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			check(createNamespace(t, server))
		})
	}
}

// The message for a missing backend has the field, the value and the fix.
func checkBackends(n *namespace) {
	n.apply("HTTPRoute", "canary", toAPI+", rules: [{backendRefs: [{name: ghost, port: 80}]}]")
	got := n.awaitStatus(canary, "api True/Accepted False/BackendNotFound").Status.Parents[0].Conditions[1].Message
	if want := "spec.rules[0].backendRefs[0].name: Service " + n.name + "/ghost does not exist; create it, or correct the name"; got != want {
		n.t.Errorf("the message is %q, want %q", got, want)
	}
	n.apply("Service", "ghost", "ports: [{port: 80}]")
	n.awaitStatus(canary, accepted)
	n.remove("Service", "api")
	n.awaitStatus(canary, "api False/NoMatchingParent True/ResolvedRefs")
}

// A rule without backends gets the mesh's own condition until it is fixed. Without the label, that is the only condition.
func checkMissingBackends(n *namespace) {
	await := func(entry, message string) {
		n.t.Helper()
		wait.For(n.t, func() string {
			r := n.awaitStatus(canary, entry)
			got := meta.FindStatusCondition(r.Status.Parents[0].Conditions, backendsMissing)
			if (got == nil) != (message == "") || got != nil && (!strings.Contains(got.Message, message) || got.ObservedGeneration != r.Generation) {
				return fmt.Sprintf("the condition is %+v, want %q", got, message)
			}
			return ""
		})
	}
	const broken, fixed = toAPI + ", rules: [{timeouts: {request: 1s}}]", toAPI + ", rules: [{backendRefs: [{name: api, port: 80}]}]"
	n.apply("HTTPRoute", "canary", broken)
	await(accepted, "get 500; add backendRefs, such as [{name: api, port: PORT}]")
	n.apply("HTTPRoute", "canary", fixed)
	await(accepted, "")
	n.apply("HTTPRoute", "canary", broken)
	await(accepted, "add backendRefs")
	n.setMetadata("")
	await("api", "has the label aether.io/services; add backendRefs")
	n.apply("HTTPRoute", "canary", fixed)
	n.awaitStatus(canary)
}

func checkGrants(n *namespace) {
	other := createNamespace(n.t, n.server)
	n.apply("HTTPRoute", "canary", toAPI+", rules: [{backendRefs: [{name: api, port: 80, namespace: "+other.name+"}]}]")
	n.awaitStatus(canary, "api True/Accepted False/RefNotPermitted")
	other.apply("ReferenceGrant", "all", `to: [{group: "", kind: Service}], from: [{group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: `+n.name+"}]")
	n.awaitStatus(canary, accepted)
	other.remove("ReferenceGrant", "all")
	n.awaitStatus(canary, "api True/Accepted False/RefNotPermitted")
}

// Without the label, Services get no entry, even if they do not exist. Mesh hostnames need no label.
func checkNamespace(n *namespace) {
	const ghost, hostname = "ghost False/NoMatchingParent True/ResolvedRefs", "host True/Accepted True/ResolvedRefs"
	n.apply("HTTPRoute", "canary", `parentRefs: [{group: endpoint.aether.io, kind: MeshService, name: host}, `+apiRef+`, {group: "", kind: Service, name: ghost}],
		rules: [{filters: [{type: RequestRedirect, requestRedirect: {scheme: https}}]}]`)
	n.awaitStatus(canary, hostname, accepted, ghost)
	n.setMetadata("")
	n.awaitStatus(canary, hostname)
	n.apply("Service", "api", "ports: [{name: admin, port: 81}]")
	n.setMetadata(`labels: {aether.io/services: "true"}`)
	n.awaitStatus(canary, hostname, "api False/NoMatchingParent True/ResolvedRefs", ghost)
	n.setMetadata(`labels: {aether.io/services: "true"}, annotations: {config.aether.io/http-ports: "api:81"}`)
	n.awaitStatus(canary, hostname, accepted, ghost)
}

// Each entry has its parentRef as written, and is removed with it. A Gateway's entry stays.
func checkParents(n *namespace) {
	const port80, port7 = `{group: core, kind: Service, name: api, port: 80}`, `{group: core, kind: Service, name: api, port: 7, sectionName: x}`
	n.apply("HTTPRoute", "canary", "parentRefs: [{name: edge}]")
	must(n.t, n.setEntries(canary, buildEntry("example.com/gateway", "edge")))
	gateway := n.getRoute(canary).Status.Parents[0]
	for _, step := range []struct{ ref, want string }{{port80, accepted}, {port7, "api False/NoMatchingParent True/ResolvedRefs"}} {
		n.apply("HTTPRoute", "canary", "parentRefs: [{name: edge}, "+step.ref+"]")
		if r := n.awaitStatus(canary, "edge", step.want); !reflect.DeepEqual(r.Status.Parents[1].ParentRef, r.Spec.ParentRefs[1]) {
			n.t.Errorf("the entry has the parentRef %+v, want %+v", r.Status.Parents[1].ParentRef, r.Spec.ParentRefs[1])
		}
	}
	n.apply("HTTPRoute", "canary", "parentRefs: [{name: edge}]")
	if got := n.awaitStatus(canary, "edge").Status.Parents[0]; !reflect.DeepEqual(got, gateway) {
		n.t.Errorf("the Gateway's entry was %+v, and is %+v", gateway, got)
	}
}

// A route's status changes with the parent's other routes. The last entry can be removed.
func checkOtherRoutes(n *namespace) {
	n.apply("HTTPRoute", "canary", toAPI)
	n.apply("GRPCRoute", "canary", toAPI)
	n.awaitStatus("grpcroutes/canary", accepted)
	n.awaitStatus(canary, "api False/Conflicted True/ResolvedRefs")
	n.apply("GRPCRoute", "canary", "parentRefs: []")
	n.awaitStatus("grpcroutes/canary")
	n.awaitStatus(canary, accepted)
}

// A route beyond the namespace's share is accepted once an older route of another parent makes room.
func checkShare(n *namespace) {
	long := "{path: {type: RegularExpression, value: /" + strings.Repeat("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ", 15) + "}},"
	rules := ", rules: [{matches: [" + strings.Repeat(long, 48) + "]}, {matches: [" + strings.Repeat(long, 48) + "]}]"
	n.apply("Service", "other", "ports: [{name: http, port: 80}]")
	n.apply("HTTPRoute", "before", `parentRefs: [{group: "", kind: Service, name: other}]`+rules)
	n.apply("HTTPRoute", "canary", toAPI+rules)
	n.awaitStatus(canary, "api False/UnsupportedValue True/ResolvedRefs")
	n.remove("HTTPRoute", "before")
	n.awaitStatus(canary, accepted)
}

// Only a condition whose status changes gets a new time. A condition that someone else has added stays.
func checkTransitionTime(n *namespace) {
	n.apply("HTTPRoute", "canary", toAPI)
	e := n.awaitStatus(canary, accepted).Status.Parents[0]
	e.Conditions = append(e.Conditions, metav1.Condition{Type: "example.com/Audited", Status: metav1.ConditionTrue, Reason: "Audited"})
	for i := range e.Conditions {
		e.Conditions[i].LastTransitionTime = longAgo()
	}
	must(n.t, n.setEntries(canary, e))
	n.apply("HTTPRoute", "canary", toAPI+", rules: [{backendRefs: [{name: ghost, port: 80}]}]")
	got := n.awaitStatus(canary, "api True/Accepted False/BackendNotFound True/Audited (old)").Status.Parents[0].Conditions
	if old := new(longAgo()); !got[0].LastTransitionTime.Equal(old) || got[1].LastTransitionTime.Equal(old) {
		n.t.Errorf("only ResolvedRefs must have a new time: %+v", got)
	}
}

// Entries that exceed the CRD's limit are left out until there is room.
func checkLimit(n *namespace) {
	var entries []gatewayv1.RouteParentStatus
	var names []string
	for i := range maxEntries - 1 {
		names = append(names, fmt.Sprint("edge", i))
		entries = append(entries, buildEntry("example.com/gateway", names[i]))
	}
	n.apply("HTTPRoute", "canary", "parentRefs: []")
	must(n.t, n.setEntries(canary, entries...))
	n.apply("HTTPRoute", "canary", "parentRefs: ["+apiRef+", {group: endpoint.aether.io, kind: MeshService, name: host}]")
	full := n.awaitStatus(canary, append(names, accepted)...)
	must(n.t, n.setEntries(canary, full.Status.Parents[1:]...))
	n.awaitStatus(canary, append(names[1:], accepted, "host True/Accepted True/ResolvedRefs")...)
}

// A Writer is idle until it has CRDs, permissions and a route, survives failures, hands over to another replica, and is idle
// again after the CRDs are removed. The steps depend on each other.
func TestLifecycle(t *testing.T) {
	t.Parallel()
	server := apiservertest.Start(t)
	n := createNamespace(t, server)
	a := startReplica(t, server, "a")
	checkIdle(n, a)
	checkConflictAndFailure(n, a)
	b := startReplica(t, server, "b")
	checkHandover(n, a, b, "/api/v1/services")
	checkHandover(n, b, startReplica(t, server, "c"), "/api/v1/namespaces")

	server.Delete(t, apiservertest.ReadGatewayCRDs(t, "httproutes"))
	leases := clientgo.NewForConfigOrDie(server.Admin()).CoordinationV1().Leases(meshNamespace)
	wait.Until(t, "the Lease is released", func() bool {
		got, err := leases.Get(t.Context(), lease, metav1.GetOptions{})
		must(t, err)
		return *got.Spec.HolderIdentity == ""
	})
}

func checkIdle(n *namespace, a *replica) {
	t := n.t
	const discovery, routes = "GET /apis/gateway.networking.k8s.io 404\n", "/v1/httproutes "
	a.requests.await(t, discovery, 3)
	if others := strings.ReplaceAll(a.requests.String(), discovery, ""); others+a.log.String() != "" {
		t.Errorf("without CRDs, the log is %q, and the other requests are %q", &a.log, others)
	}
	n.server.InstallGatewayAPI(t, "httproutes", "referencegrants")
	n.apply("HTTPRoute", "edge", "parentRefs: [{name: edge}]")
	a.requests.await(t, routes+"403", 3)
	if a.log.count("apply the ClusterRole portolan-controller") != 1 {
		t.Errorf("without permissions, the log is %q", &a.log)
	}
	n.server.Apply(t, readShippedRBAC(t))
	a.requests.await(t, routes+"200", 2)
	a.requests.await(t, "/v1/grpcroutes 404", 5)
	if a.requests.count("/leases")+a.requests.count("/api/v1/") > 0 {
		t.Errorf("with only a Gateway's route, the requests are:\n%s", &a.requests)
	}
}

// The first write fails, and a Gateway's controller writes just before the second.
func checkConflictAndFailure(n *namespace, a *replica) {
	var writes atomic.Int32
	a.intercept.Store(new(func(r *http.Request) error {
		if r.Method != http.MethodPatch {
			return nil
		}
		switch writes.Add(1) {
		case 1:
			return errors.New("injected failure")
		case 2:
			return n.setEntries(canary, buildEntry("example.com/gateway", "edge"))
		}
		return nil
	}))
	n.apply("HTTPRoute", "canary", "parentRefs: [{name: edge}, "+apiRef+"]")
	n.awaitStatus(canary, "edge", accepted)
	a.log.await(n.t, "writing the status of routes works again", 1)
	if a.log.count("injected failure") != 1 || a.requests.count("canary/status 409") == 0 || a.requests.count("canary/status 200") != 1 {
		n.t.Errorf("want one logged failure, a conflict and one write:\n%s\n%s", &a.log, &a.requests)
	}
}

// A standby replica only reads. When it takes over, it waits for the list that is late, removes the entries that have become
// stale, and does not write a status that is correct.
func checkHandover(n *namespace, leader, standby *replica, latePath string) {
	t := n.t
	var attempts atomic.Int32
	standby.intercept.Store(new(func(r *http.Request) error {
		if r.URL.Path == latePath && attempts.Add(1) <= 4 {
			return errors.New("injected failure")
		}
		return nil
	}))
	n.apply("HTTPRoute", "stale", toAPI)
	n.awaitStatus("httproutes/stale", accepted)
	standby.log.await(t, "this=false", 1)
	if standby.requests.count("/api/v1/")+standby.requests.count("PATCH") > 0 {
		t.Errorf("the standby replica has sent:\n%s", &standby.requests)
	}
	leader.stop()
	n.apply("HTTPRoute", "stale", "parentRefs: []")
	n.awaitStatus("httproutes/stale")
	n.apply("HTTPRoute", "stale", toAPI)
	n.awaitStatus("httproutes/stale", accepted)
	if standby.requests.count("canary/status") > 0 {
		t.Errorf("a correct status was written again:\n%s", &standby.requests)
	}
}
