package console

import (
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

func parseRule(t *testing.T, value string) access.Rule {
	t.Helper()
	rule, err := access.Parse(value, access.Origin{Key: "allow"})
	if err != nil {
		t.Fatal(err)
	}
	return rule
}

// The pages show who may call each port according to every pod's node, and add up the nodes' plaintext counts.
func TestAccess(t *testing.T) {
	t.Parallel()
	ports := []reading.PodPort{{Number: 80, Target: 8080}, {Number: 9090}}
	web := reading.Service{Key: "shop/web", Ports: []reading.Port{{Number: 80}, {Number: 9090}}}
	for _, node := range []string{"1", "2", "3"} {
		web.Pods = append(web.Pods, reading.Pod{Name: "shop/web-" + node, Node: "node" + node, Ports: ports})
	}
	rule := status.Access{Rule: parseRule(t, "80=none; 8080=ns/shop/sa/a")}
	proposed := status.Access{Rule: rule.Rule, DryRun: parseRule(t, "8080=ns/shop/sa/a; 9090=mesh")}
	counts := []status.PlaintextCount{{Service: "shop/web", Port: 9090, Admitted: 3, Refused: 1, LastAdmitted: time.Unix(1, 0)}}
	s := NewServer(Source{})
	var m reading.Mesh
	m.Add([]reading.Reading{
		{Node: "node1", Time: time.Unix(1, 0), Services: []reading.Service{web}, Access: map[string]status.Access{"shop/web-1": rule}, Plaintext: counts},
		{Node: "node2", Time: time.Unix(1, 0), Access: map[string]status.Access{"shop/web-2": proposed}, Plaintext: append(counts, status.PlaintextCount{Service: "shop/job", Refused: 9, LastRefused: time.Unix(1, 0)})},
		{Node: "node3", Problems: []string{"it is down"}},
	}, nil)
	s.view.Store(buildView(&m))
	const (
		port80   = "80 0/0 0 unknown unknown unknown unknown ns/shop/sa/a unknown"
		port9090 = "anyone anyone dry run unknown"
		admitted = "shop/web 9090 6 2"
		unlisted = "shop/job other 0 9"
	)
	checkText(t, s, "/", port80, port9090, "6 total plaintext", "9 refused", "Plaintext 6 from outside the mesh")
	checkText(t, s, "/service?name=shop/web", port80, port9090, admitted)
	checkText(t, s, "/service?name=shop/job", unlisted)
	checkText(t, s, "/plaintext", admitted, unlisted)
}

// A port's callers include its request entries.
func TestFormatCallers(t *testing.T) {
	t.Parallel()
	rule, err := access.Parse("80 POST /orders=none; 80=mesh", access.Origin{})
	if err != nil {
		t.Fatal(err)
	}
	if got := formatCallers(rule[0]); got != "mesh; POST /orders=none" {
		t.Errorf("got %q", got)
	}
}

// A service's page shows a whole rule. The overview omits callers and entries, but cuts no path.
func TestLongRule(t *testing.T) {
	t.Parallel()
	const callers = "ns/shop/sa/checkout ns/shop/sa/reports ns/shop/sa/storefront"
	rule := parseRule(t, "80="+callers+"; 80 POST /api/orders/refunds="+callers+"; 80 /a=none; 80 /b=none; 80 /c/d/e/f=mesh")
	s := newTestServer(reading.Reading{
		Node: "node1", Time: time.Unix(1, 0), Access: map[string]status.Access{"shop/web-1": {Rule: rule}},
		Services: []reading.Service{{Key: "shop/web", Ports: []reading.Port{{Number: 80}}, Pods: []reading.Pod{{Name: "shop/web-1", Node: "node1", Ports: []reading.PodPort{{Number: 80}}}}}},
	})
	checkText(t, s, "/service?name=shop/web", "POST /api/orders/refunds="+callers, "/c/d/e/f=mesh")
	checkText(t, s, "/", "POST /api/orders/refunds=ns/shop/sa/checkout ns/shop/sa/reports … and 1 more")
}

// A port's callers exclude a peer that lacks an entry.
func TestRefusedExport(t *testing.T) {
	t.Parallel()
	refused := status.Access{RefusedExports: []model.PodExport{{Service: "web.shop.svc", Peer: "mesh-b", Port: 8080}}}
	r := reading.Reading{Time: time.Unix(1, 0), Access: map[string]status.Access{"shop/web-1": refused}}
	for port, want := range map[uint16]string{8080: "anyone, except from mesh-b to web.shop.svc", 9090: "anyone"} {
		if got := describeCallers(r, reading.Pod{Name: "shop/web-1"}, port).ListEntries(nil); len(got) != 1 || got[0] != want {
			t.Errorf("port %d: got %q, want %q", port, got, want)
		}
	}
}
