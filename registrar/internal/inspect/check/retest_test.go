package check

import (
	"fmt"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/netpath"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// Calls that reached no pod fail the check, unless a NetworkPolicy denies them or may have denied them.
func TestRetestedCalls(t *testing.T) {
	t.Parallel()
	type attempts = []netpath.Attempt
	open, down := newTargetAttempt(model.DialConnected, netpath.Diagnosis{}), newTargetAttempt(model.DialTimedOut, netpath.Diagnosis{})
	denied := newTargetAttempt(model.DialTimedOut, netpath.Diagnosis{Ingress: model.PolicyEffect{Lacking: []string{"shop/closed"}}})
	for name, tt := range map[string]struct {
		retest Retest
		health Health
		want   string
	}{
		"denied":               {Retest{attempts{denied}, true}, Warning, "NetworkPolicy shop/closed lack port 8080"},
		"plugin's policy":      {Retest{attempts{newTargetAttempt(model.DialTimedOut, netpath.Diagnosis{Plugins: []string{"deny"}})}, true}, Warning, "such as deny: unless that is intended, allow TCP port 8080"},
		"TTL beside it":        {Retest{attempts{newTargetAttempt(model.DialUnconfirmed, netpath.Diagnosis{Plugins: []string{"deny"}})}, true}, Failing, "services.port=15009"},
		"policy deleted":       {Retest{attempts{open}, true}, Warning, "a test connection succeeds now"},
		"not tested":           {Retest{nil, true}, Warning, "a NetworkPolicy may have denied them"},
		"no API":               {Retest{attempts{newTargetAttempt(model.DialTimedOut, netpath.Diagnosis{Error: "down"})}, true}, Warning, "may have denied"},
		"outage beside policy": {Retest{attempts{denied, down}, true}, Failing, "timed out: allow TCP port 8080"},
		"handshake fails":      {Retest{attempts{open}, false}, Failing, "run `explain`"},
		"changed TTL":          {Retest{attempts{newTargetAttempt(model.DialUnconfirmed, netpath.Diagnosis{})}, true}, Failing, "services.port=15009"},
	} {
		f := newFailingCalls(outcome.PodNotReached)
		f.Calls.Retests = map[traffic.Flow]Retest{f.Calls.ListUnreached(f.Now)[0]: tt.retest}
		if got := runCheck(t, f, callsID); got.Health() != tt.health || !strings.Contains(fmt.Sprint(got.Problems, got.Warnings), tt.want) {
			t.Errorf("%s: got %+v, want %s and %q", name, got, tt.health, tt.want)
		}
	}
	f := newFailingCalls(outcome.PodNotReached)
	f.Calls.Recent[0].BadCertificate = true
	if flows := f.Calls.ListUnreached(f.Now); len(flows) > 0 {
		t.Errorf("a policy could excuse a rejected certificate: %v", flows)
	}
}
