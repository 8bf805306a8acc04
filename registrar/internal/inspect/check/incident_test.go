package check

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/audit"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/portpair"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

// newCanaryNode returns a node with one pod of each workload, behind Services that map 80 to 8080. The rule of catalog has
// refused the canary web-v2, which has therefore returned 500, and votes fails 3% of its calls by itself.
func newCanaryNode(t *testing.T, workloads ...string) NodeFacts {
	t.Helper()
	f := NodeFacts{Now: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)}
	for _, name := range workloads {
		p := newLocalPod(name)
		p.Pairs = []portpair.Pair{{Service: name, Port: 80, Target: 8080}}
		f.Calls.Pods = append(f.Calls.Pods, p)
		f.Status.KubeServices = append(f.Status.KubeServices, status.KubeService{
			Service: "shop/" + name, Carried: true, Ports: []status.KubeServicePort{{Port: 80, Protocol: "http", MutualTLS: 1}},
		})
	}
	add := func(caller, service string, calls, failed, denied uint64) {
		r := traffic.Recent{Caller: "shop/" + caller, Service: "shop/" + service, Port: "80", Protocol: "http", Time: f.Now, Calls: calls, Denied: denied}
		r.Failures = map[outcome.Failure]uint64{outcome.ServerError: 0}
		setFailed(&r, failed)
		f.Calls.Recent = append(f.Calls.Recent, r)
	}
	add("client", "web", 90, 0, 0)
	add("client", "web-v2", 10, 10, 0)
	add("web", "catalog", 90, 0, 0)
	add("web", "votes", 100, 3, 0)
	add("web-v2", "catalog", 0, 0, 10)
	callers := []audit.Seen{
		{Caller: access.Caller{ID: "spiffe://td/ns/shop/sa/web"}, Passed: 9000, LastPassed: f.Now},
		{Caller: access.Caller{ID: "spiffe://td/ns/shop/sa/web-v2"}, Refused: 1000, LastRefused: f.Now},
	}
	catalog := audit.Service{
		Namespace: "shop", Name: "catalog", Rules: []audit.Rules{{Rule: parseRule(t, "8080=ns/shop/sa/web")}}, Ports: []audit.Port{{Number: 8080, Callers: callers}},
	}
	f.Callers = &CallerFacts{Report: audit.Merge(audit.Report{TrustDomain: "td", Services: []audit.Service{catalog}})}
	f.Callers.Sources = map[string]*setting.RuleSource{"shop/catalog": {
		Pod: model.ObjectRef{Kind: "Pod", Namespace: "shop", Name: "catalog-1"}, Owner: "Deployment catalog",
		Names: []string{"catalog"}, Ports: []uint16{8080}, PodKeys: map[string]string{annotation.KeyAllow: "8080=ns/shop/sa/web"},
	}}
	return f
}

// checkTwoNodes returns the results of a cluster of two equal nodes, without the checks that need the API.
func checkTwoNodes(t *testing.T, f NodeFacts) []Result {
	t.Helper()
	return checkNodesTogether(t, f, f)
}

// checkNodesTogether is like checkTwoNodes, for any nodes.
func checkNodesTogether(t *testing.T, nodes ...NodeFacts) []Result {
	t.Helper()
	var cluster ClusterFacts
	for i, f := range nodes {
		report := NodeReport{Node: kubectl.Node{Name: fmt.Sprint("node", i+1)}}
		raw, err := json.Marshal(f.Check())
		if err := errors.Join(err, json.Unmarshal(raw, &report.Results)); err != nil {
			t.Fatal(err)
		}
		cluster.Nodes = append(cluster.Nodes, report)
	}
	return addRows(cluster.mergeResults(), len(nodes))
}

func findResult(t *testing.T, results []Result, name string) Result {
	t.Helper()
	i := slices.IndexFunc(results, func(r Result) bool { return r.Name == name })
	if i < 0 {
		t.Fatalf("no check %q in %+v", name, results)
	}
	return results[i]
}

// The cause has one row for all nodes, before any other warning, and names the canary's errors, which keep their own row.
func TestCanaryIncident(t *testing.T) {
	t.Parallel()
	f := newCanaryNode(t, "client", "web", "web-v2", "catalog", "votes")
	delayed := LimitedPod{Pod: newLocalPod("catalog").Pod, Owner: "Deployment catalog"}
	delayed.Access.Faults, _ = annotation.ParseFaults(map[string]string{annotation.KeyFault: "8080 from=mesh delay=1s percent=100 until=2026-01-01T00:10:00Z"}, nil)
	f.Limits.Pods = []LimitedPod{delayed}
	f.Status.Services = []status.Service{{Service: "shop/jobs", SharedIdentity: []model.Problem{{Cause: "it shares its ServiceAccount"}}}}
	var out strings.Builder
	if err := NewReport(checkTwoNodes(t, f)).Print(&out, false); err != nil {
		t.Fatal(err)
	}
	const want = `warning: shop/catalog port 80→8080 has an access rule that refuses ns/shop/sa/web-v2 (20 of 200 calls refused), and 3 more findings

callers   warning: shop/catalog port 80→8080 has an access rule that refuses ns/shop/sa/web-v2 (20 of 200 calls refused)
            detail: this is probably why 20 of 20 calls to shop/web-v2 port 80 failed; the rule is "8080=ns/shop/sa/web" in inbound.aether.io/allow on the pod
            fix: unless that is intended, admit it: kubectl -n shop patch deployment catalog -p '{"spec":{"template":{"metadata":{"annotations":{"inbound.aether.io/allow":"8080=ns/shop/sa/web ns/shop/sa/web-v2"}}}}}'
faults    warning: shop/catalog port 80→8080 has an injected fault
            detail: 8080 from=mesh delay=1s percent=100 until=2026-01-01T00:10:00Z
            fix: to end it now, run 'kubectl portolan fault -n shop deploy/catalog --clear'
calls     warning: shop/web-v2 port 80: the application returned an error (20 of 20 calls failed, from shop/client)
            detail: this is probably because of the finding about shop/catalog port 80
            fix: fix that first, and read the logs of the called pods if the errors continue
services  warning: shop/jobs: it shares its ServiceAccount

`
	got, counts, _ := strings.Cut(strings.ReplaceAll(out.String(), "`", "'"), "ServiceAccount\n\n")
	if diff := cmp.Diff(want, got+"ServiceAccount\n\n"); diff != "" || !strings.Contains(counts, ", 1 note ") {
		t.Errorf("-want +got:\n%s%s", diff, counts)
	}
}

// The findings end with the canary, although the nodes still remember its calls.
func TestCanaryIsDeleted(t *testing.T) {
	t.Parallel()
	if results := checkTwoNodes(t, newCanaryNode(t, "client", "web", "catalog", "votes")); Summarize(results) != Healthy {
		t.Errorf("got:\n%s", printUnfolded(t, results...))
	}
}

// Each node's JSON has the findings about its own calls, and the report prints them once.
func TestRowOfSeveralNodes(t *testing.T) {
	t.Parallel()
	results := checkTwoNodes(t, newFailingCalls(outcome.PodNotReached))
	for _, name := range []string{"node1 calls", "node2 calls"} {
		r := results[slices.IndexFunc(results, func(r Result) bool { return r.Name == name })]
		wantLines(t, r, []string{"shop/web port 80: no connection to the pod (40 of 40 calls failed"}, nil)
	}
	if lines := NewReport(results).Attention; len(lines) != 1 || lines[0].Name != callsID {
		t.Errorf("got the lines %+v", lines)
	}
}
