package collect

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/unreachable"
)

// listUnreachable returns the addresses to which the connections of this node's pods are refused, sorted.
func (s *Sources) listUnreachable() (out []status.Unreachable) {
	for _, r := range s.ListRefusals() {
		u := status.Unreachable{
			Pod: r.Caller.Namespace + "/" + r.Caller.Name, Address: r.Address, Port: r.Port, Caller: r.Caller.Namespace + "/" + r.Caller.ReportedName(),
		}
		if r.Service != (model.ServiceKey{}) {
			u.Service, u.Target = r.Service.Whole().String(), r.Service.String()
		} else if server, ok := s.Kube.LookupAddress(r.Address); ok && server.Service == nil {
			u.Service, u.ServerPod = explain.FormatAccount(server.Identity), formatPodRef(server.Pod)
		} else {
			continue
		}
		out = append(out, u)
	}
	slices.SortFunc(out, func(a, b status.Unreachable) int {
		return cmp.Or(cmp.Compare(a.Pod, b.Pod), a.Address.Compare(b.Address), cmp.Compare(a.Port, b.Port))
	})
	return out
}

// isServiceRefused reports whether the caller's connections to the called port of a Service or a mesh hostname are refused.
func (s *Sources) isServiceRefused(f *explain.Facts, caller model.Pod) bool {
	return slices.ContainsFunc(s.ListRefusals(), func(r unreachable.Refusal) bool {
		return r.Caller.Netns == caller.Netns && f.DialsService(netip.AddrPortFrom(r.Address, r.Port))
	})
}
