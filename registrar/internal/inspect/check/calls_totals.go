package check

import (
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
)

// portFlows holds the flows of each service and port. Envoy counts one caller's calls in several flows if the port has
// plaintext endpoints, or gets both requests and raw TCP.
type portFlows map[[2]string][]traffic.Recent

// groupByPort omits the partial flows, whose calls the caller's node counts too, and the silent connections, which may not
// have succeeded.
func groupByPort(recent []traffic.Recent) portFlows {
	out := portFlows{}
	for _, r := range recent {
		if key := [2]string{r.Service, r.Port}; !r.Partial && (!r.Silent || r.Failed > 0) {
			out[key] = append(out[key], r)
		}
	}
	return out
}

// listSince returns the flows of r's port that have had calls in r's interval or later. Earlier successes excuse nothing.
func (p portFlows) listSince(r traffic.Recent) (out []traffic.Recent) {
	for _, o := range p[[2]string{r.Service, r.Port}] {
		if !o.Time.Before(r.Time) {
			out = append(out, o)
		}
	}
	return out
}

// addCallerTotals adds the caller's other calls to the same port to r.Calls and r.Failed.
func (p portFlows) addCallerTotals(r traffic.Recent) traffic.Recent {
	if r.Partial {
		return r
	}
	// The requests to other backends say nothing about the port's own pods.
	if findMainFailure(r.Failures).IsFromRoute() {
		r.Calls += r.Forwarded
	}
	for _, o := range p.listSince(r) {
		if o.Caller == r.Caller && o.Flow != r.Flow {
			r.Calls, r.Failed = r.Calls+o.Calls, r.Failed+o.Failed
		}
	}
	return r
}

// judgeLimited is like judgeDenials, for the requests over a rate limit. A few of them get a note.
func (j callJudge) judgeLimited(r traffic.Recent) (finding callFinding, ok bool) {
	finding = callFinding{Healthy, r.Service, r.Port, "some recent", "were rate limited", outlook{}}
	if r.Limited > r.Calls {
		finding.health, finding.amount, finding.fix = Warning, "most of the recent", "unless that is intended, slow the caller down, or raise the limit (`explain` names it)"
	}
	if r.Undated {
		finding.outlook = outlook{undatedDetail, repeatFix}
	}
	return finding, r.Limited > 0 && j.now.Sub(r.Time) <= callWarningTimeout && j.localCallers[r.Caller]
}

// judgeDenials warns if the mesh denies a flow's requests, and most of the node's calls to the port do not get through.
// Denials are a rule's purpose, so they never fail the check.
func (j callJudge) judgeDenials(r traffic.Recent) (finding callFinding, ok bool) {
	if r.Denied == 0 || j.now.Sub(r.Time) > callWarningTimeout || !j.localCallers[r.Caller] {
		return callFinding{}, false
	}
	var lost, served uint64
	for _, o := range j.flows.listSince(r) {
		lost, served = lost+o.Denied+o.Failed, served+o.Calls-o.Failed
	}
	finding = callFinding{Warning, r.Service, r.Port, "most of the recent", "were refused", outlook{fix: "unless that is intended, admit the caller in the access rule (`explain` names the rule)"}}
	if r.Peer != "" {
		finding.fix = "unless that is intended, admit the caller's spiffe:// identity in " + r.Peer + ", to which the port has failed over"
	}
	if r.Undated {
		finding.outlook = outlook{undatedDetail, repeatFix}
	}
	return finding, lost > served
}
