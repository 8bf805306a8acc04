package audit

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/authority"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

// Proposal is the rule that admits exactly the callers that got through to a service. `access --propose -o json` prints
// a list of them.
type Proposal struct {
	Namespace string    `json:"namespace"`
	Service   string    `json:"service"`
	Since     time.Time `json:"since,omitzero"`
	// Parents are the services whose routes lead to this service, and whose proposals the rule follows.
	Parents []string `json:"parents,omitempty"`
	// Components are the components with this shared name, whose callers the rule admits too.
	Components []string `json:"components,omitempty"`
	// Key and Value are the Namespace's annotation, and Command is the shell command that sets it. They are empty if
	// nobody called, or if the callers do not fit into a rule.
	Key     string `json:"key,omitempty"`
	Value   string `json:"value,omitempty"`
	Command string `json:"command,omitempty"`
	// DryRunCommand sets the same rule as a dry run.
	DryRunCommand string `json:"-"`
	// ClosedPorts are the known ports that admit callers now, and that the rule closes.
	ClosedPorts []uint16 `json:"closedPorts,omitempty"`
	// Problems say why the rule is missing, why it could refuse a caller that got through, or which closed path it opens.
	Problems []string `json:"problems,omitempty"`
	// Warnings are for the person who reviews the rule.
	Warnings []string `json:"warnings,omitempty"`
}

// Propose returns a proposal for each service, and for the name that components share. kubectlFlags select the cluster in the commands.
func (r Report) Propose(now time.Time, kubectlFlags ...string) []Proposal {
	all, ordered := drafts{}, make([]*draft, len(r.Services))
	for i, s := range r.Services {
		ordered[i] = &draft{
			service: s, trustDomain: r.TrustDomain,
			Namespace: s.Namespace, Service: s.Name, Since: s.Since,
			Problems: slices.Concat(r.Problems, s.Problems), Warnings: slices.Concat(r.Warnings, r.listGaps(s, now), s.listWarnings(r.TrustDomain), r.listSharedAccounts(s)),
		}
		ordered[i].buildRule()
		all[model.ServiceKey{Namespace: s.Namespace, Name: s.Name}] = ordered[i]
	}
	all.passToBackends(r.Routes)
	ordered = append(ordered, all.addSharedKeys(ordered)...)
	slices.SortFunc(ordered, func(a, b *draft) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Service, b.Service))
	})
	for _, d := range ordered {
		d.warnOfComponentKeys()
		d.addCommand(kubectlFlags)
	}
	for _, d := range ordered {
		d.reviewComponents()
	}
	all.warnOfGaps(r.Routes)
	proposals := make([]Proposal, len(ordered))
	for i, d := range ordered {
		proposals[i] = d.Proposal
	}
	return proposals
}

// draft builds the proposal for one service.
type draft struct {
	Proposal
	service     Service
	trustDomain string
	ports       []portDraft
	// rule is nil if the callers do not fit into a rule.
	rule access.Rule
	// hasSharedKey is set for a component whose shared name gets a key. That key would open it to the callers of the other
	// components, so it needs its own key even if nobody has called it.
	hasSharedKey bool
	// parts are the drafts of Components.
	parts []*draft
}

// buildRule sets the rule for the callers that got through.
func (d *draft) buildRule() {
	var entries []string
	for _, port := range d.service.Ports {
		p := portDraft{Port: port, proposal: &d.Proposal, trustDomain: d.trustDomain}
		if p.selectCallers(); len(p.passed) > access.MaxCallers {
			d.addProblem("port %d had %d callers, and a rule can list %d; admit whole namespaces or address ranges, as in ns/shop/sa/* or 10.9.0.0/16",
				port.Number, len(p.passed), access.MaxCallers)
			return
		}
		entries, d.ports = append(entries, p.listEntries()...), append(d.ports, p)
	}
	d.parseRule(append(entries, "*=none"))
}

func (d *draft) parseRule(entries []string) {
	var err error
	if d.rule, err = access.Parse(strings.Join(entries, "; "), access.Origin{}); err != nil {
		d.addProblem("the callers do not fit in one rule: %v", err)
	}
}

// addCommand completes the proposal, unless it has no rule or no caller.
func (d *draft) addCommand(kubectlFlags []string) {
	hasPassed := slices.ContainsFunc(d.ports, func(p portDraft) bool { return len(p.passed) > 0 })
	switch {
	case d.rule == nil || !hasPassed && !hasCallers(d.rule) && !d.hasSharedKey:
		return
	case !authority.ValidLabel(d.Namespace) || !annotation.ValidName(d.Service):
		d.addProblem("%.100q cannot be part of a Namespace's key; write %s on the pods", d.service.String(), annotation.KeyAllow)
		return
	}
	for _, p := range d.ports {
		p.compareWithEnforced(d.rule.Find(p.Number))
		d.warnOfIdlePeers(p.Number)
		if !p.Undeclared && hasCallers(p.Entries) && !hasCallers(access.Rule{d.rule.Find(p.Number)}) {
			d.ClosedPorts = append(d.ClosedPorts, p.Number)
		}
	}
	d.Key, d.Value = annotation.FormatKey(annotation.KeyAllowPrefix, d.Service), d.rule.String()
	formatCommand := func(key string) string {
		return setting.JoinForShell(slices.Concat([]string{"kubectl"}, kubectlFlags, []string{"annotate", "namespace", d.Namespace, "--overwrite", key + "=" + d.Value}))
	}
	d.Command, d.DryRunCommand = formatCommand(d.Key), formatCommand(annotation.FormatKey(annotation.KeyDryRunPrefix, d.Service))
}

// warnOfIdlePeers names the peers that the rule locks out of an exported port. A peer that only fails over makes no calls
// until its own pods fail.
func (d *draft) warnOfIdlePeers(port uint16) {
	for _, e := range d.service.listExports(port, func(e model.PodExport, _ Rules) bool { return !e.IsAdmittedBy(d.rule.Find(port)) }) {
		d.Warnings = append(d.Warnings, fmt.Sprintf("port %d is exported to %s as %s, and this admits none of that mesh's identities; "+
			"add the callers that may call it or fail over to it, as in spiffe://%s/ns/NAMESPACE/sa/ACCOUNT", port, e.Peer, e.Service, e.TrustDomain))
	}
}

func (p *Proposal) addProblem(format string, args ...any) {
	p.Problems = append(p.Problems, fmt.Sprintf(format, args...))
}

// namesOneCaller reports whether a word of a rule admits the caller and nobody else. Another mesh could certify an ID
// that ends with "*", or that contains a second entry.
func namesOneCaller(word string, caller access.Caller, trustDomain string) bool {
	rule, err := access.Parse("*="+word, access.Origin{})
	if err != nil || strings.Contains(word, "*") || len(rule) != 1 {
		return false
	}
	c := rule[0].Callers
	return !c.AllowsEveryIdentity() && len(c.Identities)+len(c.Ranges) == 1 && c.Allows(caller, trustDomain)
}

// latePodGap ends a note about a pod that was not observed during the whole period of the report.
const latePodGap = "; its earlier plaintext clients are missing, as are those of any pod that it replaced"

// listGaps says why a service may have had more callers. The texts have no times, so that services can share them.
func (r Report) listGaps(s Service, now time.Time) (warnings []string) {
	switch {
	case !r.cutoff.IsZero() && s.Since.Equal(r.cutoff):
		warnings = append(warnings, "--since omits the earlier callers, and the rule refuses them")
	case now.Sub(s.Since) < Window-5*time.Minute: // the margin allows for the time that it took to query the nodes, and for their clocks
		warnings = append(warnings, "less than an hour of calls is known, because an Envoy started recently")
	}
	if s.NewestPod.After(s.Since) {
		warnings = append(warnings, "a pod joined the mesh recently"+latePodGap)
	}
	return warnings
}

// listSharedAccounts warns of each default ServiceAccount that a service's proposal admits.
func (r Report) listSharedAccounts(s Service) (warnings []string) {
	for _, p := range s.Ports {
		for _, seen := range p.Callers {
			word := seen.Caller.Format(r.TrustDomain)
			path, isDefault := strings.CutSuffix(word, "/sa/"+model.DefaultAccount)
			if !isDefault || !seen.GotThrough() {
				continue
			}
			message := word + " admits every mesh pod of that namespace without a serviceAccountName"
			if users := r.DefaultUsers[strings.TrimPrefix(path, "ns/")]; len(users) > 0 {
				message += ", including " + text.JoinNames(sortDistinct(users))
			}
			warnings = append(warnings, message+"; give the caller its own ServiceAccount, and propose again with --since")
		}
	}
	return sortDistinct(warnings)
}

func (s Service) listWarnings(trustDomain string) []string {
	var revoked, unchecked, captured, inherited, pods, addresses, uncarried []string
	for _, p := range s.Ports {
		for _, seen := range p.Callers {
			switch {
			case !seen.GotThrough():
				continue
			case seen.Pod != "" && seen.wasLastSeenBefore(seen.PodJoined):
				inherited = append(inherited, fmt.Sprintf("%s (%s)", seen.Pod, seen.Caller.Address))
			case seen.Pod != "" && seen.Captured && len(p.Uncarried) > 0:
				uncarried = append(uncarried, p.Uncarried...)
			case seen.Pod != "" && seen.Captured:
				captured = append(captured, fmt.Sprintf("%s (%s)", seen.Pod, seen.Caller.Address))
			case seen.Pod != "":
				pods = append(pods, fmt.Sprintf("%s (%s)", seen.Pod, seen.Caller.Address))
			case seen.IsPlaintext():
				addresses = append(addresses, seen.Caller.Address.String())
			}
			call := fmt.Sprintf("%.100s on port %d", seen.Caller.Format(trustDomain), p.Number)
			switch seen.Verdict {
			case Refused:
				if !slices.ContainsFunc(p.Entries, hasRequests) { // otherwise the proposal refuses it too, or has a problem
					revoked = append(revoked, call)
				}
			case Unknown:
				unchecked = append(unchecked, call)
			case Allowed, DependsOnRequest, WouldBeRefused:
			}
		}
	}
	var warnings []string
	warn := func(format string, names []string) {
		if len(names) > 0 {
			warnings = append(warnings, fmt.Sprintf(format, text.JoinNames(sortDistinct(names))))
		}
	}
	warn("this admits callers that were allowed earlier and that the current rule refuses: %s", revoked)
	warn("no pod with a known rule has this name now, but the key also applies to renamed pods, whose current rule may refuse these callers: %s", unchecked)
	warn("the addresses of these mesh pods called in plaintext, so the rule admits both their addresses and their identities: %s; "+
		"restart or reconnect the pods, and remove the addresses only if `access --since` then shows no plaintext from these workloads", captured)
	warn("this admits the addresses of mesh pods, which change when the pods are replaced, because %s; change that, or admit the pod range", uncarried)
	warn("these pods joined the mesh after the last call from their addresses, so earlier pods may have made the calls: %s; "+
		"remove such a pod's address and identity unless it is a caller", inherited)
	warn("these pods call in plaintext, and get new addresses when they are replaced: %s; bring their calls into the mesh, or admit the pod range", pods)
	warn("these addresses call in plaintext: %s; if they can change, admit their range", addresses)
	return warnings
}
