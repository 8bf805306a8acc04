package kubectlplugin

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/registrar/internal/app/report"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/netpath"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// newServiceCall returns the facts of a call from a workload's pod to a Service. Pod i of the list runs on node first+i.
func newServiceCall(node, workload, service string, first int, pods ...string) explain.Facts {
	f := explain.Facts{
		Node: node, Call: explain.Call{Host: service + ".shop.svc", Asked: service + ".shop.svc:80", Port: 80}, Time: time.Unix(1, 0), Path: &netpath.Report{},
		Caller: explain.Caller{Pod: "shop/" + workload + "-1", SPIFFE: "spiffe://td/ns/shop/sa/" + workload, CertificateEnds: time.Unix(2, 0), Services: true},
		Kube: &explain.Kube{Service: &explain.KubeService{
			Name: "shop/" + service, Found: true, ClusterIPs: []netip.Addr{netip.MustParseAddr("10.96.0.5")}, Ports: []uint16{80}, Protocol: "http",
		}},
	}
	for i, pod := range pods {
		f.Kube.Endpoints = append(f.Kube.Endpoints, explain.KubeEndpoint{
			Pod: "shop/" + pod, Node: fmt.Sprint("node", first+i), Target: netip.MustParseAddrPort(fmt.Sprintf("10.1.0.%d:8080", first+i)), Listening: new(true),
		})
	}
	return f
}

func encodeFacts(t *testing.T, f explain.Facts) string {
	t.Helper()
	doc, err := json.Marshal(report.ExplainDoc{Answer: explain.Explain(f), Facts: f})
	if err != nil {
		t.Fatal(err)
	}
	return strings.ReplaceAll(string(doc), "'", `\u0027`) // the script has it in single quotes
}

// The plugin follows an application's errors from the client's node to the canary's node, and from there to the node with the
// rule. The log leads it to the canary, although the Service spans more nodes than it queries.
func TestExplainNextCall(t *testing.T) {
	t.Parallel()
	first := newServiceCall("node0", "client", "web", 1, "web-1", "web-2", "web-3", "web-v2-1")
	first.Evidence = explain.Evidence{Time: first.Time, Calls: 100, Failed: 10, Failures: map[outcome.Failure]uint64{outcome.ServerError: 10}}
	for i := range first.Kube.Endpoints {
		first.Kube.Endpoints[i].Access = &explain.PortAccess{Entry: access.Rule{}.Find(8080)}
	}
	older := newServiceCall("node4", "web-v2", "web", 4, "web-v2-1")
	current := older
	current.PodFlows = []explain.PodFlow{{
		Recent: traffic.Recent{Flow: traffic.Flow{Caller: "shop/web-v2", Service: "shop/catalog", Port: "80"}, Denied: 10}, Identity: older.Caller.SPIFFE,
		Query: explain.Query{Node: "node4", Pod: "shop/web-v2-1", Call: "catalog.shop.svc:80"},
	}}
	const script = `
case "$*" in
*"get pod client-1"*) printf 'shop/client-1 node0' ;;
*name=portolan-registrar*) printf 'node%%s registrar-%%s\n' 0 0 1 1 2 2 3 3 4 4 5 5 ;;
*name=portolan-dataplane*) echo pod/dataplane ;;
logs*) echo '{"time":"1970-01-01T00:00:01Z","source_pod":"shop/client-1","called":"http://shop/web:80","method":"GET","path":"/","code":500,"upstream":"10.1.0.4:8080"}' ;;
*registrar-0*explain*) echo '%s' ;;
*registrar-4*explain*catalog*) echo '%s'; exit 1 ;;
*registrar-4*explain*) echo '%s' ;;
*registrar-5*status*) echo '{"attachments": [{"namespace": "shop", "pod": "catalog-1", "access": {"rule": [{"port": 8080, "origin": {"key": "allow"}}]}}]}' ;;
*exec*) echo '{}' ;;
esac`
	second := newServiceCall("node4", "web-v2", "catalog", 5, "catalog-1")
	for want, canary := range map[string]explain.Facts{
		"shop/web-v2 fails, probably because the access rule of shop/catalog-1 denies ns/shop/sa/web-v2 on port 8080\nnext: admit it": current,
		"GET / returned 500 from web-v2-1\nnext: check the application":                                                               older,
	} {
		code, out, errText := withKubectl(t, fmt.Sprintf(script, encodeFacts(t, first), encodeFacts(t, second), encodeFacts(t, canary)), "explain", "client-1", "web:80")
		if code != 0 || !strings.HasPrefix(out, "10 of 100 calls failed: "+want) || errText != "" {
			t.Errorf("exit status %d, %q; want %q in\n%s", code, errText, want, out)
		}
	}
}
