package explain_test

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/netpath"
)

const domain = "aether.internal"

// withoutCalls ends the verdict on a call that works but has not been seen.
const withoutCalls = "; no recent call was seen, so this result is based on the configuration"

// newWorkingFacts returns the facts of a working call: checkout calls port 9090, which two of three pods advertise.
func newWorkingFacts(t *testing.T, asked string) explain.Facts {
	t.Helper()
	call, err := explain.ParseCall(asked, domain)
	if err != nil {
		t.Fatal(err)
	}
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	pod := func(n string) explain.Pod {
		return explain.Pod{
			Name: "default/payments-" + n, Node: "node" + n, Address: netip.MustParseAddr("10.1.0." + n), Ports: "8080,9090=h2", Protocol: "h2", Health: "healthy", Assigned: true,
			Access: newOpenPort(),
		}
	}
	third := pod("3")
	third.Ports, third.Protocol, third.Health, third.Assigned = "8080", "", "", false
	return explain.Facts{
		Node: "node1", Time: now, Namespace: "portolan-system", Call: call, Path: &netpath.Report{},
		Caller: explain.Caller{Pod: "default/checkout-7d9f", SPIFFE: "spiffe://aether.internal/ns/default/sa/checkout", CertificateEnds: now.Add(time.Hour)},
		Service: &explain.Service{
			Name: "default/payments", Addresses: []netip.Addr{netip.MustParseAddr("198.18.0.3")}, Default: 8080, Ports: "8080,9090=h2",
			Route: &explain.Route{Port: 9090, Protocol: "h2", Cluster: "payments.aether.internal:9090"},
		},
		Pods: []explain.Pod{pod("1"), pod("2"), third},
	}
}

// A working call has all steps, and reports for each pod whether it gets requests and, if not, why.
func TestWorks(t *testing.T) {
	t.Parallel()
	g := newGolden(t)
	got := g.explain("two of three pods", newWorkingFacts(t, "payments:9090"))
	if !got.Works || got.Verdict != "default/checkout-7d9f reaches port 9090 of default/payments"+withoutCalls {
		t.Errorf("verdict %t %q", got.Works, got.Verdict)
	}
	var text strings.Builder
	for _, s := range got.Steps {
		text.WriteString(s.Name + ": " + s.Text + "\n" + strings.Join(s.Notes, "\n") + "\n")
	}
	for _, want := range []string{
		"name: payments.aether.internal resolves to 198.18.0.3 (service default/payments)",
		"route: port 9090 (h2), cluster payments.aether.internal:9090",
		"pods: 2 of 3 receive requests for port 9090",
		"default/payments-1 10.1.0.1 on node1: receives requests",
		"default/payments-3 10.1.0.3 on node3: it does not advertise port 9090",
		"certificate: spiffe://aether.internal/ns/default/sa/checkout, valid until 2026-01-02 04:04:05 UTC",
	} {
		if !strings.Contains(text.String(), want) {
			t.Errorf("%q is not in\n%s", want, text.String())
		}
	}
}

// For each kind of problem, the verdict names the cause and the fix.
func TestVerdicts(t *testing.T) {
	t.Parallel()
	g := newGolden(t)
	each := func(edit func(*explain.Pod)) func(*explain.Facts) {
		return func(f *explain.Facts) {
			for i := range f.Pods {
				edit(&f.Pods[i])
			}
		}
	}
	withdrawn := func(p *explain.Pod, health, fault string) {
		p.Health, p.Assigned, p.Fault = health, false, fault
	}
	noRoute := func(f *explain.Facts) {
		f.Service.Route, f.Service.Ports = nil, "8080"
		for i := range f.Pods {
			p := &f.Pods[i]
			p.Ports, p.Protocol, p.Health, p.Assigned = "8080", "", "", false
		}
	}
	noService := func(f *explain.Facts) { f.Service, f.Pods = nil, nil }
	for _, tt := range []struct {
		name, call string
		fault      func(*explain.Facts)
		want       []string
	}{
		{"caller outside the mesh", "", func(f *explain.Facts) { f.Caller.Fault = "no port annotation; let it join" }, []string{"default/checkout-7d9f cannot call the mesh: no port annotation; let it join"}},
		{"Envoy away", "", func(f *explain.Facts) { f.Missing = []string{"no Envoy is connected: start the node's Envoy"} }, []string{"on node1, no Envoy is connected: start the node's Envoy"}},
		{"mesh DNS away", "", func(f *explain.Facts) { f.Missing = []string{"mesh DNS is not connected: start `registrar dns`"} }, []string{"on node1, mesh DNS is not connected: start"}},
		{"no mesh names", "", func(f *explain.Facts) { f.Caller.NoNames = true }, []string{"cannot resolve mesh hostnames", "remove port 53 from its annotations"}},
		{"no virtual address is left", "", func(f *explain.Facts) { f.Service.Addresses = nil }, []string{"default/payments has no VIP, so its hostname does not resolve on node1: run `registrar status` on that node"}},
		{"unknown name", "ghost:9090", noService, []string{"ghost.aether.internal does not match any mesh service: ", "kubectl get sep -A"}},
		{"name of another namespace", "payments:9090", func(f *explain.Facts) {
			noService(f)
			f.Similar = []string{"payments.shop.aether.internal"}
		}, []string{"payments.aether.internal does not match any mesh service: call payments.shop.aether.internal:9090"}},
		{"name of a Kubernetes Service", "payments.shop.svc:9090", func(f *explain.Facts) {
			noService(f)
			f.Similar = []string{"payments.shop.aether.internal"}
		}, []string{"payments.shop.svc is not a mesh hostname", "call payments.shop.aether.internal:9090"}},
		{"bypassed namespace", "payments.kube-system", func(f *explain.Facts) {
			f.Service, f.Pods = nil, []explain.Pod{{Name: "kube-system/payments-1", Outside: true, Fault: "namespace kube-system is bypassed; run the pod in another namespace"}}
		}, []string{"payments.kube-system.aether.internal does not match any mesh service: kube-system/payments-1: it is not in the mesh: namespace kube-system is bypassed; run the pod in another namespace"}},
		{"port excluded from capture", "", func(f *explain.Facts) { f.Caller.ExcludePorts = []uint16{3306, 9090} }, []string{
			`capture.aether.io/exclude-outbound-ports="3306,9090": calls from default/checkout-7d9f to port 9090 bypass the mesh`, "remove 9090 from the annotation and recreate the pod",
		}},
		{"service's address excluded from capture", "", func(f *explain.Facts) {
			f.Caller.ExcludeRanges = []netip.Prefix{netip.MustParsePrefix("198.18.0.0/16")}
		}, []string{`exclude-outbound-ip-ranges="198.18.0.0/16"`, "remove this range from the annotation"}},
		{"capture flushed", "", func(f *explain.Facts) { f.Caller.Capture = "table inet portolan is missing: delete the pod" }, []string{"traffic capture for default/checkout-7d9f is incomplete: table inet portolan is missing: delete the pod"}},
		{"annotation typo", "", func(f *explain.Facts) {
			noRoute(f)
			f.Pods[1].Fault = "nothing reads the annotation endpoint.aether.io/prots: write endpoint.aether.io/ports"
		}, []string{"no pod of default/payments advertises port 9090, only 8080: default/payments-2: nothing reads the annotation endpoint.aether.io/prots: write endpoint.aether.io/ports"}},
		{"tcp port of a service that shares its address", "", func(f *explain.Facts) {
			f.Service.Route, f.Service.Ports = nil, "8080,9090=tcp"
		}, []string{"port 9090 of default/payments serves raw TCP, which needs a dedicated VIP, but node1 has run out of VIPs: run `registrar status` on that node"}},
		{"port not advertised", "", noRoute, []string{"no pod of default/payments advertises port 9090, only 8080: ", "kubectl -n default annotate pod payments-1 --overwrite endpoint.aether.io/ports=8080,9090"}},
		{"port that would become the default", "payments:8080", func(f *explain.Facts) {
			f.Service.Route, f.Service.Ports, f.Service.Default = nil, "7070,9090", 9090
			for i := range f.Pods {
				p := &f.Pods[i]
				p.Ports, p.Protocol, p.Health, p.Assigned = "7070,9090", "", "", false
			}
		}, []string{"--overwrite endpoint.aether.io/ports=7070,9090,8080 endpoint.aether.io/port=9090"}},
		{"port 80", "payments:80", noRoute, []string{"Go and gRPC clients, get 503", "clients that omit it reach port 8080", "call payments.aether.internal:8080, or", "--overwrite endpoint.aether.io/port=80"}},
		{"port 80 is raw TCP", "payments", func(f *explain.Facts) {
			f.Service.Route = &explain.Route{Port: 8080, Protocol: "http", Cluster: "payments.aether.internal"}
			f.Service.Ports = "80=tcp,8080"
		}, []string{"reach port 80 instead of the default port 8080: call payments.aether.internal:8080"}},
		{"HTTP to an address", "198.18.0.3:9090", func(f *explain.Facts) {
			f.Call.Host, f.Call.Foreign = "payments.aether.internal", false
		}, []string{"port 9090 of default/payments serves HTTP, and requests with an IP address in the Host header get 404: call payments.aether.internal:9090"}},
		{"default port is raw TCP", "payments", func(f *explain.Facts) { f.Service.Route, f.Service.Default = nil, 5432 }, []string{"the default port 5432 of default/payments serves raw TCP", "payments.aether.internal:5432"}},
		{"nobody listens", "", each(func(p *explain.Pod) {
			withdrawn(p, "unhealthy", "nothing listens on port 9090 where the mesh delivers; listen on the pod's address")
		}), []string{"no pod of default/payments serves port 9090: default/payments-1: nothing listens on port 9090 where the mesh delivers; listen on", "(2 more below)"}},
		{"not ready, on another node", "", each(func(p *explain.Pod) { withdrawn(p, "unhealthy", "") }), []string{"default/payments-1: it is not Ready, or nothing listens on the port: run `registrar status` on node1"}},
		{"other node's registrar away", "", each(func(p *explain.Pod) {
			withdrawn(p, "unhealthy", "")
			p.Unmanaged = true
		}), []string{"no registrar is Ready on node1", "kubectl -n portolan-system get pods -o wide --field-selector spec.nodeName=node1"}},
		{"draining", "", each(func(p *explain.Pod) { p.Health = "draining" }), []string{"default/payments-1: it is terminating and receives no new requests: wait for its replacement"}},
		{"address contested", "", each(func(p *explain.Pod) { p.Assigned, p.Rival = false, "shop/old-1 on node9" }), []string{"its address 10.1.0.1 belongs to shop/old-1 on node9: delete"}},
		{"wrong protocol", "", each(func(p *explain.Pod) { p.Fault = "port 9090 answers only HTTP/2: write 9090=h2" }), []string{"default/payments-1: port 9090 answers only HTTP/2: write 9090=h2"}},
		{"wrong protocol of one pod", "", func(f *explain.Facts) { f.Pods[1].Fault = "port 9090 answers only HTTP/2: write 9090=h2" }, []string{
			"some calls fail, because 1 of 2 pods of default/payments cannot serve port 9090: default/payments-2: port 9090 answers only HTTP/2",
		}},
		{"pods disagree on the protocol", "", each(func(p *explain.Pod) { p.Protocol, p.Assigned = "tcp", false }), []string{"it advertises port 9090 as tcp, but the service uses h2"}},
		{"port that another mesh does not export", "", func(f *explain.Facts) {
			noRoute(f)
			f.Service.Peer = "mesh-a"
		}, []string{"the mesh mesh-a does not export port 9090 of default/payments, only 8080"}},
		{"other mesh away", "", func(f *explain.Facts) { f.Service.Peer, f.Pods = "mesh-a", nil }, []string{"the mesh mesh-a currently has no ingress for port 9090"}},
		{"certificate missing", "", func(f *explain.Facts) { f.Caller.CertificateEnds = time.Time{} }, []string{"default/checkout-7d9f has no certificate", "calls through the mesh fail: check the registrar's log"}},
		{"certificate of the mesh's signer missing", "", func(f *explain.Facts) { f.Signer, f.Caller.CertificateEnds = true, time.Time{} }, []string{"logs -l app.kubernetes.io/name=portolan-signer"}},
		{"certificate expired", "", func(f *explain.Facts) { f.Caller.CertificateEnds = f.Time.Add(-time.Second) }, []string{"expired at 2026-01-02 03:04:04 UTC and was not renewed"}},
		{"rejected resource", "", func(f *explain.Facts) { f.Rejected = []string{"listener out-http|c1: no such field"} }, []string{"Envoy on node1 rejects", "or roll back to the previous version of the mesh", "listener out-http|c1: no such field"}},
	} {
		if tt.call == "" {
			tt.call = "payments:9090"
		}
		facts := newWorkingFacts(t, tt.call)
		tt.fault(&facts)
		got := g.explain(tt.name, facts)
		t.Run(tt.name, func(t *testing.T) {
			last := got.Steps[len(got.Steps)-1]
			works := explain.Explain(newWorkingFacts(t, "payments:9090")).Steps[len(got.Steps)-1]
			if last.Name != "caller" && last.Text == works.Text || strings.Contains(last.Text, "0001-01-01") {
				t.Errorf("%s says %q, as if it worked, and: %s", last.Name, last.Text, last.Fault)
			}
			if got.Works || last.Fault != got.Verdict {
				t.Errorf("works: %t, last step %+v", got.Works, last)
			}
			for _, want := range tt.want {
				if !strings.Contains(got.Verdict, want) {
					t.Errorf("got %s\nwant %s", got.Verdict, want)
				}
			}
		})
	}
}

// The mesh domain may be omitted after one or two labels. Addresses and other names outside the domain are foreign. The
// error for malformed input quotes it.
func TestParseCall(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		asked string
		want  explain.Call
	}{
		{"payments", explain.Call{Host: "payments.aether.internal"}},
		{"Payments.shop:9090", explain.Call{Host: "payments.shop.aether.internal", Port: 9090}},
		{"payments.aether.internal.:80", explain.Call{Host: "payments.aether.internal", Port: 80}},
		{"payments-0.payments.shop.aether.internal", explain.Call{Host: "payments-0.payments.shop.aether.internal"}},
		{"payments.shop.svc.cluster.local", explain.Call{Host: "payments.shop.svc.cluster.local", Foreign: true}},
		{"198.18.0.3:5432", explain.Call{Host: "198.18.0.3", Address: netip.MustParseAddr("198.18.0.3"), Port: 5432, Foreign: true}},
		{"[fd00::3]:5432", explain.Call{Host: "fd00::3", Address: netip.MustParseAddr("fd00::3"), Port: 5432, Foreign: true}},
		{"fd00::3", explain.Call{Host: "fd00::3", Address: netip.MustParseAddr("fd00::3"), Foreign: true}},
	} {
		tt.want.Asked = tt.asked
		if got, err := explain.ParseCall(tt.asked, domain); err != nil || got != tt.want {
			t.Errorf("%s: got %+v, %v, want %+v", tt.asked, got, err, tt.want)
		}
	}
	for _, bad := range []string{"", "payments:0", "payments:-1", "a_b", "a.b.c.d.aether.internal", "198.18.0.3:0", "[::1]:0"} {
		if got, err := explain.ParseCall(bad, domain); err == nil || !strings.Contains(err.Error(), `"`+bad) {
			t.Errorf("%q: got %+v, %v", bad, got, err)
		}
	}
}
