package console

import (
	"cmp"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// joinWorkloads gives a workload the card and the page of a service that has only its pods. The metrics count the
// calls to that service under another name than the workload's own calls, which would break a chain of calls in two.
// It prefers a service that is called, and then one with a ClusterIP.
func (v *view) joinWorkloads(services []reading.Service, flows []traffic.Stats) {
	isCalled := map[string]bool{}
	for _, f := range flows {
		isCalled[v.names.RenameServer(f.Flow)] = true
	}
	rank := func(s reading.Service) int {
		return slices.Index([]bool{isCalled[s.Key] && !s.IsHeadless(), isCalled[s.Key], !s.IsHeadless(), true}, true)
	}
	services = slices.SortedStableFunc(slices.Values(services), func(a, b reading.Service) int { return rank(a) - rank(b) })
	for _, s := range services {
		if name := v.names.FindOtherName(s.Key); name != "" && v.services[name] == nil && v.fronts[name] == "" {
			v.fronts[name] = s.Key
			v.services[s.Key].workload = name
		}
	}
}

// findPage returns the key of the service that shows a name in the metrics.
func (v *view) findPage(name string) string {
	name = v.names.Rename(name)
	return cmp.Or(v.fronts[name], name)
}

// nameCaller returns the edgeKey.Caller for a caller in the metrics.
func (v *view) nameCaller(caller string) string {
	return cmp.Or(v.names.Rename(caller), unidentifiedCaller)
}

// findCaller returns the caller of a refusal. A server's node knows only its ServiceAccount, which stands for the only workload
// that has it and calls that port.
func (v *view) findCaller(key edgeKey) string {
	account := key.Caller
	var found []string
	for _, key.Caller = range v.names.ListUsers(account) {
		if e := v.edges[key]; e != nil && e.hasFlow {
			found = append(found, key.Caller)
		}
	}
	if key.Caller = account; len(found) != 1 || v.edges[key] != nil && v.edges[key].hasFlow {
		return account
	}
	return found[0]
}

// listIdentities returns the identities of a service's pods.
func (v *view) listIdentities(s *serviceView) (identities []string) {
	for _, name := range append(v.names.ListWorkloads(s.Key), s.Key) {
		identities = traffic.AddNames(identities, v.names.ListIdentities(name)...)
	}
	return identities
}

// describeRefusal adds the identities that a rule needs to admit a denied caller.
func (v *view) describeRefusal(r traffic.RefusalStats, e *edge) refusalView {
	out := refusalView{RefusalStats: r, Edge: e}
	if r.Reason == outcome.ReasonNotAllowed {
		out.Identities = v.names.ListIdentities(e.Caller)
	}
	return out
}

// findCallerCard returns the card at which the edge starts.
func (e *edge) findCallerCard() cardKey { return newCardKey(cmp.Or(e.callerPage, e.Caller), false) }

// noteService moves a Service's name to a note if the card has no room for it beside the name of its workload.
func (v *view) noteService(c *cardView, key cardKey) {
	if s := v.services[key.name]; s != nil && !key.stray && s.workload != "" && c.Name.Text == s.Name() && !fitsWidth(s.Name(), nameWidth, nameSize) {
		c.Name.Text = strings.TrimPrefix(s.workload, key.group+"/")
		c.Notes = appendNote(c.Notes, "quiet", strings.TrimPrefix(s.Key, key.group+"/"), "The service "+s.Key)
	}
}

// Name returns the service's key without its namespace. It follows the name of the service's workload if that differs.
func (s *serviceView) Name() string {
	prefix := extractNamespace(s.Key) + "/"
	if s.workload == "" {
		return strings.TrimPrefix(s.Key, prefix)
	}
	return strings.TrimPrefix(s.workload, prefix) + " (" + strings.TrimPrefix(s.Key, prefix) + ")"
}
