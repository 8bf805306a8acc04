package collect

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"maps"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/plugins/connection"
	nodemetrics "github.com/portolan-mesh/portolan/registrar/internal/envoy/metrics"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/audit"
	auditcollect "github.com/portolan-mesh/portolan/registrar/internal/inspect/audit/collect"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
	"github.com/portolan-mesh/portolan/registrar/internal/portpair"
)

// Access collects the callers of this node's pods.
type Access struct{ src Sources }

// Collect returns the callers of this node's pods in a namespace, or in all namespaces if that is empty.
func (c *Access) Collect(ctx context.Context, namespace string) audit.Report {
	facts := c.collectWithConnections(c.src.ListConnections, namespace)
	envoy, err := c.src.Counters.readEnvoyCallers(ctx)
	facts.Calls, facts.Limits, facts.Since = envoy.calls, envoy.limits, cmp.Or(envoy.started, facts.Now)
	if oldest := facts.Now.Add(-audit.Window); facts.Since.Before(oldest) {
		facts.Since = oldest
	}
	facts.LastCalls, facts.Peers = envoy.last, c.listPeers()
	for i, p := range facts.Pods {
		facts.Pods[i].HostnameRefusal = c.src.describeHostnameRefusal(p.Pod)
		facts.Pods[i].Pairs = portpair.ConvertForwards(c.src.Kube.ListForwards(p.Addresses))
	}
	facts.Waiting = c.src.Pods.ExplainWaiting()
	c.addUncarried(facts.Pods)
	c.addKeyChoices(facts.Pods)
	report := facts.BuildReport(namespace)
	report.DefaultUsers, report.Routes = c.listDefaultUsers(), c.src.listRoutedPorts(namespace)
	if err != nil {
		report.Problems = append(report.Problems, "cannot read the mesh callers from Envoy: "+err.Error())
	}
	report.Warnings = append(report.Warnings, c.listRuleProblems(namespace)...)
	// After a restart, Envoy has to report the open connections again.
	hasOlderPod := slices.ContainsFunc(facts.Pods, func(p auditcollect.Pod) bool { return p.Since.Before(c.src.Started) })
	if c.src.XDS.Status().Held || hasOlderPod && facts.Now.Sub(c.src.Started) < auditcollect.OpenTimeout {
		report.Problems = append(report.Problems, "the registrar has just started, so some open connections may be missing; try again in 30 seconds")
	}
	return report
}

// addKeyChoices sets Keys for the pods whose objects are known.
func (c *Access) addKeyChoices(pods []auditcollect.Pod) {
	if c.src.Cluster == nil {
		return
	}
	for i, p := range pods {
		if w, ok := c.src.Cluster.findWorkload(p.Pod); ok {
			pods[i].Keys = auditcollect.ExplainKeys(admission.DescribeAccess(p.Pod, w), w)
		}
	}
}

// listRuleProblems describes the access rules that are invalid or not in force, in a namespace or in all namespaces. The
// report's entries would otherwise pass for the rule that the user has written.
func (c *Access) listRuleProblems(namespace string) []string {
	reasons := []string{model.ReasonInvalidAccess, model.ReasonNotEnforced, model.ReasonDryRunRefused, model.ReasonLimitsRefused}
	pods := map[string][]string{} // by message, because a Namespace's key affects many pods
	add := func(podNamespace, name string, problems []model.Problem) {
		for _, p := range problems {
			if (namespace == "" || podNamespace == namespace) && slices.Contains(reasons, p.Reason) {
				pods[p.String()] = append(pods[p.String()], podNamespace+"/"+name)
			}
		}
	}
	for _, a := range c.src.Pods.Status() {
		add(a.Pod.Namespace, a.Pod.Name, a.Problems)
	}
	for _, o := range c.src.Pods.UnmeshedPods() {
		add(o.Namespace, o.Name, o.Problems)
	}
	var texts []string
	for _, message := range slices.Sorted(maps.Keys(pods)) {
		texts = append(texts, text.JoinNames(slices.Compact(slices.Sorted(slices.Values(pods[message]))))+": "+message)
	}
	return texts
}

// collectAccessFacts returns the facts about a namespace's pods, or about all pods, without Envoy's counters and the open
// plaintext connections.
func (c *Access) collectAccessFacts(namespace string) auditcollect.Facts {
	facts := auditcollect.Facts{Node: c.src.Node, TrustDomain: c.src.TrustDomain, Now: time.Now()}
	facts.Open, facts.OpenIncomplete = c.src.Callers.ListOpen(facts.Now)
	// The attachments of one sandbox share a packet filter.
	pods := slices.CompactFunc(c.src.Pods.Pods(), func(a, b model.Pod) bool { return a.Key.ContainerID == b.Key.ContainerID })
	for _, p := range pods {
		if namespace != "" && p.Namespace != namespace {
			continue
		}
		if traffic, err := inbound.ReadTraffic(p.Netns); !errors.Is(err, fs.ErrNotExist) { // otherwise the pod has terminated
			facts.Pods = append(facts.Pods, auditcollect.Pod{Pod: p, Exports: c.src.Mesh.ListExports(p.Key), Traffic: traffic, Err: err})
		}
	}
	return facts
}

// collectWithConnections is like collectAccessFacts, with the open plaintext connections.
func (c *Access) collectWithConnections(list connection.Lister, namespace string) auditcollect.Facts {
	facts := c.collectAccessFacts(namespace)
	for i, p := range facts.Pods {
		if connected, err := listConnected(list, p.Pod); !errors.Is(err, fs.ErrNotExist) { // otherwise the pod has just terminated
			facts.Pods[i].Connected, facts.Pods[i].Err = connected, cmp.Or(p.Err, err)
		}
	}
	return facts
}

// listConnected returns a pod's open plaintext connections.
func listConnected(list connection.Lister, p model.Pod) ([]inbound.Client, error) {
	return inbound.Filter{MeshPorts: append(p.Services.ListInboundPorts(), port.MeshInbound)}.ListOpen(list, p.Netns)
}

// NewMetrics returns the source of the access metrics on the node's page. The pods' counters are read only when a
// page is built, so the page's cache limits how often that happens.
func (c *Access) NewMetrics() func(nodemetrics.InboundCounts) prometheus.Gatherer {
	meter := auditcollect.NewMeter()
	return func(calls nodemetrics.InboundCounts) prometheus.Gatherer {
		facts := c.collectAccessFacts("")
		facts.Calls = calls
		for i, p := range facts.Pods {
			if len(p.Access.DryRun) > 0 {
				facts.Pods[i].Connected, _ = listConnected(c.src.ListConnections, p.Pod) // `registrar access` reports the error
				if facts.Peers == nil {
					facts.Peers = c.listPeers()
				}
			}
		}
		meter.Update(facts)
		return meter
	}
}

// countPlaintext returns the plaintext connections to the pods, and the pods whose counters cannot be read.
func (c *Access) countPlaintext(pods []auditcollect.Pod) (counts []status.PlaintextCount, uncounted []string) {
	for _, p := range pods {
		service := p.Namespace + "/" + p.ReportedName()
		for _, client := range p.Connected {
			count := status.PlaintextCount{Service: service, Port: client.Port, Open: client.Admitted}
			if view, isMeshed := c.src.Kube.LookupAddress(client.Address); isMeshed && p.Services.State == model.ServicesOn {
				count.OpenByPod = map[string]uint64{formatPodRef(view.Pod): count.Open}
			}
			counts = append(counts, count)
		}
		if p.Err != nil {
			uncounted = append(uncounted, p.Namespace+"/"+p.Name)
		}
		counts = append(counts, convertTraffic(service, p.Traffic)...)
	}
	return status.SumPlaintext(counts), uncounted
}

// convertTraffic returns one pod's counts by port, followed by the connections that exceeded the limit on ports.
func convertTraffic(service string, traffic inbound.Traffic) []status.PlaintextCount {
	var counts []status.PlaintextCount
	rest := status.PlaintextCount{Service: service, Admitted: traffic.Admitted, Refused: traffic.Refused}
	admitted, refused := map[uint16]time.Time{}, map[uint16]time.Time{}
	for _, c := range traffic.Clients { // a full list may lack the latest client
		if !traffic.Full {
			admitted[c.Port] = status.FindLatest(admitted[c.Port], c.LastAdmitted)
		}
		if !traffic.RefusedFull {
			refused[c.Port] = status.FindLatest(refused[c.Port], c.LastRefused)
		}
	}
	for _, c := range traffic.Ports {
		counts = append(counts, status.PlaintextCount{
			Service: service, Port: c.Port, Admitted: c.Admitted, Refused: c.Refused, LastAdmitted: admitted[c.Port], LastRefused: refused[c.Port],
		})
		rest.Admitted, rest.Refused = rest.Admitted-min(rest.Admitted, c.Admitted), rest.Refused-min(rest.Refused, c.Refused)
	}
	// Below the limit, the totals differ only by the connections that arrived while the counters were read.
	if len(traffic.Ports) >= inbound.MaxPorts && rest.Admitted+rest.Refused > 0 {
		counts = append(counts, rest)
	}
	return counts
}
