// Package egress turns the calls that leave the mesh into egress policies, one for each workload.
//
// A policy is applied to running pods, so it must allow everything that they need. The mesh does not count DNS queries or the
// calls that it carries, and therefore every policy allows the nameservers, all pods of the cluster, the backends of routes and the
// ingresses of other meshes. A workload gets no policy if its calls are known to be incomplete, or if no selector fits it.
package egress

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/outside"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Options select the kind and the content of the policies.
type Options struct {
	// Query must have a namespace.
	Query outside.Query
	// Cilium selects CiliumNetworkPolicies, which name hosts, instead of NetworkPolicies.
	Cilium bool
	// Allow lists the destinations that the policies allow even if they have never answered.
	Allow []string
}

// Proposal holds the policies of a namespace. Each of them is safe to apply without the others.
type Proposal struct {
	Policies []Policy
	// Omitted says which workloads have no policy, and why.
	Omitted []string
	// Warnings say which calls the policies might block, and which further calls they allow.
	Warnings []string
}

// Observation is what the nodes know about the calls of a namespace.
type Observation struct {
	Options
	// calls are the selected rows, by caller. Each selected caller has an entry.
	calls map[string][]model.OutsideCalls
	// counted holds the pods that are being counted, and lastCallers also the last pod of each row. The keys are pod names.
	counted     map[string]model.CountedPod
	lastCallers map[string]string
	// windows holds, for each caller, the longest time for which one of its pods has been counted.
	windows map[string]time.Duration
	// registrarAge belongs to the youngest registrar, which has lost the earlier rows of its node.
	registrarAge time.Duration
	// oldest is the time before which calls have expired, or are not selected.
	oldest      time.Time
	nameservers []netip.AddrPort
}

// ListProblems returns the reasons why any workload's calls may be missing from the nodes' reports.
func ListProblems(reports []model.OutsideReport) []string {
	reports = slices.Clone(reports)
	for i, r := range reports {
		switch {
		case len(outside.ListProblems(r)) > 0:
		case r.Coverage == nil: // v0.6.0
			reports[i].Problems = []string{"the registrar is too old to say which calls it has seen: finish the upgrade"}
		case len(r.Coverage.Truncated) > 0:
			reports[i].Problems = []string{"the node had too many rows, and has dropped some of this namespace within the last 24 hours"}
		}
	}
	return outside.Merge(reports).Problems
}

// Observe combines reports for which ListProblems finds nothing.
func Observe(reports []model.OutsideReport, options Options) (Observation, error) {
	o := Observation{
		Options: options, calls: map[string][]model.OutsideCalls{}, counted: map[string]model.CountedPod{},
		lastCallers: map[string]string{}, windows: map[string]time.Duration{}, registrarAge: model.OutsideRetention,
	}
	all, prefix := outside.Merge(reports), o.Query.Namespace+"/"
	o.oldest = all.Time.Add(-min(cmp.Or(o.Query.Since, model.OutsideRetention), model.OutsideRetention))
	selected, err := o.Query.Select(all)
	if err != nil {
		return o, err
	}
	for _, caller := range o.Query.ListCallers(all) {
		o.calls[strings.TrimPrefix(caller, prefix)] = nil
	}
	if len(o.calls) == 0 {
		return o, fmt.Errorf("the namespace %s has no mesh pods, and only their calls are counted", o.Query.Namespace)
	}
	for _, c := range selected.Calls {
		o.calls[c.Caller] = append(o.calls[c.Caller], c)
	}
	for pod, caller := range all.PodCallers {
		o.lastCallers[strings.TrimPrefix(pod, prefix)] = caller
	}
	for _, r := range reports {
		o.registrarAge = min(o.registrarAge, r.Time.Sub(r.Since))
		o.nameservers = append(o.nameservers, r.Coverage.Nameservers...)
		for name, pod := range r.Coverage.Pods {
			o.counted[strings.TrimPrefix(name, prefix)] = pod
			o.windows[pod.Caller] = max(o.windows[pod.Caller], r.Time.Sub(pod.Since))
		}
	}
	slices.SortFunc(o.nameservers, netip.AddrPort.Compare)
	o.nameservers = slices.Compact(o.nameservers)
	for _, name := range o.Allow {
		if !slices.ContainsFunc(selected.Calls, func(c model.OutsideCalls) bool { return hasName(c, name) }) {
			return o, fmt.Errorf("--allow %q: found no such destination: write a hostname, an address or a Service's NAMESPACE/NAME from the table", name)
		}
	}
	return o, nil
}

func hasName(c model.OutsideCalls, name string) bool {
	name = strings.ToLower(strings.TrimSuffix(name, "."))
	return name != "" && (c.Destination == name || c.ExternalName == name || slices.Contains(c.OtherHosts, name))
}

// Propose returns the policies. The network must have the Services that SelectServices selects.
func (o Observation) Propose(network kubectl.Network) Proposal {
	p := proposer{Observation: o, resolver: newResolver(network, o.Cilium), notes: notes{}, omitted: notes{}}
	groups, unobserved := o.findGroups(network)
	for _, owner := range unobserved {
		p.notes.add("%s: no policy, because the mesh does not count the calls of these pods", owner)
	}
	hasGroup := map[string]bool{}
	var policies []Policy
	for _, g := range groups {
		if _, isSelected := o.calls[g.caller]; !isSelected {
			continue
		}
		for caller := range g.callers {
			hasGroup[caller] = true
		}
		if allowed, ok := p.listAllowed(g); ok {
			p.noteWindow(g)
			p.noteStart(g)
			if g.hasJobs() {
				p.notes.add("%s: the policy also restricts later Jobs with the same labels, such as a chart's hooks", g.caller)
			}
			p.notePolicies(g, network.Policies)
			policies = append(policies, allowed.buildPolicies(o.Query.Namespace, g, o.Cilium)...)
		}
	}
	for caller := range o.calls {
		if !hasGroup[caller] {
			p.notes.add("%s: no policy, because no pod is left to take the labels from; for a Job, keep a finished pod", caller)
		}
	}
	return Proposal{Policies: policies, Omitted: p.omitted.format(), Warnings: p.notes.format()}
}

// proposer holds the state of one call of Propose.
type proposer struct {
	Observation
	resolver
	notes, omitted notes
}

// notes holds the names that each message applies to. A message is a format with one %s.
type notes map[string][]string

func (n notes) add(format string, names ...string) { n[format] = append(n[format], names...) }

func (n notes) format() (out []string) {
	for format, names := range n {
		if slices.Sort(names); len(names) > 0 {
			out = append(out, text.SanitizeLine(fmt.Sprintf(format, strings.Join(slices.Compact(names), ", "))))
		}
	}
	slices.Sort(out)
	return out
}

// listAllowed returns false if a policy would block calls that the group is known to make.
func (p proposer) listAllowed(g *group) (a allowance, ok bool) {
	if g.conflict != "" {
		p.omitted.add("%s: the selector would also match other pods, so add a label that tells them apart", g.caller+" (like "+g.conflict+")")
		return a, false
	}
	a = allowance{targets: map[target]bool{}, notes: notes{}}
	for _, caller := range slices.Sorted(maps.Keys(g.callers)) {
		for _, c := range p.calls[caller] {
			hasAnswered := c.Unanswered < c.Opened || c.Open > 0
			if c.Kind == model.OutsideOther {
				p.omitted.add("%s: some destinations are beyond a limit, and only counted as other", g.caller)
				return a, false
			} else if !hasAnswered && !slices.ContainsFunc(p.Allow, func(name string) bool { return hasName(c, name) }) {
				a.notes.add("%s: never answered, and left out; --allow adds a destination", describeCall(c))
			} else if reason := p.allowCall(&a, c); reason != "" {
				p.omitted.add("%s: "+reason, g.caller+" (calls "+describeCall(c)+")")
				return a, false
			}
		}
	}
	p.allowDNS(&a, g, p.nameservers)
	p.allowBackends(&a)
	p.allowIngresses(&a)
	for format, names := range a.notes {
		p.notes.add(format, names...)
	}
	return a, true
}

func describeCall(c model.OutsideCalls) string {
	return outside.FormatDestination(c.OutsideKey) + " port " + outside.FormatPort(c.OutsideKey)
}

// noteWindow warns if the rows cover less than a day, and so may lack the calls of a daily task.
func (p proposer) noteWindow(g *group) {
	window := min(cmp.Or(p.windows[g.caller], model.OutsideRetention), p.registrarAge, cmp.Or(p.Query.Since, model.OutsideRetention))
	if window >= model.OutsideRetention {
		return
	}
	age := "less than an hour"
	if window >= time.Hour {
		age = text.FormatCount(int(window/time.Hour), "hour")
	}
	p.notes.add("%s: observed without a gap for "+age+", so the policy may block rarer calls", g.caller)
}

// noteStart warns if the calls of init containers and other startup code are unknown. A policy that blocks them does no harm until
// the next pod fails to start.
func (p proposer) noteStart(g *group) {
	if !slices.ContainsFunc(g.members, func(m member) bool { return !m.missesStart }) {
		p.notes.add("%s: started before the observed period, so the policy may block calls at startup; restart a pod, and propose again", g.caller)
	}
}

// notePolicies warns of other egress policies, because a call passes if any policy allows it.
func (p proposer) notePolicies(g *group, policies []networkingv1.NetworkPolicy) {
	for _, other := range policies {
		isReplaced := other.Name == g.name && !p.Cilium
		if !isReplaced && slices.Contains(other.Spec.PolicyTypes, networkingv1.PolicyTypeEgress) && g.overlaps(&other.Spec.PodSelector) {
			p.notes.add("NetworkPolicy %s: selects the same pods, which may then make the calls that either policy allows", other.Name)
		}
	}
}

// SelectServices returns a function that reports whether Propose needs a Service.
func (o Observation) SelectServices() func(*corev1.Service) bool {
	keys, addresses := map[model.ServiceKey]bool{{Namespace: metav1.NamespaceDefault, Name: apiServerName}: true}, map[netip.Addr]bool{}
	for _, server := range o.nameservers {
		addresses[server.Addr()] = true
	}
	for _, calls := range o.calls {
		for _, c := range calls {
			keys[findServiceKey(c)] = true
			for _, address := range listAddresses(c) {
				addresses[address] = true
			}
		}
	}
	return func(s *corev1.Service) bool {
		return keys[model.ServiceKey{Namespace: s.Namespace, Name: s.Name}] || slices.ContainsFunc(listServiceAddresses(s), func(a netip.Addr) bool { return addresses[a] })
	}
}
