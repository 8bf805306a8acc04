package check

import (
	"fmt"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/netpath"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

// IngressTest is a test connection from a local pod to the ingress of a peer to which a port can fail over.
type IngressTest struct {
	netpath.Attempt
	// Called is a Service with that failover which the pod's workload has called recently, or "".
	Called string
	// Policy names a NetworkPolicy that restricts the pod's egress, or is empty.
	Policy string
}

// checkFailovers reports the failovers that are in use or would not work. Only mistakes that nothing in the other mesh can
// resolve safely fail the check. The check of Kubernetes Services reports invalid entries.
func checkFailovers(f NodeFacts) *Result {
	out, total := &Result{}, len(f.UnlabeledFailovers)
	for _, key := range f.UnlabeledFailovers {
		p := setting.ReportUnlabeledFailover(key)
		out.add(false, Finding{Cause: p.Cause, Fix: p.Fix})
	}
	for _, s := range f.Status.KubeServices {
		for _, p := range s.Ports {
			switch failover := p.Failover; {
			case failover == nil:
				continue
			case failover.Obstacle == status.UnknownPeer: // the same finding for all ports, which sortFindings keeps once
				cause, fix := failover.ExplainObstacle(p.Port)
				out.add(true, Finding{Cause: fmt.Sprintf("%s cannot fail over to %s, because %s", s.Service, failover.Peer, cause), Detail: describePeers(f.Status.Federation), Fix: fix})
			case !failover.IsUsable():
				cause, fix := failover.DescribeUnusable(p.Port)
				out.add(failover.Obstacle == status.WithoutTLS, Finding{Cause: s.Service + ": " + cause, Fix: fix})
			case failover.Active && !failover.IsImport:
				out.add(false, describeActiveFailover(s, p))
			}
			if p.Failover.IsUsable() && !p.Failover.IsImport {
				out.addNoteOnce(status.Note{Text: s.Service + ": " + p.Failover.DescribePeerRules()})
			}
			total++
		}
	}
	if total == 0 {
		return nil
	}
	for _, test := range f.Ingresses {
		out.addIngressTest(test)
	}
	out.Problems, out.Warnings, out.Notes = limitLines(sortFindings(out.Problems)), limitLines(sortFindings(out.Warnings)), limitNotes(out.Notes)
	return out
}

func describeActiveFailover(s status.KubeService, p status.KubeServicePort) Finding {
	cause, fix := "it has no ready pod here", "run `explain` for the state of its pods"
	if len(s.Lost) > 0 {
		cause, fix = "the ServiceEndpoints of its ready pods are missing", "check the registrars on the nodes of "+text.JoinNames(s.Lost)
	}
	return Finding{Cause: fmt.Sprintf("%s: port %d has failed over to %s, because %s", s.Service, p.Port, p.Failover.Peer, cause), Fix: fix}
}

// describePeers names the peers that a failover can use. federation may be nil.
func describePeers(federation *status.Federation) string {
	if federation == nil || len(federation.Peers) == 0 {
		return "this mesh has no peers"
	}
	var names []string
	for _, p := range federation.Peers {
		names = append(names, p.Name)
	}
	slices.Sort(names)
	return "this mesh federates with " + strings.Join(names, ", ")
}

// addIngressTest warns only of known callers, because a policy may cut off any other pod deliberately.
func (c *Result) addIngressTest(test IngressTest) {
	switch reason, fix := test.Diagnose(); {
	case test.Result.IsFailure() && test.Called != "":
		c.add(false, Finding{Cause: fmt.Sprintf("%s cannot fail over for %s, because %s", test.Called, test.From, test.DescribeSymptom()), Detail: reason, Fix: fix})
	case test.Result.IsFailure():
		c.addNoteOnce(status.Note{Text: fmt.Sprintf("%s has made no recent call that can fail over, and cannot connect to %s", test.From, test.FormatTarget()), Cause: reason})
	case test.Result != model.DialConnected:
		c.add(false, Finding{Cause: fmt.Sprintf("%s from %s to %s", notChecked, test.From, test.FormatTarget()), Detail: test.Error, Kind: kindUnchecked})
	case test.Policy != "":
		c.addNoteOnce(status.Note{Text: fmt.Sprintf("NetworkPolicy %s restricts the egress of %s, but a test connection to %s passed", test.Policy, test.From, test.FormatTarget())})
	}
}
