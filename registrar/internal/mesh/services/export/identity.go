package export

import (
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
)

// offerDelay is how long the peers get to learn a Service's new identity, which usually takes a fraction of a second. Until then, their
// handshakes with its pods would fail. It must be shorter than the preStop delay that docs/guides/port-rollout.md recommends.
//
// Rejected: letting the peers accept every identity of the namespace, with which any of its pods could pose as the Service.
const offerDelay = 2 * time.Second

// dateIdentities returns the next value of offeredAt. A Service's first identities have no other pods to wait behind.
func (s Service) dateIdentities(identities []string) map[string]time.Time {
	out := make(map[string]time.Time, len(identities))
	for _, id := range identities {
		at, ok := s.offeredAt[id]
		if !ok && len(s.offeredAt) > 0 {
			at = time.Now().Add(offerDelay)
		}
		out[id] = at
	}
	return out
}

func isReady(ep services.EndpointView) bool { return ep.Ready && ep.State == services.MutualTLS }

// chooseEndpoints returns the test for the endpoints to which the ingress sends a port's connections. These are the ready pods,
// but a pod with a new identity waits while another pod can take its calls. A Deployment terminates its last old pod as soon as
// the new pod is ready, so a draining pod then keeps its calls. It sets HeldUntil.
func (s *Service) chooseEndpoints(number uint16, endpoints []services.EndpointView, former Service) func(services.EndpointView) bool {
	now := time.Now()
	isNew := func(ep services.EndpointView) bool { return s.offeredAt[ep.Identity].After(now) }
	held := slices.IndexFunc(endpoints, func(ep services.EndpointView) bool { return isReady(ep) && isNew(ep) })
	if held < 0 {
		return isReady
	}
	isKnown := func(ep services.EndpointView) bool { return isReady(ep) && !isNew(ep) }
	isDraining := func(ep services.EndpointView) bool {
		wasUsed := func(o Endpoint) bool { return o.Port == number && o.Pod == ep.Pod && o.Ready }
		return ep.Draining && ep.State == services.MutualTLS && !isNew(ep) && slices.ContainsFunc(former.Endpoints[ep.Target.Addr()], wasUsed)
	}
	for _, isUsed := range []func(services.EndpointView) bool{isKnown, isDraining} {
		if slices.ContainsFunc(endpoints, isUsed) {
			s.HeldUntil = s.offeredAt[endpoints[held].Identity]
			return isUsed
		}
	}
	return isReady
}
