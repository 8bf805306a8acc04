package explain_test

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

type annotations = map[string]string

// newOpenPort returns the access of a pod without a rule.
func newOpenPort() *explain.PortAccess { return &explain.PortAccess{Entry: access.Rule{}.Find(1)} }

// resolveRule returns the rule of a pod of the service payments.
func resolveRule(t *testing.T, pod, namespace annotations) status.Access {
	t.Helper()
	w := setting.Workload{
		Pod: pod, Namespace: namespace, Names: []string{"payments"}, Ports: []uint16{80, 8080, 9090},
		Object: model.ObjectRef{Kind: "Pod", Namespace: "default", Name: "payments-1"}, Owner: "Deployment payments",
	}
	a, err := annotation.ResolveAccess(w.AccessSource)
	if err != nil || len(a.DryRunErrors) > 0 {
		t.Fatal(err, a.DryRunErrors)
	}
	return status.Access{Rule: a.Rule, DryRun: a.DryRun, Service: "payments", Source: w.SelectRuleSource()}
}

// forgetRules makes the rules of all pods unknown, and returns the pods that get the call.
func forgetRules(f *explain.Facts) []explain.Target {
	for i := range f.Pods {
		f.Pods[i].Access = nil
	}
	for i := 0; f.Kube != nil && i < len(f.Kube.Endpoints); i++ {
		f.Kube.Endpoints[i].Access = nil
	}
	return f.ListUnknownRules()
}

func setRules(f *explain.Facts, a status.Access) {
	for _, pod := range forgetRules(f) {
		f.SetRule(pod, a)
	}
}

// bypassMesh makes the caller send plaintext from an address.
func bypassMesh(f *explain.Facts, address string) {
	f.Caller.Services, f.Caller.ServicesOff = false, "it opted out"
	f.Caller.Addresses = []netip.Addr{netip.MustParseAddr("fd00::9"), netip.MustParseAddr(address)}
}

// The verdict names the entry that denies a call, where it is written, and the edit that admits the caller.
func TestDeniedCall(t *testing.T) {
	t.Parallel()
	g := newGolden(t)
	const (
		denies   = "fails [] the access rule of default/payments-1 denies ns/default/sa/checkout on port 9090 because of "
		works    = "works [] default/checkout-7d9f reaches port 9090 of default/payments"
		annotate = "admit it: kubectl annotate --overwrite namespace default "
	)
	many := "ns/a/sa/b"
	for i := range 12 {
		many += fmt.Sprint(" ns/shop/sa/a", i)
	}
	for _, tt := range []struct {
		pod, namespace annotations
		verdict, step  string
	}{
		{
			annotations{annotation.KeyAllow: "9090=ns/shop/sa/a"},
			nil,
			denies + `"9090=ns/shop/sa/a" in inbound.aether.io/allow on the pod: admit it: kubectl -n default patch deployment payments -p ` +
				`'{"spec":{"template":{"metadata":{"annotations":{"inbound.aether.io/allow":"9090=ns/default/sa/checkout ns/shop/sa/a"}}}}}'` + "\n",
			"access: 0 of 2 pods admit the caller\ndefault/payments-1 and default/payments-2: denied by \"9090=ns/shop/sa/a\" in",
		},
		{
			annotations{annotation.KeyAllow: "9090=mesh"},
			annotations{annotation.KeyAllowPrefix + "payments": "9090=none"},
			denies + `"9090=none" in allow.inbound.aether.io/payments on the namespace: ` + annotate + `allow.inbound.aether.io/payments=9090=ns/default/sa/checkout`, "",
		},
		{
			nil,
			annotations{annotation.KeyAllow: "*=ns/ops/sa/*"},
			denies + `"*=ns/ops/sa/*" in inbound.aether.io/allow on the namespace: ` + annotate + `'allow.inbound.aether.io/payments=9090=ns/default/sa/checkout ns/ops/sa/*'`, "",
		},
		{annotations{annotation.KeyAllow: "*=" + many}, nil, denies + `"*=ns/a/sa/b ns/shop`, `..." in inbound.aether.io/allow on the pod: admit it: kubectl`},
		{annotations{annotation.KeyStrict: "true"}, nil, works + withoutCalls, "admitted by inbound.aether.io/strict on the pod\n"},
		{
			annotations{annotation.KeyDryRun: "9090=ns/shop/sa/a"},
			nil,
			works + `; the dry run of default/payments-1 would deny ns/default/sa/checkout on port 9090 because of "9090=ns/shop/sa/a" in inbound.aether.io/dry-run on the pod`,
			"admitted by the default; in the dry run, denied by",
		},
	} {
		f := newWorkingFacts(t, "payments:9090")
		setRules(&f, resolveRule(t, tt.pod, tt.namespace))
		if got := summarize(g.explain(fmt.Sprintf("pod %.40q, namespace %.40q", tt.pod, tt.namespace), f)); !strings.HasPrefix(got, tt.verdict) || !strings.Contains(got, tt.step) {
			t.Errorf("want %q and %q, got\n%s", tt.verdict, tt.step, got)
		}
	}
	if got := summarize(explain.Explain(newWorkingFacts(t, "payments:9090"))); strings.Contains(got, "access") {
		t.Errorf("without a rule:\n%s", got)
	}
}

// A call is not said to work while a rule is unknown, and one pod that denies it makes it fail.
func TestUnknownRule(t *testing.T) {
	t.Parallel()
	g := newGolden(t)
	const unknown = "unknown [] cannot confirm that default/checkout-7d9f reaches port 9090 of default/payments: "
	f := newWorkingFacts(t, "payments:9090")
	want := func(verdict string) {
		t.Helper()
		if got := summarize(g.explain(fmt.Sprint("unknown rules: ", f.ListUnknownRules()), f)); !strings.HasPrefix(got, verdict) {
			t.Errorf("want %q, got\n%s", verdict, got)
		}
	}
	if got := forgetRules(&f); !slices.Equal(got, []explain.Target{{Pod: "default/payments-1", Node: "node1"}, {Pod: "default/payments-2", Node: "node2"}}) {
		t.Errorf("unknown rules: %v", got)
	}
	f.LearnRules("node1", nil)
	want(unknown + "only the registrar on node2 knows the access rule of default/payments-2")
	pod := status.Attachment{Namespace: "default", Pod: "payments-2", State: status.Attached, Access: status.Access{Problem: model.Problem{Cause: "Envoy rejects its rule"}}}
	f.LearnRules("node2", []status.Attachment{pod})
	want(unknown + "default/payments-2: Envoy rejects its rule")

	pod.Access = resolveRule(t, annotations{annotation.KeyAllow: "*=none"}, nil)
	leaving := status.Attachment{Namespace: "default", Pod: "payments-2", State: "leaving"}
	for _, attachments := range [][]status.Attachment{{pod, leaving}, {leaving, pod}} {
		forgetRules(&f)
		f.LearnRules("node2", attachments)
		want("fails [] calls are denied at 1 of 2 pods: the access rule of default/payments-2 denies")
	}

	there := f
	there.Node, there.Pods = "node2", f.Pods[1:2]
	f = newWorkingFacts(t, "payments:9090")
	f.Learn(there)
	want("fails [] calls are denied at 1 of 2 pods")

	f = newWorkingFacts(t, "payments:9090")
	f.Service.Peer = "mesh-b"
	want("works [] default/checkout-7d9f reaches port 9090 of default/payments; only the mesh mesh-b knows whether its access rules admit spiffe://aether.internal/ns/default/sa/checkout")
}

// The user may believe that an invalid rule is in force.
func TestInvalidRuleIsMentioned(t *testing.T) {
	t.Parallel()
	g := newGolden(t)
	f := newWorkingFacts(t, "payments:9090")
	f.LearnRules("node2", []status.Attachment{{
		Namespace: "default", Pod: "payments-2", Problems: []status.Problem{{Reason: model.ReasonInvalidAccess, Message: model.Problem{Cause: "a typo"}}},
	}})
	answer := g.explain("typo", f)
	const want = "default/payments-2: admitted by the default; a typo"
	if last := answer.Steps[len(answer.Steps)-1]; !answer.Works || !slices.Contains(last.Notes, want) {
		t.Errorf("got %+v, want a working call with the note %q", answer, want)
	}
	if want := "the call works, but the access annotations of default/payments-2 are invalid"; answer.Summary != want {
		t.Errorf("the answer opens with %q, want %q", answer.Summary, want)
	}
}

// A pod's own rule may name only the ports that the pod declares.
func TestAdviceNeedsContainerPort(t *testing.T) {
	t.Parallel()
	f := newServiceFacts(t, "web:80")
	rule := resolveRule(t, annotations{annotation.KeyAllow: "*=none"}, nil)
	rule.Source.Ports = nil
	setRules(&f, rule)
	if a := newGolden(t).explain("wildcard", f); !strings.HasSuffix(a.Advice, "whose pods must declare that containerPort") {
		t.Errorf("got the advice %q", a.Advice)
	}
}

// A plaintext call is judged by its source address and the pod's own port.
func TestPlaintextAccess(t *testing.T) {
	t.Parallel()
	const bypasses = "unknown [plaintext] the call from shop/client"
	allow := func(rule string, edit func(*explain.Facts)) func(*explain.Facts) {
		return func(f *explain.Facts) {
			edit(f)
			setRules(f, resolveRule(t, annotations{annotation.KeyAllow: rule, annotation.KeyStrict: "true"}, nil))
		}
	}
	noAddress := func(f *explain.Facts) { f.Caller.Addresses = nil }
	runKubeCases(t, func(f *explain.Facts) { bypassMesh(f, "10.1.0.9") }, map[string]kubeCase{
		"strict": {
			allow("80=anyone", keepFacts),
			`fails [] the access rule of shop/web-1 denies plaintext from shop/client on port 8080 because of inbound.aether.io/strict on the pod: ` +
				`call through the mesh, or admit its address: kubectl`, `"80=anyone; 8080=mesh 10.1.0.9/32"`,
		},
		"listed":               {allow("8080=10.1.0.0/24", keepFacts), bypasses, "unless the network masquerades the source address 10.1.0.9"},
		"no address":           {allow("8080=10.1.0.0/24", noAddress), bypasses, "the call's source address is unknown"},
		"no address, no range": {allow("8080=mesh", noAddress), "fails", "admit the caller's source address"},
		"hairpin":              {allow("8080=10.1.0.0/24", func(f *explain.Facts) { f.Kube.Endpoints[0].Pod = f.Caller.Pod }), bypasses, "source address is unknown"},
		"own address": {
			allow("*=none", func(f *explain.Facts) { callAddress(f); f.Kube.Endpoints[0].Pod = f.Caller.Pod }), bypasses, "",
		},
	})
}

// newRandomKeys returns random access keys for a pod, or for a Namespace.
func newRandomKeys(random *rand.Rand, onNamespace bool) annotations {
	keys := []string{annotation.KeyAllow, annotation.KeyDryRun}
	if onNamespace {
		keys = append(keys, annotation.KeyAllowPrefix+"payments", annotation.KeyDryRunPrefix+"payments")
	}
	lists := []string{"anyone", "none", "mesh", "ns/shop/sa/a", "ns/shop/sa/* 10.1.0.9", "mesh 10.1.0.0/24", "spiffe://other/* 10.2.0.0/16", "spiffe://" + domain + "/ns/ops/*"}
	out := annotations{annotation.KeyStrict: fmt.Sprint(random.IntN(4) == 0)}
	for _, key := range keys {
		var entries []string
		for _, port := range []string{"80", "8080", "9090", "*"} {
			if random.IntN(5) == 0 {
				entries = append(entries, port+"="+lists[random.IntN(len(lists))])
			}
		}
		if len(entries) > 0 {
			out[key] = strings.Join(entries, ";")
		}
	}
	return out
}

// randomCall is a call with the port and the caller that each pod sees.
type randomCall struct {
	explain.Facts
	port    uint16
	callers map[string]access.Caller
}

// newRandomCall returns a call by mesh name, Service or address, with mutual TLS, in plaintext, or mixed.
func newRandomCall(t *testing.T, random *rand.Rand) randomCall {
	t.Helper()
	id := "spiffe://" + domain + []string{"/ns/shop/sa/a", "/ns/shop/sa/ab", "/ns/ops/sa/a", "/ns/ops2/sa/a"}[random.IntN(4)]
	address := netip.MustParseAddr([]string{"10.1.0.9", "10.1.0.10", "10.2.0.1", "10.3.0.1"}[random.IntN(4)])
	c := randomCall{newWorkingFacts(t, "payments:9090"), 9090, map[string]access.Caller{"default/payments-1": {ID: id}, "default/payments-2": {ID: id}}}
	if way := random.IntN(3); way > 0 {
		c = randomCall{newServiceFacts(t, "web:80"), 8080, map[string]access.Caller{}}
		if way == 2 {
			callAddress(&c.Facts)
		}
		c.Caller.Services = random.IntN(3) > 0
		for i, e := range c.Kube.Endpoints {
			c.callers[e.Pod] = access.Caller{ID: id}
			if !c.Caller.Services || random.IntN(5) == 0 {
				leaveMesh(&c.Kube.Endpoints[i])
				c.Kube.Endpoints[i].Plaintext, c.callers[e.Pod] = c.Caller.Services, access.Caller{Address: address}
			}
		}
	}
	c.Caller.SPIFFE, c.Caller.Addresses = id, []netip.Addr{address}
	return c
}

// For random rules, callers and ways in, explain agrees with access.Rule.Allows on the call and on its dry run.
func TestExplainAgreesWithAllows(t *testing.T) {
	t.Parallel()
	random, results := rand.New(rand.NewPCG(3, 4)), map[string]int{}
	for round := range 3000 {
		c, namespace := newRandomCall(t, random), newRandomKeys(random, true)
		worksWithoutRules := explain.Explain(c.Facts).Works
		var denying, warning []access.Entry
		unknown := false
		for _, pod := range forgetRules(&c.Facts) {
			a, caller := resolveRule(t, newRandomKeys(random, false), namespace), c.callers[pod.Pod]
			switch {
			case random.IntN(10) == 0:
				unknown = true
				continue
			case !a.Rule.Allows(c.port, caller, domain):
				denying = append(denying, a.Rule.Find(c.port))
			case !a.DryRun.Allows(c.port, caller, domain):
				warning = append(warning, a.DryRun.Find(c.port))
			}
			c.SetRule(pod, a)
		}
		got, denied := explain.Explain(c.Facts), len(denying) > 0
		if got.Denied != denied || got.Works != (worksWithoutRules && !denied && !unknown) || got.Unknown != (!denied && !got.Works) || got.DryRunDenied != (!denied && len(warning) > 0) {
			t.Fatalf("round %d: denied by %v, dry run %v, unknown %t; got\n%s", round, denying, warning, unknown, summarize(got))
		}
		for _, e := range slices.Concat(denying, warning)[:min(1, len(denying)+len(warning))] {
			if !strings.Contains(got.Verdict, e.Origin.String()) || e.Origin.Key != annotation.KeyStrict && !strings.Contains(got.Verdict, e.String()) {
				t.Fatalf("round %d: the verdict lacks %s in %s: %s", round, e, e.Origin, got.Verdict)
			}
		}
		results[fmt.Sprint(got.Works, got.Denied, got.DryRunDenied)]++
	}
	if len(results) != 5 {
		t.Errorf("not every kind of result occurred: %v", results)
	}
}
