package check

import (
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// A namespace gets one command for all nodes, which omits a port if any node has seen another protocol. Its raw connections get one row.
func TestMergeProtocols(t *testing.T) {
	t.Parallel()
	report := func(own string, proxy model.Observation) Result {
		return *checkProtocols(NodeFacts{Protocols: ProtocolFacts{Raw: []string{"shop"}, Unmarked: []status.UnmarkedPort{
			{Service: "shop/" + own, Port: 80, HTTP1: 1, Annotation: new("cart")}, {Service: "shop/proxy", Port: 80, Observation: proxy},
		}}})
	}
	old := Result{
		Unmarked: []status.UnmarkedPort{{Service: "shop/old", Port: 80, HTTP1: 1}},
		Warnings: wrapMessages("shop/old: port 80 carries HTTP/1 but declares no protocol, so the mesh sees neither its requests nor their errors"),
	}
	got := mergeProtocols([]Result{report("web", model.Observation{HTTP1: 9}), report("api", model.Observation{Other: 1}), old}, 3).Warnings
	if len(got) != 2 || !strings.HasSuffix(got[1].Fix, " kubectl annotate namespace shop --overwrite config.aether.io/http-ports=cart,api:80,old:80,web:80") ||
		!strings.HasSuffix(got[0].Fix, " reconnect --outdated -n shop") {
		t.Errorf("warnings: %q", got)
	}
}

// An invalid entry of a namespace's HTTP ports fails the check, and an entry without effect gets a warning with the reason.
func TestHTTPPortEntries(t *testing.T) {
	t.Parallel()
	services := []status.KubeService{
		{Service: "shop/web", Carried: true, Ports: []status.KubeServicePort{{Port: 80, Protocol: "http"}, {Port: 81, Protocol: "tcp"}}},
		{Service: "shop/db", Reason: model.Problem{Cause: "it is headless"}, Ports: []status.KubeServicePort{{Port: 80}}},
		{Service: "shop/direct", Ports: []status.KubeServicePort{{Port: 80, Protocol: "http", SharesHeadless: true}}},
	}
	const unused = ` in config.aether.io/http-ports has no effect, because `
	for _, tt := range []struct{ namespace, entry, want string }{
		{"shop", "web:80", "ok"},
		{"shop", "direct:80", "ok"},
		{"shop", "web:99999", "FAILED: shop: config.aether.io/http-ports"},
		{"shop", "web:8080", `warning: shop: "web:8080"` + unused + "it matches no Service port"},
		{"shop", "web:81", `warning: shop: "web:81"` + unused + "port 81 of web is marked as raw TCP"},
		{"shop", "db:80", `warning: shop: "db:80"` + unused + "the mesh does not carry db: it is headless"},
		{"ops", "web:80", `warning: ops: "web:80"` + unused + "the namespace has no Services"},
	} {
		f := NodeFacts{Status: status.Document{KubeServices: services}, Protocols: ProtocolFacts{HTTPPorts: map[string]string{tt.namespace: tt.entry}}}
		wantOutput(t, f, "^protocols", "protocols "+tt.want)
	}
}
