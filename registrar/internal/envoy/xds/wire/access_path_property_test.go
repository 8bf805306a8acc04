package wire_test

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
	"github.com/portolan-mesh/portolan/registrar/internal/record"
	"github.com/portolan-mesh/portolan/scripts/harness/spelling"
)

// judgedRequest is a request that was sent, with Envoy's status and the rule's decision.
type judgedRequest struct {
	description string
	status      int
	want        access.Decision
}

// For random rules and spellings, Envoy and access.Rule.Decide agree on the result and on the deciding entry.
func TestWirePathMatchesDecide(t *testing.T) {
	t.Parallel()
	m := newPathMesh(t)
	m.servePaths(8080)
	m.applySelection(record.Selection{Node: record.NodeSelection{All: true}})
	var clients []*literalClient
	for _, id := range []string{ownID(webPath), ownID(cliPath), peerID(webPath)} {
		clients = append(clients, m.listLiteralClients(id, 8080)...)
	}
	const requestsPerRule = 100
	rules := 400
	if testing.Short() {
		rules = 20
	}
	var sent []judgedRequest
	for seed := range uint64(rules) {
		random := rand.New(rand.NewPCG(seed, 0))
		text, paths := generatePathRule(random)
		m.setRule(text)
		rule := resourcetest.ParseRule(t, text)
		for range requestsPerRule {
			c, r := pickRandom(random, clients...), generateRequest(random, paths)
			want := rule.Decide(access.Call{
				Port: 8080, Caller: access.Caller{ID: c.caller}, TrustDomain: trustDomain, Method: r.method, Path: r.target, OverridesMethod: len(r.headers) > 0,
			})
			description := fmt.Sprintf("seed %d, rule %q, %s by %s: %s", seed, text, c.caller, c.name, r)
			r.headers = append(r.headers, "traceparent", fmt.Sprint(len(sent)))
			sent = append(sent, judgedRequest{description, c.send(r).status, want})
		}
	}
	clients[0].send(literalRequest{"GET", "/", []string{"traceparent", "last"}})
	m.compareDecisions(sent, m.awaitActions("last"))
}

// applySelection returns when Envoy records the selected calls.
func (m *mesh) applySelection(s record.Selection) {
	m.Helper()
	if err := errors.Join(m.xds.Runtime.Set(resource.RecordsRuntime(s)), m.xds.Runtime.AwaitApplied(m.Context())); err != nil {
		m.Fatal(err)
	}
}

// compareDecisions compares the requests with the actions that Envoy has logged for their indexes.
func (m accessMesh) compareDecisions(sent []judgedRequest, actions map[string]string) {
	m.Helper()
	counts := map[string]int{}
	for i, r := range sent {
		action, isAllowed := actions[fmt.Sprint(i)], r.want.Result == access.Allowed
		want := map[bool]string{true: "ALLOW", false: "DENY"}[isAllowed]
		counts[fmt.Sprint(want, ", ambiguous ", r.want.IsAmbiguous, ", by a path ", r.want.Request != nil && r.want.Request.Path != "")]++
		if r.want.Request != nil {
			want = cmp.Or(r.want.Request.Name(), want)
		}
		switch {
		case action == "" && (r.status == 0 || r.status == http.StatusBadRequest):
			counts["invalid"]++
		case action != want || isAllowed == (r.status == http.StatusForbidden):
			m.Errorf("%s: got %d by %q, want allowed %t by %q", r.description, r.status, action, isAllowed, want)
		}
	}
	if m.Log(counts); len(counts) < 7 || counts["invalid"] > len(sent)/5 {
		m.Error("the test is too weak")
	}
}

// awaitActions returns the names of the access filter's actions by the header traceparent, when Envoy has logged the last one.
func (m accessMesh) awaitActions(last string) map[string]string {
	actions := map[string]string{}
	m.envoy.Eventually("the last request is logged", func() bool {
		for _, message := range m.xds.AccessLogs() {
			for _, e := range message.GetHttpLogs().GetLogEntry() {
				actions[e.GetRequest().GetRequestHeaders()["traceparent"]] = strings.TrimPrefix(e.GetCommonProperties().GetCustomTags()["entry"], "-")
			}
		}
		return actions[last] != ""
	})
	return actions
}

// generatePathRule returns a rule for port 8080, and paths that its entries cover.
func generatePathRule(random *rand.Rand) (rule string, paths []string) {
	pickCallers := func() string {
		return pickRandom(random, "mesh", "none", "anyone", webPath, "ns/ops/sa/*", cliPath+" "+peerID("ns/shop/*"), webPath+" "+cliPath, peerID(webPath))
	}
	entries, names := []string{"8080=" + pickCallers()}, []string{" "}
	for range 1 + random.IntN(6) {
		path := ""
		for range random.IntN(4) {
			path += "/" + pickRandom(random, "admin", "admin.json", "Keys", "public", "v1~a:b@c", "*")
		}
		method := pickRandom(random, "", "", "GET", "HEAD", "POST")
		if paths = append(paths, strings.ReplaceAll(cmp.Or(path, "/"), "*", pickRandom(random, "x1", "a%40b+", "J%C3%BC"))); !slices.Contains(names, method+" "+path) {
			names = append(names, method+" "+path)
			entries = append(entries, "8080 "+method+" "+cmp.Or(path, "/")+"="+pickCallers())
		}
	}
	if len(entries) == 1 {
		return generatePathRule(random)
	}
	return strings.Join(entries, "; "), paths
}

func generateRequest(random *rand.Rand, paths []string) literalRequest {
	r := literalRequest{method: pickRandom(random, "GET", "GET", "HEAD", "POST", "POST", "Post", "PUT"), target: spelling.Generate(random, pickRandom(random, paths...))}
	if random.IntN(20) == 0 {
		r.headers = []string{pickRandom(random, access.MethodOverrideHeaders()...), pickRandom(random, "", "POST", "\xff")}
	}
	return r
}

// Envoy accepts and enforces the largest rule: the most entries, with the longest paths of the shapes that need the
// largest expressions, and as many callers as fit.
func TestWirePathLimits(t *testing.T) {
	t.Parallel()
	m := newAccessMesh(t)
	m.server = m.addPod("payments-1", "payments", "8080")
	m.servePaths(8080)
	m.setRule()
	rule, paths := "8080=mesh", []string{}
	for i := range access.MaxRequestEntries {
		path := fmt.Sprintf("/%d", i) + strings.Repeat([]string{"/k", "/*", "k"}[i%3], access.MaxPathLength)
		path = strings.TrimSuffix(path[:access.MaxPathLength], "/")
		rule += fmt.Sprintf("; 8080 GET %s=%s %s", path, cliPath, listCallers("ns/n%d/sa/*", 22))
		paths = append(paths, strings.ReplaceAll(path, "*", "x"))
	}
	if len(rule) < access.MaxLength*9/10 {
		t.Fatalf("the rule has only %d bytes", len(rule))
	}
	memory, spent := m.readHeap(), m.readMainThreadTime()
	m.setRule(rule)
	t.Logf("one filter took %v and %d MB", m.readMainThreadTime()-spent, (m.readHeap()-memory)>>20)
	if rejected := m.xds.NACKs(); len(rejected) > 0 {
		t.Fatalf("Envoy rejected the rule: %.300s", rejected[0])
	}
	newClient := func(path string) *literalClient {
		return m.newLiteralClient(way{caller: path, client: m.newTLSClient(ownID(path), m.portOf(m.server, resource.InboundPort), "8080", false)})
	}
	web, cli := newClient(webPath), newClient(cliPath)
	for _, r := range listRequests("GET", paths...) {
		web.checkRefusal(r)
		cli.checkArrival(r)
	}
	web.checkArrival(literalRequest{method: "GET", target: "/orders"})
	t.Logf("with the expressions' caches, the filter has %d MB", (m.readHeap()-memory)>>20)
}
