package publisher

import (
	"net/netip"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/projection"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Service is one service, as the status command shows it.
type Service = projection.View

// Services returns every known service, without endpoints, in key order.
func (p *Publisher) Services() []Service {
	p.mu.Lock()
	defer p.mu.Unlock()
	var out []Service
	for key := range p.engine.Services() {
		if v, ok := p.engine.Shape(key); ok {
			out = append(out, v)
		}
	}
	return out
}

// Route returns the cluster, with its endpoints, that traffic to a service's port is routed to. Port 0 means a
// request without a port. ok is false if the traffic is refused.
func (p *Publisher) Route(key model.ServiceKey, number uint16) (c projection.Cluster, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	v, known := p.engine.Shape(key)
	if !known {
		return c, false
	}
	if c, ok = v.Route(number); !ok {
		return c, false
	}
	return p.engine.Cluster(c.Name)
}

// FindHTTPPort returns the HTTP port that is reached at a service's VIP, a ClusterIP or a pod IP, or false if there is none.
func (p *Publisher) FindHTTPPort(at netip.AddrPort) (model.ServiceKey, port.Port, bool) {
	found, _ := p.kube.LookupAddress(at.Addr())
	if pt, _ := found.FindPort(at.Port()); pt.IsHTTP() {
		return pt.Service, port.Port{Number: pt.Number, Protocol: pt.Protocol}, true
	}
	if found.Service != nil {
		for _, pt := range found.Service.Ports {
			if pt.Number == at.Port() && pt.Protocol.Class() == port.ClassHTTP {
				return found.Service.Key, port.Port{Number: pt.Number, Protocol: pt.Protocol}, true
			}
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.engine.FindHTTPPort(at)
}

// FindRefusingPort returns the port at a ClusterIP or a VIP whose connections the kernel refuses while it has no ready pod.
func (p *Publisher) FindRefusingPort(at netip.AddrPort) (model.ServiceKey, port.Port, bool) {
	if b, ok := p.kube.FindBackends(at); ok {
		return b.Service, port.Port{Number: at.Port(), Protocol: b.Protocol}, true
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.engine.FindTCPPort(at)
}

// FindUpstreams is like the method of kube.Publisher, but also finds the raw TCP ports at VIPs.
func (p *Publisher) FindUpstreams(at netip.AddrPort) (service model.ServiceKey, upstreams []model.Upstream, ok bool) {
	if service, upstreams, ok = p.kube.FindUpstreams(at); ok {
		return service, upstreams, true
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	c, ok := p.engine.Cluster(at.String())
	for _, ep := range c.Endpoints {
		first, fallback := p.assignments.findDialAddresses(ep)
		for _, to := range []netip.AddrPort{first, fallback} {
			if to.IsValid() && ep.Health != model.Draining {
				upstreams = append(upstreams, model.Upstream{To: to, PodUID: ep.UID})
			}
		}
	}
	return c.ID.Service, upstreams, ok
}

// Others returns the numbers of healthy and draining endpoints of a service's port,
// without the endpoint that has this UID.
func (p *Publisher) Others(uid string, key model.ServiceKey, number uint16) (healthy, draining int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.engine.Others(uid, key, number)
}

// ListOwners returns the distinct values of model.OwnerKey among a service's endpoints, sorted.
func (p *Publisher) ListOwners(key model.ServiceKey) []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.engine.ListOwners(key)
}

// Asked returns how many unknown names Envoy has requested that are still remembered.
func (p *Publisher) Asked() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.engine.Asked()
}

// SubsetUsage describes the subsets of ports' pods that Envoy has requested.
type SubsetUsage struct {
	Count    int
	Excesses []model.Excess
}

// Subsets returns the current usage.
func (p *Publisher) Subsets() SubsetUsage {
	p.mu.Lock()
	defer p.mu.Unlock()
	return SubsetUsage{Count: p.engine.Subsets(), Excesses: p.engine.MatchedSubsets().ListExcesses()}
}

// Contested returns how many addresses are claimed by pods of several nodes.
func (p *Publisher) Contested() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.engine.Contested()
}

// FreeAddresses returns how many virtual addresses new services can get.
func (p *Publisher) FreeAddresses() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.engine.FreeAddresses()
}

// Count returns how many services are known.
func (p *Publisher) Count() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	n := 0
	for range p.engine.Services() {
		n++
	}
	return n
}
