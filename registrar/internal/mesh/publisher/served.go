package publisher

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Chains says which of an old Envoy's connections the current filter chains would still take, because that Envoy ignores
// changed listeners. A listener that is removed needs no such answer: every Envoy closes its connections.
type Chains struct{ Publisher *Publisher }

// IsServed reports whether the pod's current listeners have a filter chain for a call like this one, apart from the health
// of its port. It is true while Envoy does not get those listeners.
func (c Chains) IsServed(call model.OpenCall) bool {
	p := c.Publisher
	p.mu.Lock()
	defer p.mu.Unlock()
	lp := p.pods.byKey[p.pods.byNetns[call.Netns]]
	if p.cache.Held() || !lp.hasKnownFilters() {
		return true
	}
	return lp.serves(call, p.cfg.TrustDomain)
}

// serves implements IsServed. own is this mesh's trust domain.
func (lp localPod) serves(call model.OpenCall, own string) bool {
	class := port.ClassHTTP
	if call.IsRawTCP {
		class = port.ClassTCP
	}
	if call.ByHostname && !slices.ContainsFunc(lp.pod.Ports, func(pt port.Port) bool { return pt.Number == call.Port && pt.Protocol.Class() == class }) {
		return false
	}
	// Only this mesh's chains admit a certificate that has no single SPIFFE ID.
	id, isSPIFFE := strings.CutPrefix(call.CallerID, "spiffe://")
	trustDomain, _, _ := strings.Cut(id, "/")
	return !isSPIFFE || trustDomain == own || slices.ContainsFunc(lp.exports, func(e resource.Export) bool {
		return e.TrustDomain == trustDomain && e.Port == call.Port && e.IsKube() != call.ByHostname
	})
}

// HasCleartextIngress reports whether Envoy gets listeners for peers without TLS.
func (c Chains) HasCleartextIngress() bool {
	p := c.Publisher
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.exports.cleartext) > 0 && !p.cache.Held()
}

// FindCleartextUse names what a new connection to those listeners could call: the export of a tcp port, or the HTTP exports
// of a peer. It returns "" if the caller is not listed. isIngress is false if no such listener has the address local.
func (c Chains) FindCleartextUse(local, remote netip.AddrPort) (use string, isIngress bool) {
	p := c.Publisher
	p.mu.Lock()
	defer p.mu.Unlock()
	l := p.exports.cleartext[local.Port()]
	hasLocal := func(a netip.AddrPort) bool {
		listened := a.Addr().Unmap()
		return listened == local.Addr() || listened.IsUnspecified() && listened.Is4() == local.Addr().Is4()
	}
	if l == nil || !slices.ContainsFunc(p.exports.addresses, hasLocal) {
		return "", false
	}
	for _, c := range l.callers {
		if slices.ContainsFunc(c.Prefixes, func(listed netip.Prefix) bool { return listed.Contains(remote.Addr()) }) {
			return cmp.Or(l.cluster, c.Peer), true
		}
	}
	return "", true
}
