package explain_test

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/portpair"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// newServiceFacts returns the facts of a working call to port 80 of a Kubernetes Service with three pods.
func newServiceFacts(t *testing.T, asked string) explain.Facts {
	t.Helper()
	f := newWorkingFacts(t, asked)
	f.Service, f.Pods, f.Caller.Pod, f.Caller.Services = nil, nil, "shop/client", true
	f.Kube = &explain.Kube{Service: &explain.KubeService{
		Name: "shop/web", Found: true, ClusterIPs: []netip.Addr{netip.MustParseAddr("10.96.0.5")}, Ports: []uint16{80, 9090}, Protocol: "http",
	}}
	for _, n := range []string{"1", "2", "3"} {
		f.Kube.Endpoints = append(f.Kube.Endpoints, explain.KubeEndpoint{
			Pod: "shop/web-" + n, Node: "node" + n, Target: netip.MustParseAddrPort("10.1.0." + n + ":8080"), SPIFFE: "spiffe://td/ns/shop/sa/web", Listening: new(true),
			Access: newOpenPort(),
		})
	}
	return f
}

// callAddress turns the facts into those of a call to the second pod's address.
func callAddress(f *explain.Facts) {
	f.Kube = &explain.Kube{Direct: true, Endpoints: f.Kube.Endpoints[1:2]}
	f.Call, _ = explain.ParseCall("10.1.0.2:8080", domain)
}

func leaveMesh(e *explain.KubeEndpoint) {
	e.Plaintext, e.Cause, e.Listening = true, "it opted out", nil
}

// summarize returns an answer's result, transport, verdict and steps as text.
func summarize(a explain.Answer) string {
	result := map[[2]bool]string{{true, false}: "works", {false, true}: "unknown", {false, false}: "fails"}[[2]bool{a.Works, a.Unknown}]
	text := fmt.Sprintf("%s [%s] %s\n", result, a.Transport, a.Verdict)
	for _, s := range a.Steps {
		text += s.Name + ": " + strings.Join(append([]string{s.Text}, s.Notes...), "\n") + "\n"
	}
	return text
}

type kubeCase struct {
	edit func(*explain.Facts)
	// verdict is the start of the summary, and step is a part of it.
	verdict, step string
}

func runKubeCases(t *testing.T, base func(*explain.Facts), cases map[string]kubeCase) {
	t.Helper()
	g := newGolden(t)
	for _, name := range slices.Sorted(maps.Keys(cases)) {
		tt, f := cases[name], newServiceFacts(t, "web:80")
		base(&f)
		tt.edit(&f)
		if got := summarize(g.explain(name, f)); !strings.HasPrefix(got, tt.verdict) || !strings.Contains(got, tt.step) {
			t.Errorf("%s: want %q and %q, got\n%s", name, tt.verdict, tt.step, got)
		}
	}
}

func keepFacts(*explain.Facts) {}

// A call to a Service works only if the mesh carries it to a pod that listens. One that the mesh cannot follow has an
// unknown result, with the reason.
func TestServiceVerdicts(t *testing.T) {
	t.Parallel()
	const (
		reaches = "shop/client reaches port 80 of the Kubernetes Service shop/web"
		proxied = "unknown [plaintext] the call from shop/client to port 80 of the Kubernetes Service shop/web goes to kube-proxy and does not use mutual TLS, because "
	)
	runKubeCases(t, keepFacts, map[string]kubeCase{
		"refused": {func(f *explain.Facts) { f.Unreachable = true }, "unknown [mtls]", "capture: the mesh refuses new connections to this port"},
		"carried": {keepFacts, "works [mtls] " + reaches + " with mutual TLS" + withoutCalls, "target: web is the Kubernetes Service shop/web, ClusterIP 10.96.0.5\nport: 80→8080 (http)\n"},
		"one pod outside": {
			func(f *explain.Facts) { leaveMesh(&f.Kube.Endpoints[2]) },
			"works [mixed] " + reaches + ", 1 of 3 endpoints in plaintext and the others with mutual TLS: shop/web-3 does not use the mesh for Services: it opted out" + withoutCalls,
			"3 of 3 receive calls\nshop/web-3 10.1.0.3 on node3: plaintext to port 8080: it opted out\n",
		},
		"only the pod outside is ready": {func(f *explain.Facts) {
			leaveMesh(&f.Kube.Endpoints[2])
			f.Kube.Endpoints[0].Withheld, f.Kube.Endpoints[1].Withheld = "not ready", "not ready"
		}, "unknown [plaintext] cannot confirm that " + reaches + " in plaintext", "1 of 3 receive calls"},
		"not carried": {func(f *explain.Facts) { f.Kube.Service.NotCarried = "session affinity" }, proxied + "the mesh does not carry the Service: session affinity\n", ""},
		"all pods outside": {func(f *explain.Facts) {
			f.Kube.Service.NotCarried, f.Kube.Endpoints = "no pod", f.Kube.Endpoints[:1]
			leaveMesh(&f.Kube.Endpoints[0])
		}, proxied + "the mesh does not carry the Service: no pod; shop/web-1: it opted out\n", ""},
		"caller outside":  {func(f *explain.Facts) { f.Caller.Services, f.Caller.ServicesOff = false, "a policy" }, proxied + "the caller does not use the mesh for Services: a policy\n", ""},
		"excluded port":   {func(f *explain.Facts) { f.Caller.ExcludePorts = []uint16{80} }, proxied + "the caller lists port 80 in ", ""},
		"excluded range":  {func(f *explain.Facts) { f.Caller.ExcludeRanges = []netip.Prefix{netip.MustParsePrefix("10.96.0.0/12")} }, proxied + "the caller lists 10.96.0.0/12 in ", ""},
		"no ClusterIP":    {func(f *explain.Facts) { f.Kube.Service.ClusterIPs, f.Kube.Service.NotCarried = nil, "alias" }, "unknown [] the Kubernetes Service shop/web has no ClusterIP (alias)", ""},
		"outdated":        {func(f *explain.Facts) { f.Kube.Incomplete = "the watch fails" }, "unknown [mtls] cannot confirm that " + reaches + " with mutual TLS: the watch fails\n", ""},
		"unusual domain":  {func(f *explain.Facts) { f.Kube.Domain = "corp" }, "unknown [mtls]", `the cluster's domain is "corp"`},
		"cluster domain":  {func(f *explain.Facts) { f.Kube.Domain, f.Caller.ClusterDomain = "corp", "corp" }, "works [mtls]", ""},
		"sandbox runtime": {func(f *explain.Facts) { f.Caller.RuntimeClass = "kata" }, "unknown [mtls]", "runtime class kata"},
	})
}

// Each failure of a call to a Service is reported with its fix.
func TestServiceFailures(t *testing.T) {
	t.Parallel()
	const refused = "fails [] connections to port 80 of the Kubernetes Service shop/web are refused, because "
	runKubeCases(t, keepFacts, map[string]kubeCase{
		"no such port": {func(f *explain.Facts) { f.Call.Port, f.Kube.Service.Protocol = 81, "" }, "fails [] the Kubernetes Service shop/web has no TCP port 81, only 80, 9090: ", ""},
		"target port": {func(f *explain.Facts) {
			f.Call.Port, f.Kube.Service.Protocol = 8080, ""
			f.Kube.Pairs = []portpair.Pair{{Service: "web", Port: 80, Target: 8080}}
		}, "fails [] the Kubernetes Service shop/web has no TCP port 8080, only 80→8080, 9090: a client cannot dial a Service at its targetPort, so call port 80\n", ""},
		"no such Service": {func(f *explain.Facts) { f.Kube.Service.Found = false }, "fails [] there is no Kubernetes Service shop/web: kubectl -n shop get services\n", ""},
		"not listed yet":  {func(f *explain.Facts) { f.Kube.Service.Found, f.Kube.Incomplete = false, "no list" }, "unknown [] there is no", "the information on node1 may be incomplete: no list"},
		"wrong domain":    {func(f *explain.Facts) { f.Kube.Domain, f.Caller.ClusterDomain = "cluster.local", "corp" }, "fails [] ", "the cluster's domain, corp"},
		"no endpoint":     {func(f *explain.Facts) { f.Kube.Endpoints = nil }, refused + "it has no endpoints: kubectl -n shop get endpointslices -l kubernetes.io/service-name=web\n", ""},
		"none usable": {func(f *explain.Facts) {
			f.Kube.Endpoints = f.Kube.Endpoints[:1]
			f.Kube.Endpoints[0].Withheld = "not ready"
		}, refused + "no endpoint is usable: shop/web-1: not ready\n", ""},
		"one is closed":  {func(f *explain.Facts) { f.Kube.Endpoints[1].Listening = new(false) }, "fails [] calls fail at shop/web-2: nothing listens on port 8080", ""},
		"no Envoy":       {func(f *explain.Facts) { f.Missing = []string{"no Envoy"} }, "fails [] on node1, no Envoy\n", ""},
		"rules missing":  {func(f *explain.Facts) { f.Caller.Capture = "no table" }, "fails [] traffic capture for shop/client is incomplete", ""},
		"no certificate": {func(f *explain.Facts) { f.Time = f.Caller.CertificateEnds.Add(1) }, "fails [] the certificate", ""},
		"rejected":       {func(f *explain.Facts) { f.Rejected = []string{"cluster x"} }, "fails [] Envoy on node1 rejects", ""},
		"logged failure": {func(f *explain.Facts) {
			f.AddFailures(`{"source_pod": "shop/client", "dialled": "10.96.0.5:80", "code": 503}` + "\n" + `{"source_pod": "shop/client", "dialled": "10.96.0.5:9090", "code": 502}`)
		}, "unknown [mtls]", "UTC (503), and no successful call was observed"},
		"many endpoints": {func(f *explain.Facts) { f.Kube.Endpoints = slices.Repeat(f.Kube.Endpoints, 100) }, "works [mtls]", "\nand 280 more\n"},
	})
}

// A call to an address names the pod and its identity, and works only if the pod is known to listen.
func TestAddressVerdicts(t *testing.T) {
	t.Parallel()
	runKubeCases(t, callAddress, map[string]kubeCase{
		"listens": {keepFacts, "works [mtls] shop/client reaches port 8080 of shop/web-2 with mutual TLS" + withoutCalls, "on node2: mutual TLS as spiffe://td/ns/shop/sa/web, listens on port 8080\n"},
		"closed":  {func(f *explain.Facts) { f.Kube.Endpoints[0].Listening = new(false) }, "fails [] shop/web-2: nothing listens on port 8080", "0 of 1 receive calls\nshop/web-2 10.1.0.2 on node2: mutual TLS as spiffe://td/ns/shop/sa/web, does not listen"},
		"port of a Service": {func(f *explain.Facts) {
			f.Kube.Endpoints[0].Listening = new(false)
			f.Kube.Pairs = []portpair.Pair{{Service: "web", Port: 8080, Target: 3000}, {Service: "admin", Port: 8080, Target: 9000}}
		}, "fails [] shop/web-2: nothing listens on port 8080: a client cannot dial a pod at its Service's port, so call port 3000 or 9000\n", ""},
		"loopback": {func(f *explain.Facts) {
			f.Kube.Endpoints[0].Listening, f.Kube.Endpoints[0].BoundTo = new(false), []netip.Addr{netip.IPv6Loopback()}
		}, "fails [] shop/web-2: port 8080 listens only on ::1: bind", ""},
		"unreachable":             {func(f *explain.Facts) { f.Kube.Endpoints[0].Unreachable = true }, "unknown [mtls]", "capture: the mesh refuses new connections to shop/web-2"},
		"on another node":         {func(f *explain.Facts) { f.Kube.Endpoints[0].Listening = nil }, "unknown [mtls]", "only the registrar on node2 knows whether shop/web-2 listens"},
		"own address":             {func(f *explain.Facts) { f.Caller.Pod = "shop/web-2" }, "unknown [plaintext]", "its own address"},
		"reserved port":           {func(f *explain.Facts) { f.Call.Port = 15003 }, "fails [] port 15003 is reserved for the mesh", ""},
		"port of hostnames, free": {func(f *explain.Facts) { f.Call.Port = 15002 }, "works [mtls]", ""},
		"port of hostnames, taken": {func(f *explain.Facts) {
			f.Call.Port, f.Kube.Endpoints[0].Listening = 15002, new(false)
		}, "fails [] port 15002 is closed: pods with mesh hostnames reserve it", ""},
		"unknown address": {func(f *explain.Facts) {
			f.Kube.Endpoints[0] = explain.KubeEndpoint{Target: f.Kube.Endpoints[0].Target, Plaintext: true}
		}, "unknown [plaintext] the call from shop/client to port 8080 of 10.1.0.2 bypasses the mesh", "10.1.0.2 does not belong to a pod that uses the mesh for Services"},
	})
}

// The errors at a headless Service's HTTP port are its application's. For one of its pods, they may be another pod's.
func TestHeadlessErrors(t *testing.T) {
	t.Parallel()
	for want, edit := range map[string]func(*explain.Facts){"fails": keepFacts, "unknown": callAddress} {
		f := newServiceFacts(t, "web:8080")
		f.Kube.Direct, f.Kube.Service.ClusterIPs, f.Kube.Service.Protocol = true, nil, ""
		for i := range f.Kube.Endpoints {
			f.Kube.Endpoints[i].Headless = &explain.PodPort{Service: "shop/web", Protocol: "http"}
		}
		withCalls(9, 9, outcome.ServerError, edit)(&f)
		if a := explain.Explain(f); !strings.HasPrefix(summarize(a), want) || !strings.HasPrefix(a.Advice, "check the application") {
			t.Errorf("want %q and advice to check the application, got %q after\n%s", want, a.Advice, summarize(a))
		}
	}
}

// Only a pod's own node is believed about whether it listens, and it is asked in a form that needs no search domain.
func TestLearnListening(t *testing.T) {
	t.Parallel()
	f, there := newServiceFacts(t, "web"), newServiceFacts(t, "web")
	f.Kube.Endpoints[1].Listening, f.Kube.Endpoints[2].Listening, there.Node = nil, nil, "node2"
	f.Learn(there)
	if got, want := f.ListQueries(), []explain.Query{{Node: "node3", Pod: "shop/web-3", Call: "web.shop.svc:80"}}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// The output says why a short name is read as a mesh name, and that a pod without a mesh name cannot call one.
func TestShortNameReading(t *testing.T) {
	t.Parallel()
	runKubeCases(t, func(f *explain.Facts) { *f = newWorkingFacts(t, "payments:9090") }, map[string]kubeCase{
		"no Service": {func(f *explain.Facts) { f.Caller.Services = true }, "works []", "payments is interpreted as the mesh hostname payments.aether.internal, because no Kubernetes Service has that name"},
		"unnamed":    {func(f *explain.Facts) { f.Caller.Services, f.Caller.Unnamed = true, true }, "fails [] no Kubernetes Service has the name payments; ", "cannot call mesh hostnames"},
		"an outside host": {func(f *explain.Facts) {
			*f = newWorkingFacts(t, "api.example.com:443")
			f.Caller.Services, f.Caller.Unnamed, f.Service = true, true, nil
		}, "unknown [] api.example.com is not a Kubernetes Service, so the call bypasses the mesh", "kubectl portolan outside"},
		"a misspelled Service": {func(f *explain.Facts) {
			*f = newWorkingFacts(t, "wbe.shop:443")
			f.Caller.Services, f.Caller.Unnamed, f.Service = true, true, nil
		}, "fails [] no Kubernetes Service has the name wbe.shop; ", "call a Kubernetes Service"},
		"an outside host, or a proxy's Host header": {func(f *explain.Facts) {
			*f = newWorkingFacts(t, "www.example.org")
			f.Service = nil
		}, "unknown [] www.example.org is not a mesh hostname", `annotate default/checkout-7d9f with config.aether.io/host-routing: "destination" and recreate it`},
		"no such namespace": {func(f *explain.Facts) {
			*f = newWorkingFacts(t, "example.org:443")
			f.Call.Host, f.Call.Foreign, f.Service = "example.org", true, nil
		}, "unknown [] example.org is not a mesh hostname, so the call bypasses the mesh", "the cluster has no namespace org"},
		"unnamed, full name": {func(f *explain.Facts) {
			f.Caller.Services, f.Caller.Unnamed, f.Call.Asked = true, true, f.Call.Name()
		}, "fails [] default/checkout-7d9f uses the mesh only for Kubernetes Services", "endpoint.aether.io/ports=none"},
	})
}

// All spellings of Kubernetes names are recognized, and no name in the mesh domain.
func TestKubeNames(t *testing.T) {
	t.Parallel()
	for asked, want := range map[string]string{
		"Web:80":                          "shop/web",
		"web.ops":                         "ops/web | web@shop/ops",
		"db-0.db.ops":                     "db-0@ops/db",
		"web.ops.svc":                     "ops/web in ''",
		"web.ops.svc.":                    "ops/web in '.'",
		"web.ops.svc.cluster.local.:80":   "ops/web in 'cluster.local'",
		"db-0.db.svc.svc.corp":            "db-0@svc/db in 'corp'",
		"10-1-0-7.shop.pod.cluster.local": "10.1.0.7 in 'cluster.local'",
		"fd00--7.shop.pod":                "fd00::7 in ''",
		"web.":                            "",
		"db-0.db.svc.aether.internal":     "",
		"www.example.co.uk":               "",
		"[fd00::7]:80":                    "",
	} {
		call, err := explain.ParseCall(asked, domain)
		var got []string
		for _, n := range call.ListKubeNames("shop", domain) {
			text := strings.TrimPrefix(n.Hostname+"@"+n.Service.String(), "@")
			if n.Address.IsValid() {
				text = n.Address.String()
			}
			if n.Qualified {
				text += " in '" + n.Domain + "'"
			}
			got = append(got, text)
		}
		if err != nil || strings.Join(got, " | ") != want {
			t.Errorf("%s: got %q, %v; want %q", asked, got, err, want)
		}
	}
}

// Every reading of a name has an address or a complete Service name.
func FuzzKubeNames(f *testing.F) {
	for _, seed := range []string{"a", "a.b.svc.", "a..svc", "1-2-3-4.b.pod", "a.b.c.svc.d:1"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, asked string) {
		call, _ := explain.ParseCall(asked, domain)
		for _, n := range call.ListKubeNames("shop", domain) {
			if !n.Address.IsValid() && (n.Service.Name == "" || n.Service.Namespace == "") {
				t.Errorf("%q is read as %+v", asked, n)
			}
		}
	})
}
