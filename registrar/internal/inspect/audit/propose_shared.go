package audit

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/routeaccess"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// A registrar of v0.6.0 ignores the keys for components. Without a key for their shared name, its pods would be open.

// findSharedName returns the main name of a component's pods. Only the name of a component without pods can be too short.
func (s Service) findSharedName() string {
	return cmp.Or(findMainName(s.Keys), annotation.CutComponent(s.Name))
}

// findMainName returns the pods' first name that is not a component's, or "".
func findMainName(choices []KeyChoice) string {
	for _, c := range choices {
		if c.Main != "" {
			return c.Main
		}
	}
	return ""
}

// addSharedKeys makes the proposal for each shared name admit what its components' proposals admit, and returns the drafts that
// it has created for that.
func (all drafts) addSharedKeys(ordered []*draft) (added []*draft) {
	components := map[model.ServiceKey][]*draft{}
	for _, d := range ordered {
		if annotation.IsComponentName(d.Service) {
			key := model.ServiceKey{Namespace: d.Namespace, Name: d.service.findSharedName()}
			components[key] = append(components[key], d)
		}
	}
	for key, parts := range components {
		if !slices.ContainsFunc(parts, func(d *draft) bool { return hasCallers(d.rule) }) {
			continue
		}
		if all[key] == nil {
			all[key] = &draft{Namespace: key.Namespace, Service: key.Name, trustDomain: parts[0].trustDomain}
			all[key].buildRule()
			added = append(added, all[key])
		}
		all[key].coverComponents(parts)
	}
	return added
}

// coverComponents adds the components' rules to the rule for their shared name.
func (d *draft) coverComponents(parts []*draft) {
	d.parts = parts
	rules := []access.Rule{d.rule}
	for _, part := range parts {
		for _, warning := range part.Warnings {
			d.warnOnce(warning)
		}
		d.Components, d.Since, rules = append(d.Components, part.Service), pickLater(d.Since, part.Since), append(rules, part.rule)
		part.hasSharedKey = true
	}
	if d.rule != nil {
		d.reviewPlainPods()
		d.parseRule(uniteRules(rules))
	}
}

// reviewComponents reports the components whose problems also affect the shared key, which opens the same paths. The callers
// that only a component's rule refuses do not affect it.
func (d *draft) reviewComponents() {
	var incomplete []string
	for _, part := range d.parts {
		if len(part.Problems) > 0 {
			incomplete = append(incomplete, part.Service)
		}
		part.reviewSharedCallers(d.service)
	}
	if len(incomplete) > 0 {
		d.addProblem("this depends on the incomplete proposal for %s", text.JoinNames(sortDistinct(incomplete)))
	}
}

// listRefused returns the calls that got through to another service, on a port that this service has too, and that the rule refuses.
func (d *draft) listRefused(other Service) (refused []access.Call) {
	if d.rule == nil {
		return nil
	}
	for _, p := range other.Ports {
		if !slices.ContainsFunc(d.service.Ports, func(own Port) bool { return own.Number == p.Number }) {
			continue
		}
		for _, seen := range p.Callers {
			call := access.Call{Port: p.Number, Caller: seen.Caller, TrustDomain: d.trustDomain}
			if seen.GotThrough() && d.rule.Decide(call).Result == access.Refused {
				refused = append(refused, call)
			}
		}
	}
	return refused
}

func describeCaller(call access.Call) string {
	return fmt.Sprintf("%.100s on port %d", call.Caller.Format(call.TrustDomain), call.Port)
}

// reviewPlainPods reports the components' callers that the shared key also admits to pods without a component, which read no other key.
func (d *draft) reviewPlainPods() {
	if findMainName(d.service.Keys) == "" {
		return
	}
	var added, opened []string
	for _, part := range d.parts {
		for _, call := range d.listRefused(part.service) {
			if slices.ContainsFunc(d.service.Rules, func(r Rules) bool { return r.Rule.Decide(call).Result == access.Refused }) {
				opened = append(opened, describeCaller(call))
			} else {
				added = append(added, describeCaller(call))
			}
		}
	}
	const fix = "give those pods the label app.kubernetes.io/component"
	if len(opened) > 0 {
		d.addProblem("this admits callers that the pods without a component refuse now: %s; %s", text.JoinNames(sortDistinct(opened)), fix)
	}
	if len(added) > 0 {
		d.warnOnce(fmt.Sprintf("this also admits the components' callers to the pods without a component: %s; %s", text.JoinNames(sortDistinct(added)), fix))
	}
}

// reviewSharedCallers reports the callers that a component's rule refuses, and that were counted under its shared name. They may
// have called the component, on a node of v0.6.0 or before that node's upgrade.
func (d *draft) reviewSharedCallers(shared Service) {
	var refused []string
	for _, call := range d.listRefused(shared) {
		refused = append(refused, describeCaller(call))
	}
	switch {
	case len(refused) == 0:
	case findMainName(shared.Keys) != "": // a node that knows components has other pods with that name
		d.warnOnce(fmt.Sprintf("this refuses callers of the pods named %s, which may include this component's until they are upgraded or replaced: %s",
			shared.Name, text.JoinNames(refused)))
	default:
		d.addProblem("this refuses callers that v0.6.0 counted for all of %s: %s; finish the upgrade, and then omit earlier calls with --since",
			shared.Name, text.JoinNames(refused))
	}
}

// uniteRules returns the entries of a rule that admits each request that one of the proposed rules admits.
func uniteRules(rules []access.Rule) (entries []string) {
	var numbers []uint16
	for _, e := range slices.Concat(rules...) {
		if e.Port != access.OtherPorts && !slices.Contains(numbers, e.Port) {
			numbers = append(numbers, e.Port)
		}
	}
	for _, number := range numbers {
		var requests []access.RequestEntry
		for _, rule := range rules {
			for _, r := range rule.Find(number).ListRequests() {
				if !containsName(requests, r) {
					requests = append(requests, r)
				}
			}
		}
		for _, r := range requests {
			entries = append(entries, NameEntry(number, r)+"="+uniteCallers(rules, number, r))
		}
	}
	return append(entries, "*=none")
}

// uniteCallers returns the callers that any of the rules admits to the requests of r, as they are written in a rule.
func uniteCallers(rules []access.Rule, number uint16, r access.RequestEntry) string {
	var words []string
	for _, rule := range rules {
		if len(rule) == 0 { // a missing proposal admits nobody, unlike a missing rule
			continue
		}
		if deciding, _ := routeaccess.FindEntry(rule.Find(number).ListRequests(), r); !deciding.Callers.Equal(access.Callers{}) {
			words = append(words, strings.Fields(deciding.Callers.String())...)
		}
	}
	return cmp.Or(strings.Join(sortDistinct(words), " "), "none")
}

// warnOfComponentKeys reports that a pod with a mesh hostname, which is listed under its main name, has a key that comes first.
func (d *draft) warnOfComponentKeys() {
	for _, c := range d.service.Keys {
		for _, n := range c.Names {
			if annotation.IsComponentName(n.Name) && n.Key == KeyApplies && !annotation.IsComponentName(d.Service) {
				d.warnOnce(n.formatKey() + " takes precedence for some of these pods; change or remove that key too")
			}
		}
	}
}
