package collect

import (
	"cmp"
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
)

// listUnreachable returns the pod IPs to which the connections of this node's pods are refused, sorted.
func (s *Sources) listUnreachable() (out []status.Unreachable) {
	for _, r := range s.ListRefusals() {
		if server, ok := s.Kube.LookupAddress(r.Address); ok && server.Service == nil {
			out = append(out, status.Unreachable{
				Pod: r.Caller.Namespace + "/" + r.Caller.Name, ServerPod: formatPodRef(server.Pod), Address: r.Address, Port: r.Port,
				Caller: r.Caller.Namespace + "/" + r.Caller.ReportedName(), Service: explain.FormatAccount(server.Identity),
			})
		}
	}
	slices.SortFunc(out, func(a, b status.Unreachable) int {
		return cmp.Or(cmp.Compare(a.Pod, b.Pod), a.Address.Compare(b.Address), cmp.Compare(a.Port, b.Port))
	})
	return out
}
