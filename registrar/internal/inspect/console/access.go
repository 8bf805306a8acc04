package console

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
)

// maxShownEntries limits the entries of a rule on the overview, and maxShownCallers limits the callers of each entry.
const maxShownEntries, maxShownCallers = 4, 2

const exceptByHostname = ", except by hostname"

// callersView is a list of callers that some pods of a service admit to a port.
type callersView struct {
	// Callers is the list as it is written in a rule, and Origin is where.
	Callers, Origin string
	// DryRun is the list that the dry run proposes, if it differs.
	DryRun string
	// entry is the source of Callers. suffix follows its last request entry.
	entry  access.Entry
	suffix string
	// exceptPeers follows suffix. It concerns no caller of this mesh.
	exceptPeers string
	// IsUnknown is set if the rule in force is not known. Origin then says why.
	IsUnknown bool
}

// IsRestricted reports whether an access rule is known to limit the callers.
func (c callersView) IsRestricted() bool {
	return !c.IsUnknown && (!c.entry.Callers.Anyone || len(c.entry.Requests) > 0 || c.suffix != "")
}

// ListEntries returns the entries of the rule. It omits some entries and callers, but never part of a path, unless the page
// belongs to a service.
func (c callersView) ListEntries(page *serviceView) []string {
	shown := truncateList(maxShownEntries, formatEntries(c.entry, maxShownCallers))
	if page != nil {
		shown.Rows = formatEntries(c.entry, 0)
	} else if shown.More > 0 {
		shown.Rows = append(shown.Rows, fmt.Sprintf("and %d more", shown.More))
	}
	shown.Rows[len(shown.Rows)-1] += c.suffix + c.exceptPeers
	return shown.Rows
}

// addAccess adds the nodes' access rules and plaintext counts to the services.
func (v *view) addAccess(readings []reading.Reading) {
	byNode := map[string]reading.Reading{}
	var counts []status.PlaintextCount
	for _, r := range readings {
		byNode[r.Node], counts = r, append(counts, r.Plaintext...)
	}
	v.plaintext = status.SumPlaintext(counts)
	for _, c := range v.plaintext {
		s := v.ensureService(c.Service)
		s.Plaintext = append(s.Plaintext, c)
	}
	slices.SortStableFunc(v.plaintext, func(a, b status.PlaintextCount) int { return cmp.Compare(b.Admitted, a.Admitted) })
	for _, s := range v.services {
		for _, pod := range s.Pods {
			for _, port := range pod.Ports {
				own := cmp.Or(port.Target, port.Number)
				s.addCallers(port.Number, describeCallers(byNode[pod.Node], pod, own))
				s.addPodSettings(port.Number, byNode[pod.Node], pod.Name, own)
			}
		}
	}
}

// addAddressPorts adds the rules and settings of the ports that are called at pod IPs, and that no service has.
func (v *view) addAddressPorts() {
	for _, r := range v.nodes {
		for _, w := range r.Workloads {
			for _, number := range w.Ports { // calls to a port that several workloads have stay under their ServiceAccount
				if len(w.Names) > 0 {
					key := traffic.Flow{Service: w.Names[len(w.Names)-1], Port: formatPort(number)}
					v.services[v.findPage(v.names.RenameServer(key))].addAddressPort(r, w.Pod, number)
				}
			}
			if s := v.services[v.findPage(w.ReportedName)]; s != nil {
				for _, p := range s.Ports {
					number, _ := strconv.ParseUint(p.Port, 10, 16)
					s.addAddressPort(r, w.Pod, uint16(number))
				}
			}
		}
	}
}

// addAddressPort adds a pod to the port with this number, if it is raw TCP and known only from its calls. s may be nil.
func (s *serviceView) addAddressPort(r reading.Reading, pod string, number uint16) {
	if s == nil {
		return
	}
	if p := s.byPort[formatPort(number)]; p != nil && p.Unlisted && p.IsRawTCP() {
		p.ByAddress = true
		s.addCallers(number, describeCallers(r, reading.Pod{Name: pod}, number))
		s.addPodSettings(number, r, pod, number)
	}
}

// addCallers adds one pod's callers to a port of the service.
func (s *serviceView) addCallers(number uint16, c callersView) {
	isSame := func(o callersView) bool {
		return o.Callers == c.Callers && o.Origin == c.Origin && o.DryRun == c.DryRun
	}
	if p := s.byPort[formatPort(number)]; p != nil && !slices.ContainsFunc(p.MayCall, isSame) {
		p.MayCall = append(p.MayCall, c)
	}
}

// describeCallers returns who may call a port of a pod, according to the reading of the pod's node.
func describeCallers(r reading.Reading, pod reading.Pod, port uint16) callersView {
	a := r.Access[pod.Name]
	switch {
	case r.Time.IsZero() && pod.Node != "": // an endpoint without a node is not a pod, and has no rule
		return callersView{Callers: unknown, IsUnknown: true, Origin: "the pod's node has not responded"}
	case !a.Problem.IsZero():
		return callersView{Callers: unknown, IsUnknown: true, Origin: a.Problem.String()}
	}
	entry := a.Rule.Find(port)
	out := callersView{Callers: formatCallers(entry), Origin: entry.Origin.String(), entry: entry}
	if a.HostnameRefusal != "" {
		out.suffix = exceptByHostname
		out.Origin = a.HostnameRefusal
	}
	for _, e := range a.RefusedExports {
		if e.Port == port {
			out.exceptPeers += ", except from " + e.Peer + " to " + e.Service
			out.Origin += "; " + e.DescribeRefusal()
		}
	}
	out.Callers += out.suffix + out.exceptPeers
	if proposed := a.DryRun.Find(port); len(a.DryRun) > 0 && !proposed.HasSameCallers(entry) {
		out.DryRun = formatCallers(proposed)
	}
	return out
}

// formatCallers returns a port's callers, followed by its request entries without the port's number.
func formatCallers(e access.Entry) string { return strings.Join(formatEntries(e, 0), "; ") }

// formatEntries returns the parts of formatCallers. Each names at most limit callers, or all if limit is 0.
func formatEntries(e access.Entry, limit int) (lists []string) {
	for _, r := range slices.Backward(e.ListRequests()) {
		callers := strings.Fields(r.Callers.String())
		if limit > 0 && len(callers) > limit {
			callers = append(callers[:limit], "…")
		}
		lists = append(lists, strings.TrimPrefix(r.Name()+"="+strings.Join(callers, " "), "="))
	}
	return lists
}
