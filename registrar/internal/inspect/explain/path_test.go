package explain_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/netpath"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// setPath gives the facts a successful connection to each target, and returns the last one.
func setPath(f *explain.Facts) *netpath.Attempt {
	attempts := f.ListPathTargets()
	for i := range attempts {
		attempts[i].Result = model.DialConnected
	}
	f.Path = &netpath.Report{Total: len(attempts), Attempts: attempts}
	return &attempts[len(attempts)-1]
}

func failPath(result model.DialResult, d *netpath.Diagnosis) func(*explain.Facts) {
	return func(f *explain.Facts) {
		last := setPath(f)
		last.Result, last.Diagnosis = result, d
	}
}

func importService(f *explain.Facts) {
	f.Service.Peer, f.Pods = "west", f.Pods[:1]
	f.Pods[0].Name, f.Pods[0].Node, f.Pods[0].IngressPort = "ingress of west", "", 15443
}

// A call to a mesh name works only if the node has connected to every pod that it tried.
func TestPathToMeshName(t *testing.T) {
	t.Parallel()
	const fails = "fails [] default/checkout-7d9f cannot connect to 1 of 2 pods on port 15008: the connection to default/payments-2 on node2 "
	policies := model.PolicyEffect{Lacking: []string{"default/a", "default/b"}, Limiting: []string{"default/c"}}
	runKubeCases(t, func(f *explain.Facts) { *f = newWorkingFacts(t, "payments:9090") }, map[string]kubeCase{
		"open":     {func(f *explain.Facts) { setPath(f) }, "works", "path: default/checkout-7d9f connects to 2 of 2 pods on port 15008\n"},
		"sample":   {func(f *explain.Facts) { setPath(f); f.Path.Total = 500 }, "works", "2 of 2 pods on port 15008 (sampled from 500)"},
		"dropped":  {failPath(model.DialTimedOut, nil), fails + "timed out: allow TCP port 15008 from default/checkout-7d9f in firewalls, security groups", "10.1.0.2:15008: timed out\n"},
		"refused":  {failPath(model.DialRefused, nil), fails + "was refused: check that Envoy runs", ""},
		"no route": {failPath(model.DialNoRoute, nil), fails + "found no route: check that the pod's node is up", ""},
		"policies": {
			failPath(model.DialRefused, &netpath.Diagnosis{Ingress: policies}),
			fails + "was refused: the ingress rules of NetworkPolicy default/a and default/b lack port 15008, and ", "default/c allow port 15008 only for some peers: allow TCP port 15008 from default/checkout-7d9f, there and in firewalls\n",
		},
		"no API":           {failPath(model.DialTimedOut, &netpath.Diagnosis{Error: "forbidden"}), fails, "in NetworkPolicies, firewalls and security groups (forbidden)"},
		"deleted pod":      {failPath(model.DialTimedOut, &netpath.Diagnosis{Gone: true}), "unknown", "payments-2 on node2 timed out: the pod is terminating"},
		"interrupted":      {failPath(model.DialUnknown, nil), "unknown", "the network path to default/payments-2 on node2 could not be tested"},
		"pods replaced":    {func(f *explain.Facts) { f.Path.Total = 2 }, "unknown", "try again"},
		"incomplete facts": {func(f *explain.Facts) { f.Path = nil }, "unknown", "the registrar on node1 did not test the network path"},
		"ingress": {
			func(f *explain.Facts) { importService(f); failPath(model.DialTimedOut, nil)(f) },
			"fails [] default/checkout-7d9f cannot connect to 1 of 1 ingresses: the connection to the ingress of west timed out", "allow TCP to 10.1.0.1:15443",
		},
	})
}

// A call to a Service starts in the caller's pod, so the caller's egress rules count too.
func TestPathToService(t *testing.T) {
	t.Parallel()
	runKubeCases(t, keepFacts, map[string]kubeCase{
		"mixed": {func(f *explain.Facts) { leaveMesh(&f.Kube.Endpoints[0]); setPath(f) }, "works [mixed]", "shop/client connects to 2 of 2 pods on port 15009\nplaintext endpoints are not tested"},
		"egress": {
			failPath(model.DialTimedOut, &netpath.Diagnosis{Egress: model.PolicyEffect{Lacking: []string{"shop/out"}}}),
			"fails [] shop/client cannot connect to 1 of 3 pods on port 15009", "the egress rules of NetworkPolicy shop/out lack port 15009: allow TCP port 15009 from shop/client\n",
		},
		"incomplete facts": {func(f *explain.Facts) { f.Path = nil }, "unknown [mtls]", "did not test the network path"},
	})
}

// A connection to a target port names a changed TTL only if no policy explains its failure.
func TestPathToTargetPort(t *testing.T) {
	t.Parallel()
	const fails = "fails [] shop/client cannot connect to 1 of 3 pods on port 8080"
	policy := &netpath.Diagnosis{Ingress: model.PolicyEffect{Lacking: []string{"shop/in"}}}
	runKubeCases(t, func(f *explain.Facts) { f.Kube.PortMode = model.PortModeTarget }, map[string]kubeCase{
		"changed TTL": {
			func(f *explain.Facts) {
				failPath(model.DialUnconfirmed, policy)(f)
				f.Path.Attempts[2].AcceptsMarker = true
			},
			fails, "the network changes TTLs or has more than 31 hops, or the pod's own NAT rule redirects port 8080",
		},
		"port in use": {failPath(model.DialUnconfirmed, nil), fails, "look for the reason MeshPortInUse"},
		"refused":     {failPath(model.DialRefused, nil), fails, "the network may change TTLs"},
		"rejected":    {failPath(model.DialRefused, policy), fails, "shop/in lack port 8080: allow TCP port 8080 from shop/client\n"},
	})
}

// A pod that refuses its hostnames denies only those calls, and is named even if the policy also blocks the path.
func TestHostnameRefusal(t *testing.T) {
	t.Parallel()
	refuse := func(f *explain.Facts) {
		for _, pod := range f.ListCalledPods() {
			f.SetRule(pod, status.Access{HostnameRefusal: "it is isolated"})
		}
	}
	byHostname := func(f *explain.Facts) { *f = newWorkingFacts(t, "payments:9090"); refuse(f) }
	runKubeCases(t, keepFacts, map[string]kubeCase{
		"Service":  {refuse, "works", ""},
		"hostname": {byHostname, "", "default/payments-1: it is isolated"},
		"blocked":  {func(f *explain.Facts) { byHostname(f); failPath(model.DialTimedOut, nil)(f) }, "fails", "; in addition, it is isolated"},
	})
}

// No connection goes to an application, to an address that only the user named, or to a pod that gets no calls.
func TestPathTargets(t *testing.T) {
	t.Parallel()
	mesh := func(f *explain.Facts) { *f = newWorkingFacts(t, "payments:9090") }
	for name, tt := range map[string]struct {
		base, edit func(*explain.Facts)
		want       string
	}{
		"draining":         {mesh, func(f *explain.Facts) { f.Pods[0].Health = "draining" }, "10.1.0.2:15008"},
		"no route":         {mesh, func(f *explain.Facts) { f.Service.Route = nil }, ""},
		"own name":         {mesh, func(f *explain.Facts) { f.Caller.OwnName = f.Call.Host }, ""},
		"plaintext import": {mesh, func(f *explain.Facts) { importService(f); f.Service.Route.Plaintext = true }, ""},
		"withheld":         {keepFacts, func(f *explain.Facts) { f.Kube.Endpoints[0].Withheld = "not Ready" }, "10.1.0.2:15009 10.1.0.3:15009"},
		"not carried":      {keepFacts, func(f *explain.Facts) { f.Kube.Service.NotCarried = "affinity" }, ""},
		"target port":      {callAddress, func(f *explain.Facts) { f.Kube.PortMode = model.PortModeTarget }, "10.1.0.2:8080"},
		"pod address":      {callAddress, keepFacts, "10.1.0.2:15009"},
		"other address":    {callAddress, func(f *explain.Facts) { leaveMesh(&f.Kube.Endpoints[0]) }, ""},
	} {
		f := newServiceFacts(t, "web:80")
		tt.base(&f)
		tt.edit(&f)
		var got []string
		for _, a := range f.ListPathTargets() {
			got = append(got, a.Address.String())
		}
		if !slices.Equal(got, strings.Fields(tt.want)) {
			t.Errorf("%s: got %v, want %s", name, got, tt.want)
		}
	}
}
