package check

import (
	"fmt"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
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

// ExportedPort is a local pod's target port behind an exported Kubernetes Service.
type ExportedPort struct {
	Export model.Export
	// Workload is the namespace/name under which the pod is counted. TrustDomain is this mesh's.
	Workload, TrustDomain string
	Target                uint16
	Access                model.PodAccess
	// Policy names a NetworkPolicy that restricts the pod's ingress, or is empty.
	Policy string
}

// checkExports warns of exported Kubernetes Services that a peer cannot call, or can call without any rule.
func checkExports(f NodeFacts) *Result {
	out, total := &Result{}, len(f.Exported)
	var peers []status.Peer
	if f.Status.Federation != nil {
		peers = f.Status.Federation.Peers
	}
	for _, p := range peers {
		for _, o := range p.Offers {
			if strings.Count(o.Service, ".") < 2 { // a mesh hostname's export is service.namespace, without .svc
				continue
			}
			total++
			for _, problem := range o.Problems {
				out.add(false, newFinding(fmt.Sprintf("the export of %s to %s has a problem", o.Service, p.Name), problem))
			}
		}
	}
	if total == 0 {
		return nil
	}
	for _, e := range f.Exported {
		out.addExportedPort(e)
	}
	out.Warnings, out.Notes = limitLines(sortFindings(out.Warnings)), limitNotes(out.Notes)
	return out
}

func (c *Result) addExportedPort(e ExportedPort) {
	name, allowNodes := e.Export.Service.ExportName(), fmt.Sprintf("allow TCP port %d from the nodes", port.MeshInbound)
	entry, example := e.Access.Rule.Find(e.Target), "spiffe://"+e.Export.TrustDomain+"/ns/NAMESPACE/sa/ACCOUNT"
	decides := func(o access.Entry) bool { return o.Port == e.Target || o.Port == access.OtherPorts }
	switch {
	case e.Policy != "" && e.Access.RefusesPeers():
		c.add(false, Finding{
			Cause:  fmt.Sprintf("%s: the pods of %s refuse the calls of %s", name, e.Workload, e.Export.Peer),
			Detail: "they come from nodes and would bypass NetworkPolicy " + e.Policy,
			Fix:    fmt.Sprintf("give the pods an access rule, such as %s='*=anyone', and %s in the policy", annotation.KeyAllow, allowNodes),
		})
		return
	case e.Policy != "" && !slices.ContainsFunc(e.Access.Rule, decides):
		c.add(false, Finding{
			Cause:  fmt.Sprintf("%s: every identity of %s can reach port %d of %s", name, e.Export.Peer, e.Target, e.Workload),
			Detail: "the calls come from nodes, so NetworkPolicy " + e.Policy + " cannot select them, and the access rule omits the port",
			Fix:    fmt.Sprintf("add an entry for port %d to the rule, and %s in the policy", e.Target, allowNodes),
		})
	case e.Policy != "":
		c.addNoteOnce(status.Note{Text: fmt.Sprintf("%s: NetworkPolicy %s must %s to the pods of %s", name, e.Policy, allowNodes, e.Workload)})
	}
	if !slices.ContainsFunc(e.Access.Rule, func(o access.Entry) bool { return o.Origin.Key != annotation.KeyStrict }) { // strict admits every peer
		c.add(false, Finding{
			Cause:  fmt.Sprintf("%s: every identity of %s can call the pods of %s, which have no access rule", name, e.Export.Peer, e.Workload),
			Detail: "the rule of a Service in " + e.Export.Peer + " does not apply to calls that fail over",
			Fix:    fmt.Sprintf("give the pods a rule that lists callers such as %s, or %s='*=anyone' to admit all", example, annotation.KeyAllow),
		})
	}
	if e.admitsPeer(entry) {
		return
	}
	finding := Finding{Cause: fmt.Sprintf("%s: the access rule of %s admits no identity of %s to port %d", name, e.Workload, e.Export.Peer, e.Target)}
	if i := slices.IndexFunc(entry.Callers.Identities, func(id access.Identity) bool { return strings.HasPrefix(string(id), "ns/") }); i >= 0 {
		local := entry.Callers.Identities[i]
		finding.Detail = string(local) + " means this mesh only"
		example = "spiffe://" + e.Export.TrustDomain + "/" + string(local)
	}
	finding.Fix = fmt.Sprintf("add %s to the port's entry in %s", example, entry.Origin)
	c.add(false, finding)
}

// admitsPeer reports whether some identity of the peer may send some request.
func (e ExportedPort) admitsPeer(entry access.Entry) bool {
	isOfPeer := func(i access.Identity) bool {
		id, _ := i.Expand(e.TrustDomain)
		return strings.HasPrefix(id, "spiffe://"+e.Export.TrustDomain+"/")
	}
	return slices.ContainsFunc(entry.ListRequests(), func(r access.RequestEntry) bool {
		return r.Callers.AllowsEveryIdentity() || slices.ContainsFunc(r.Callers.Identities, isOfPeer)
	})
}
