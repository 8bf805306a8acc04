package collect

import (
	"context"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	auditcollect "github.com/portolan-mesh/portolan/registrar/internal/inspect/audit/collect"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

// callerFactsTimeout is like callFactsTimeout, for the callers of this node's pods.
const callerFactsTimeout = 3 * time.Second

// collectCallerFacts adds Envoy's counters to the facts about this node's pods. It returns nil if no pod has an access rule
// or a dry run.
func (c *Access) collectCallerFacts(ctx context.Context, facts auditcollect.Facts) *check.CallerFacts {
	if !slices.ContainsFunc(facts.Pods, func(p auditcollect.Pod) bool { return p.Access.Rule.Restricts() || p.Access.DryRun.Restricts() }) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, callerFactsTimeout)
	defer cancel()
	envoy, err := c.src.Counters.sampleCallers(ctx)
	facts.Calls, facts.LastCalls, facts.Peers = envoy.calls, envoy.last, c.listPeers()
	out, workloads := check.CallerFacts{Err: err, Sources: map[string]*setting.RuleSource{}}, c.indexWorkloads()
	for _, p := range facts.Pods {
		if service := p.Namespace + "/" + p.ReportedName(); p.Access.Rule.Restricts() && out.Sources[service] == nil {
			out.Sources[service] = c.src.findRuleSource(p.Pod)
		}
		if w, ok := workloads[p.UID]; ok && hasLeft(p.Pod, w) {
			out.Left = append(out.Left, p.Pod)
		}
	}
	c.addUncarried(facts.Pods)
	out.Report = facts.BuildReport("")
	return &out
}

// hasLeft reports whether a running pod has lost aether.io/services. A pod that can change its packet rules is on standby
// in a managed namespace too, although it never joined.
func hasLeft(p model.Pod, w model.Workload) bool {
	isOnlyFiltered := p.Unnamed && w.NetAdmin != "" && w.OptIn == annotation.Joined
	return p.Services.State == model.ServicesStandby && !w.Services.Asks && w.Ending == model.Living && !isOnlyFiltered
}
