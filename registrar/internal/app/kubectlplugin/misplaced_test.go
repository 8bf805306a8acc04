package kubectlplugin

import (
	"bytes"
	"io"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
)

// explain blames a misplaced annotation only on the workload of the caller or the target.
func TestExplainMisplaced(t *testing.T) {
	program := writeKubectl(t, "case \"$*\" in\n*/namespaces/shop/*) ;;\n*) echo '{}'; exit ;;\nesac\ncase \"$*\" in"+misplacedWorkloads+"esac")
	const cause = "Deployment shop/web: endpoint.aether.io/ports has no effect in metadata.annotations"
	meshed := explain.Caller{Pod: "shop/client", SPIFFE: "spiffe://a/b"}
	for _, tt := range []struct {
		caller     explain.Caller
		host, want string
	}{
		{explain.Caller{Pod: "shop/web-5d4f8c7b9-x2kzq", Fault: "no annotation"}, "a.shop.aether.internal", "shop/web-5d4f8c7b9-x2kzq cannot call the mesh: " + cause},
		{explain.Caller{Pod: "shop/web-api-5d4f8c7b9-x2kzq", Fault: "no annotation"}, "a.shop.aether.internal", "cannot call the mesh: no annotation"},
		{meshed, "web.shop.aether.internal", "no pod serves web.shop.aether.internal: " + cause},
		{meshed, "web.aether.internal", "no pod serves web.aether.internal: " + cause},
		{meshed, "web.other.aether.internal", "does not match any mesh service"},
		{meshed, "common.shop.aether.internal", "does not match any mesh service"},
	} {
		f := explain.Facts{Caller: tt.caller, Call: explain.Call{Host: tt.host}}
		var errText bytes.Buffer
		addMisplaced(t.Context(), process.Streams{Err: &errText}, &kubectl.Cluster{Program: program}, &f)
		if a := explain.Explain(f); a.Works || !strings.Contains(a.Verdict, tt.want) {
			t.Errorf("%s calls %s: got %q, want %q", tt.caller.Pod, tt.host, a.Verdict, tt.want)
		}
		if !strings.Contains(tt.host, "other") && !strings.Contains(errText.String(), "explained without the workloads of the namespace shop: ") {
			t.Errorf("the missing permission is not reported: %q", errText.String())
		}
	}
	f := explain.Facts{Caller: meshed, Kube: &explain.Kube{Service: &explain.KubeService{Name: "shop/web", Found: true, NotCarried: "no label"}}}
	addMisplaced(t.Context(), process.Streams{Err: io.Discard}, &kubectl.Cluster{Program: program}, &f)
	if a := explain.Explain(f); !strings.Contains(a.Verdict, "; "+cause) {
		t.Errorf("a call to the Kubernetes Service: got %q", a.Verdict)
	}
}
