package collect

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/audit"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// An older kubectl plugin refers failed calls to an access rule if their suspects are among its refusals. That is so only if
// the rule refuses callers on the target port, or refuses the application that fails the calls.
func TestFailuresReferToRule(t *testing.T) {
	t.Parallel()
	const prefix = "spiffe://td/ns/shop/sa/"
	lookup := func(model.ServiceKey) (services.View, bool) {
		pod := services.EndpointView{Identity: prefix + "web", Target: netip.MustParseAddrPort("10.0.0.1:8080")}
		return services.View{Ports: []services.PortView{{Number: 80, Endpoints: []services.EndpointView{pod}}}}, true
	}
	rule, err := access.Parse("*=ns/ops/sa/cli", access.Origin{})
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		port    uint16
		refused string
		failure outcome.Failure
		want    bool
	}{
		{8080, "job", outcome.PodNotReached, true},
		{80, "job", outcome.PodNotReached, false},
		{5432, "job", outcome.ServerError, false},
		{5432, "web", outcome.ServerError, true},
		{5432, "web", outcome.NoReadyPod, false},
	} {
		now := time.Now()
		seen := audit.Seen{Caller: access.Caller{ID: prefix + tt.refused}, Refused: 1, LastRefused: now}
		service := audit.Service{Namespace: "shop", Name: "db", Rules: []audit.Rules{{Rule: rule}}, Ports: []audit.Port{{Number: tt.port, Callers: []audit.Seen{seen}}}}
		recent := []traffic.Recent{{
			Flow: traffic.Flow{Caller: "shop/a", Service: "shop/web", Port: "80"}, Time: now, Calls: 1, Failed: 1, Failures: map[outcome.Failure]uint64{tt.failure: 1},
		}}
		results := check.NodeFacts{
			Now: now, Calls: check.CallFacts{Recent: recent, Called: indexCalledPods(recent, lookup, nil)},
			Callers: &check.CallerFacts{Report: audit.Merge(audit.Report{TrustDomain: "td", Services: []audit.Service{service}})},
		}.Check()
		var suspects, refusals []string
		for _, r := range results {
			suspects, refusals = append(suspects, r.Suspects["shop/web port 80"]...), append(refusals, r.Refusals...)
		}
		refers := slices.ContainsFunc(suspects, func(suspect string) bool { return slices.Contains(refusals, suspect) })
		if refers != tt.want {
			t.Errorf("%+v: got %+v", tt, results)
		}
	}
}
