package collect

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/metrics"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/audit"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
	"github.com/portolan-mesh/portolan/registrar/internal/portpair"
)

// Facts is what one node knows about the callers of its pods.
type Facts struct {
	Node, TrustDomain string
	// Now is when the facts were collected, and Since is as in audit.Report.
	Now, Since time.Time
	// Pods has each network namespace once.
	Pods []Pod
	// Waiting says why pods that should be in the mesh are not, by their service.
	Waiting map[model.ServiceKey][]string
	// Calls is nil if Envoy did not respond.
	Calls metrics.InboundCounts
	// LastCalls dates the counters in Calls.
	LastCalls map[stats.Call]LastCall
	// Peers holds the pods of all nodes, by address.
	Peers map[netip.Addr]Peer
	// Limits says which calls are missing from Calls.
	Limits metrics.Limits
	// Open and OpenIncomplete are the results of Recorder.ListOpen.
	Open           map[OpenCaller]time.Time
	OpenIncomplete []string
}

// Peer is a pod that may be a plaintext client.
type Peer struct {
	// Name is namespace/name.
	Name     string
	Identity model.Identity
	// IsCaptured is set if the pod uses the mesh for Kubernetes Services and pod IPs.
	IsCaptured bool
	// Joined is when the pod joined the mesh.
	Joined time.Time
}

// Pod is a local pod with the plaintext that it has received.
type Pod struct {
	model.Pod
	Traffic inbound.Traffic
	// Connected are the plaintext clients that have an open connection, which may be older than Traffic.
	Connected []inbound.Client
	// HostnameRefusal is as in status.Access.
	HostnameRefusal string
	// Exports are the pod's ports that peers can reach.
	Exports []model.PodExport
	// Keys is the result of ExplainKeys, or zero if the pod's object is not known.
	Keys audit.KeyChoice
	// Uncarried holds the values of audit.Port.Uncarried.
	Uncarried map[uint16][]string
	// Pairs are the Service ports that lead to the pod.
	Pairs []portpair.Pair
	// Err is why Traffic or Connected could not be read.
	Err error
}

func (p Pod) describeRules() audit.Rules {
	return audit.Rules{Rule: p.Access.Rule, DryRun: p.Access.DryRun, Exports: p.Exports}
}

// findService returns the service under which a pod is reported. Its name selects the Namespace's key that takes
// precedence for the pod.
func findService(p model.Pod) model.ServiceKey {
	return model.ServiceKey{Namespace: p.Namespace, Name: p.ReportedName()}
}

// listKnownPorts returns the ports that a pod declares, or that its rule or its dry run names, in any order. Clients
// can invent any other number.
func listKnownPorts(p model.Pod) []uint16 {
	numbers := slices.Clone(p.Services.ContainerPorts)
	for _, declared := range p.Ports {
		numbers = append(numbers, declared.Number)
	}
	for _, e := range slices.Concat(p.Access.Rule, p.Access.DryRun) {
		if e.Port != access.OtherPorts {
			numbers = append(numbers, e.Port)
		}
	}
	return numbers
}

// BuildReport returns the node's report for a namespace, or for all namespaces if that is empty.
func (f Facts) BuildReport(namespace string) audit.Report {
	parts := f.describeUnlisted()
	for _, p := range f.Pods {
		parts = append(parts, f.describePod(p))
	}
	for key, problems := range f.Waiting {
		parts = append(parts, audit.Service{Namespace: key.Namespace, Name: key.Name, Since: f.Since, Problems: problems})
	}
	for _, o := range f.listObservations() {
		seen := audit.Port{Number: o.port, Callers: []audit.Seen{o.Seen}}
		parts = append(parts, audit.Service{Namespace: o.service.Namespace, Name: o.service.Name, Since: f.Since, Ports: []audit.Port{seen}})
	}
	parts = slices.DeleteFunc(parts, func(s audit.Service) bool { return namespace != "" && s.Namespace != namespace })
	report := audit.Merge(audit.Report{TrustDomain: f.TrustDomain, Since: f.Since, Time: f.Now, Services: parts})
	report.Node = f.Node
	report.Problems, report.Warnings = f.describeLimits(namespace)
	return report
}

// describeLimits says which callers were not counted for lack of room. Missing refusals are only warnings: no proposal
// depends on them, and a refused client must not be able to block a proposal.
func (f Facts) describeLimits(namespace string) (problems, warnings []string) {
	problems, warnings = f.describeFullTables(namespace)
	if f.Limits.Overflowed && len(problems) == 0 {
		warnings = append(warnings, "Envoy has reached a limit on some namespace's counters since it started, and may not have counted every caller")
	}
	for _, incomplete := range f.OpenIncomplete {
		if namespace == "" || incomplete == namespace {
			problems = append(problems, "namespace "+incomplete+" has too many callers with open connections to record them all")
		}
	}
	var full []string
	for _, p := range f.Pods {
		if p.Traffic.RefusedFull && (namespace == "" || p.Namespace == namespace) {
			full = append(full, p.Namespace+"/"+p.Name)
		}
	}
	if len(full) > 0 {
		warnings = append(warnings, "the list of refused plaintext clients is incomplete for "+text.JoinNames(full)+
			": a pod has refused more than it can record, as after a port scan; a new pod starts with an empty list")
	}
	return problems, warnings
}

// describeFullTables is the part of describeLimits for the tables of a namespace that Envoy has no room in.
func (f Facts) describeFullTables(namespace string) (problems, warnings []string) {
	const expiry = "; it drops a counter after one to two hours without a call"
	for _, t := range f.Limits.Full {
		owner := t.FormatOwner()
		hasTrials := func(p Pod) bool { return p.Namespace == t.Owner.Namespace && len(indexTrials([]Pod{p})) > 0 }
		switch {
		case t.OnlyHistograms || namespace != "" && t.Owner.Namespace != namespace:
		case t.Table == stats.CallSeries:
			problems = append(problems, "Envoy has too many call counters for "+owner+" to count new callers"+expiry)
		case t.Table == stats.DryRunSeries && slices.ContainsFunc(f.Pods, hasTrials):
			problems = append(problems, "Envoy has too many counters for the dry runs with paths of "+owner+" to count new results"+expiry)
		case t.Table == stats.DeniedSeries:
			warnings = append(warnings, "the list of refused callers in the mesh is incomplete for "+owner+": Envoy has too many counters of refused calls"+expiry)
		case t.Table == stats.DeniedPortSeries:
			warnings = append(warnings, "new refusals at "+owner+" are listed without their port: Envoy has counted too many ports, as after a port scan"+expiry)
		}
	}
	return problems, warnings
}

// describePod returns a pod's part of its service, without the callers.
func (f Facts) describePod(p Pod) audit.Service {
	key := findService(p.Pod)
	s := audit.Service{Namespace: key.Namespace, Name: key.Name, Since: f.Since, NewestPod: p.Since, HostnameRefusal: p.HostnameRefusal}
	if !p.Access.Unknown {
		s.Rules = []audit.Rules{p.describeRules()}
	}
	if len(p.Keys.Names) > 0 {
		s.Keys = []audit.KeyChoice{p.Keys}
	}
	raw := listRawPorts(p.Pod)
	for _, number := range listKnownPorts(p.Pod) {
		s.Ports = append(s.Ports, audit.Port{Number: number, IsTCP: slices.Contains(raw, number)})
	}
	for _, l := range p.Access.Limits {
		s.Ports = append(s.Ports, audit.Port{Number: l.Port, RateLimits: annotation.RateLimits{l}, Undeclared: true})
	}
	for _, pair := range p.Pairs {
		s.Ports = append(s.Ports, audit.Port{Number: pair.Target, Pairs: []portpair.Pair{pair}})
	}
	for number, texts := range p.Uncarried {
		s.Ports = append(s.Ports, audit.Port{Number: number, Uncarried: texts})
	}
	for _, counted := range p.Traffic.Ports {
		s.Ports = append(s.Ports, audit.Port{Number: counted.Port, Plaintext: counted.Admitted, Incomplete: p.Traffic.Full})
	}
	switch {
	case p.Err != nil:
		s.Problems = []string{fmt.Sprintf("the plaintext clients of pod %s cannot be read: %v", p.Name, p.Err)}
	case p.Traffic.Full:
		s.Problems = []string{fmt.Sprintf("pod %s has had more plaintext clients than it can record; a new pod starts with an empty list", p.Name)}
	}
	return s
}

// observation is what one source knows about one caller of a port. It has no verdict.
type observation struct {
	service model.ServiceKey
	port    uint16
	// protocol is empty if the source does not know it.
	protocol string
	audit.Seen
}

func (f Facts) listObservations() []observation {
	var all []observation
	for _, p := range f.Pods {
		add := func(address netip.Addr, number uint16, s audit.Seen) {
			s.Caller.Address = address.Unmap().WithZone("")
			peer := f.Peers[s.Caller.Address]
			s.Pod, s.PodJoined, s.Captured = peer.Name, peer.Joined, peer.IsCaptured && p.Services.State == model.ServicesOn
			all = append(all, observation{service: findService(p.Pod), port: number, Seen: s})
			if s.Captured && s.GotThrough() {
				next := audit.Seen{Caller: access.Caller{ID: peer.Identity.SPIFFE()}, PlaintextFrom: []netip.Addr{s.Caller.Address}}
				all = append(all, observation{service: findService(p.Pod), port: number, Seen: next})
			}
		}
		for _, c := range p.Traffic.Clients {
			add(c.Address, c.Port, audit.Seen{Passed: c.Admitted, Refused: c.Refused, LastPassed: c.LastAdmitted, LastRefused: c.LastRefused})
		}
		for _, c := range p.Connected {
			add(c.Address, c.Port, audit.Seen{Open: true})
		}
	}
	counted, trials := map[OpenCaller]bool{}, indexTrials(f.Pods)
	for _, o := range f.listCompletedCalls(trials) {
		all = append(all, o)
		if o.Passed > 0 {
			counted[OpenCaller{Service: o.service, Port: o.port, ID: o.Caller.ID}] = true
		}
	}
	for c, reported := range f.Open {
		s := audit.Seen{Caller: access.Caller{ID: c.ID}, Open: f.Now.Sub(reported) <= OpenTimeout, LastPassed: reported}
		if !s.Open && !counted[OpenCaller{Service: c.Service, Port: c.Port, ID: c.ID}] { // the call completed on an Envoy that has been replaced
			s.Passed = 1
		}
		var results map[metrics.DryRunResult]uint64
		if s.GotThrough() { // otherwise Envoy's counter has the result
			results = map[metrics.DryRunResult]uint64{c.DryRun: 1}
		}
		all = append(all, trials.addTrials(observation{service: c.Service, port: c.Port, Seen: s}, c.IsRawTCP, results))
	}
	return all
}

// listCompletedCalls converts Envoy's counters.
func (f Facts) listCompletedCalls(trials trialNames) []observation {
	// Envoy counts a pod whose mesh name has changed under two names.
	reportedAs := map[model.ServiceKey][]model.ServiceKey{}
	for _, p := range f.Pods {
		key := findService(p.Pod)
		for _, counted := range p.ListCountedNames() {
			if name := (model.ServiceKey{Namespace: p.Namespace, Name: counted}); !slices.Contains(reportedAs[name], key) {
				reportedAs[name] = append(reportedAs[name], key)
			}
		}
	}
	var all []observation
	for call, count := range f.Calls {
		number, err := port.ParseNumber(call.Port)
		id := formatID(call, f.TrustDomain)
		if err != nil || id == "" {
			continue
		}
		counted := findDestination(call)
		keys := reportedAs[counted]
		if keys == nil { // the pod is gone, but the service may have pods on other nodes
			keys = []model.ServiceKey{counted}
		}
		last := f.LastCalls[call]
		seen := audit.Seen{Caller: access.Caller{ID: id}, Passed: count.Passed, Refused: count.Refused, LastPassed: last.Passed, LastRefused: last.Refused}
		seen.Limited, seen.WouldBeLimited = count.Limited, count.WouldBeLimited
		for _, key := range keys {
			all = append(all, trials.addTrials(observation{key, number, call.Protocol, seen}, call.Protocol == port.TCP.String(), count.DryRun))
		}
	}
	return all
}

// formatID returns the SPIFFE ID of an inbound call's caller, or "" if the caller has none.
func formatID(c stats.Call, trustDomain string) string {
	switch {
	case c.SourceNamespace != "":
		return model.Identity{TrustDomain: trustDomain, Namespace: c.SourceNamespace, Account: c.SourceService}.SPIFFE()
	case strings.HasPrefix(c.SourceService, "spiffe://"):
		return c.SourceService
	}
	return ""
}
