package check

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/audit"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

// newRefusingNode returns a node whose pod of a service has just refused one caller on each of these ports.
func newRefusingNode(t *testing.T, service string, callers map[uint16]string) NodeFacts {
	t.Helper()
	const rule = "80=ns/shop/sa/admin; 90=none"
	f := NodeFacts{Now: time.Unix(10000, 0)}
	s := audit.Service{Namespace: "shop", Name: service, Rules: []audit.Rules{{Rule: parseRule(t, rule)}}}
	for number, caller := range callers {
		seen := audit.Seen{Caller: access.Caller{ID: "spiffe://td/ns/shop/sa/" + caller}, Refused: 9, LastRefused: f.Now}
		s.Ports = append(s.Ports, audit.Port{Number: number, Callers: []audit.Seen{seen}})
	}
	f.Callers = &CallerFacts{Report: audit.Merge(audit.Report{TrustDomain: "td", Services: []audit.Service{s}})}
	f.Callers.Sources = map[string]*setting.RuleSource{s.String(): {
		Pod: model.ObjectRef{Kind: "Pod", Namespace: "shop", Name: service + "-1"}, Names: []string{service}, Ports: []uint16{80, 90},
		NamespaceKeys: map[string]string{annotation.KeyAllowPrefix + service: rule},
	}}
	return f
}

// Each key gets one command for all of its ports, callers and nodes. It admits a caller only where that caller was refused.
func TestOneCommandForEachKey(t *testing.T) {
	t.Parallel()
	results := checkNodesTogether(t,
		newRefusingNode(t, "db", map[uint16]string{80: "web", 90: "web"}), newRefusingNode(t, "db", map[uint16]string{80: "web", 90: "job"}),
		newRefusingNode(t, "cache", map[uint16]string{90: "web"}))
	var fixes []string
	for _, l := range NewReport(results).Attention {
		if l.Name == callersID {
			fixes = append(fixes, l.Fix)
		}
	}
	const command = ": kubectl annotate --overwrite namespace shop 'allow.inbound.aether.io/%s'"
	want := []string{
		"unless that is intended, admit it" + fmt.Sprintf(command, "cache=80=ns/shop/sa/admin; 90=ns/shop/sa/web"),
		"unless that is intended, admit ns/shop/sa/job and ns/shop/sa/web where refused, on ports 80 and 90" +
			fmt.Sprintf(command, "db=80=ns/shop/sa/admin ns/shop/sa/web; 90=ns/shop/sa/job ns/shop/sa/web"),
		"the command for shop/db port 80 also covers this port",
	}
	if got, want := strings.Join(fixes, "\n"), strings.Join(want, "\n"); got != want {
		t.Errorf("got the fixes\n%s\nwant\n%s", got, want)
	}
}
