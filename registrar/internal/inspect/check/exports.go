package check

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

// ExportedPod is a local pod with the exports that need an entry in its access rule.
type ExportedPod struct {
	// Workload is the namespace/name under which the pod is counted.
	Workload string
	Exports  []model.PodExport
	Rule     access.Rule
	// Source is where the rule is written. It may be nil.
	Source *setting.RuleSource
	// Policy names a NetworkPolicy that restricts the pod's ingress, or is empty.
	Policy string
}

// checkExports reports the exports that a peer cannot call. A missing entry fails the check, because the peer would
// otherwise learn of it only during an outage. An entry that omits the peer may be intended.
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
		out.addExportedPod(e)
	}
	out.Problems, out.Warnings, out.Notes = limitLines(sortFindings(out.Problems)), limitLines(sortFindings(out.Warnings)), limitNotes(out.Notes)
	return out
}

func (c *Result) addExportedPod(p ExportedPod) {
	if refused := model.SelectRefused(p.Exports, p.Rule); len(refused) > 0 {
		c.add(true, p.describeMissingEntries(refused))
	}
	for _, e := range p.Exports {
		if p.Policy != "" {
			c.addNoteOnce(status.Note{Text: fmt.Sprintf("%s: NetworkPolicy %s must allow TCP port %d from the nodes to the pods of %s", e.Service, p.Policy, port.MeshInbound, p.Workload)})
		}
		if entry := p.Rule.Find(e.Port); !e.IsAdmittedBy(entry) {
			c.add(false, p.describeOmittedPeer(e, entry))
		}
	}
}

// describeMissingEntries returns one finding for all ports, because each command replaces the whole annotation.
func (p ExportedPod) describeMissingEntries(refused []model.PodExport) Finding {
	var ports []uint16
	var services, peers, numbers []string
	for _, e := range refused {
		ports, services, peers = append(ports, e.Port), append(services, e.Service), append(peers, e.Peer)
	}
	ports = slices.Compact(slices.Sorted(slices.Values(ports)))
	for _, number := range ports {
		numbers = append(numbers, "port "+strconv.Itoa(int(number)))
	}
	out := Finding{
		Cause: fmt.Sprintf("%s: the pods of %s refuse the calls of %s, because their access rule has no entry for %s",
			text.JoinNames(sortDistinct(services)), p.Workload, text.JoinNames(sortDistinct(peers)), text.JoinNames(numbers)),
		Detail: "another mesh needs an entry to call an exported Service or a pod with an ingress policy, and strict is not an entry",
		Fix:    "add entries that list the local callers and those such as " + formatExample(refused[0], "ns/NAMESPACE/sa/ACCOUNT"),
	}
	if command := p.Source.FormatOpening(ports); command != "" {
		out.Fix += ", or admit all of them: " + command
	}
	return out
}

func (p ExportedPod) describeOmittedPeer(e model.PodExport, entry access.Entry) Finding {
	out := Finding{Cause: fmt.Sprintf("%s: the access rule of %s admits no identity of %s to port %d", e.Service, p.Workload, e.Peer, e.Port)}
	account := "ns/NAMESPACE/sa/ACCOUNT"
	if i := slices.IndexFunc(entry.Callers.Identities, func(id access.Identity) bool { return strings.HasPrefix(string(id), "ns/") }); i >= 0 {
		account = string(entry.Callers.Identities[i])
		out.Detail = account + " means this mesh only"
	}
	out.Fix = fmt.Sprintf("add %s to the port's entry in %s", formatExample(e, account), entry.Origin)
	return out
}

func formatExample(e model.PodExport, account string) string {
	return "spiffe://" + e.TrustDomain + "/" + account
}
