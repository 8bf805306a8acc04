package publisher

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/rulebudget"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// formatLargeRule returns a rule whose paths on port 8080 admit only caller a, and that admits a and b to all else.
func formatLargeRule() string {
	entries := []string{"8080=mesh", "*=ns/shop/sa/a ns/shop/sa/b"}
	for i := range 16 {
		entries = append(entries, fmt.Sprintf("8080 /shop.Payments/Method%d=ns/shop/sa/a", i))
	}
	return strings.Join(entries, ";")
}

// A refused rule admits less and never more, changes no listener, survives a restart unchanged, and applies again as soon
// as there is room. A refused dry run changes no call, and warn refuses nothing.
func TestRuleBudget(t *testing.T) {
	t.Parallel()
	const refusedOnHTTP = "status 403, echo true"
	n := newRuleNode(t, "*=mesh")
	n.pod.Since = time.Unix(2, 0)
	// The older pod has no resources in Envoy, which would need seconds for a rule of that size.
	older := rulebudget.Claim{Key: clientPod("older").Key, Since: time.Unix(1, 0), Rule: rulebudget.Share}
	restart := func(mode model.ShareMode, a model.PodAccess) {
		n.budget = rulebudget.New(mode)
		n.budget.Set(older)
		n.restartRegistrar(a)
	}
	countSent := func(kind cache.Kind) uint64 { return n.cache.Metrics().Counters[kind].Resources }
	large := parseRule(t, formatLargeRule())
	restart(model.SharesWarn, large)
	n.startEnvoy("envoy", "600")
	n.checkCalls("with warn", admitted, admitted)
	open := n.openEcho(callerB)

	restart(model.SharesEnforce, large)
	n.awaitCalls(callerB, refusedOnHTTP)
	n.checkCalls("with enforce", admitted, refusedOnHTTP)
	if problem := n.AccessProblem(n.pod.Key); !strings.Contains(problem, "share of 48 MiB") {
		t.Errorf("AccessProblem = %q", problem)
	}
	restart(model.SharesEnforce, large)
	must(t, n.awaitListeners())
	if sent := countSent(cache.Extension); sent != 0 {
		t.Errorf("%d filters were sent after a restart", sent)
	}

	var callers []string
	for i := range 250 {
		callers = append(callers, fmt.Sprintf("ns/shop/sa/c%d", i))
	}
	n.setRule("*=ns/shop/sa/a ns/shop/sa/b " + strings.Join(callers, " "))
	n.awaitCalls(callerA, refused)

	n.pod.Access = model.PodAccess{Rule: parseRule(t, "*=ns/shop/sa/a ns/shop/sa/b").Rule, DryRun: large.Rule}
	n.AddPod(n.pod)
	n.awaitCalls(callerB, admitted)
	if problem, dryRun := n.AccessProblem(n.pod.Key), n.budget.ExplainRefusedDryRun(n.pod.Key); problem != "" || dryRun == "" {
		t.Errorf("with a refused dry run, the problems are %q and %q", problem, dryRun)
	}

	n.setRule(formatLargeRule())
	n.awaitCalls(callerB, refusedOnHTTP)
	if sent := countSent(cache.Listener); sent != 0 || !echoes(open) {
		t.Errorf("%d listeners were sent, or an allowed connection was closed", sent)
	}
	gone := clientPod("older")
	n.AddPod(gone) // it has no rule anymore
	n.RemovePod(gone.Key)
	n.awaitCalls(callerB, admitted)
}
