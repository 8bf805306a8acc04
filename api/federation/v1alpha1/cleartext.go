package federationv1alpha1

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/limit"
	"github.com/portolan-mesh/portolan/api/port"
)

// DefaultCleartextPort is the default of Config.CleartextPort.
const DefaultCleartextPort = 15480

// HTTPPort is the port of the ingress for HTTP without TLS.
func (c Config) HTTPPort() uint16 { return cmp.Or(c.CleartextPort, DefaultCleartextPort) }

// ExportsCleartext reports whether a peer may call anything without TLS.
func (c Config) ExportsCleartext() bool {
	return slices.ContainsFunc(c.Peers, func(p Peer) bool {
		return slices.ContainsFunc(p.Exports, func(e Export) bool { return e.Cleartext })
	})
}

// CallerPrefixes returns the valid entries of Callers as prefixes, in order.
func (p Peer) CallerPrefixes() []netip.Prefix {
	out := make([]netip.Prefix, 0, len(p.Callers))
	for _, text := range p.Callers {
		if prefix, err := netip.ParsePrefix(text); err == nil {
			out = append(out, prefix)
		} else if addr, err := netip.ParseAddr(text); err == nil {
			out = append(out, netip.PrefixFrom(addr.Unmap(), addr.Unmap().BitLen()))
		}
	}
	return out
}

func (p Peer) validateCallers(field string) error {
	for i, text := range p.Callers {
		field := fmt.Sprintf("%s.callers[%d]", field, i)
		isAddress, err := checkAddress(field, text)
		if err != nil {
			return err
		}
		if !isAddress {
			return limit.Errorf(field, "%q is neither a prefix nor an IP address; write one such as 198.51.100.0/24", text)
		}
	}
	return nil
}

// compareCallers refuses callers that overlap with an earlier peer's callers. Without TLS, only the source
// address identifies the peer.
func (p Peer) compareCallers(field string, o Peer) error {
	for i, prefix := range p.CallerPrefixes() {
		for j, other := range o.CallerPrefixes() {
			if prefix.Overlaps(other) {
				return limit.Errorf(fmt.Sprintf("%s.callers[%d]", field, i), "%q and %q of peer %s contain the same addresses; give each peer distinct callers", p.Callers[i], o.Callers[j], o.Name)
			}
		}
	}
	return nil
}

// validateCleartext refuses a cleartext export that anyone could call.
func (e Export) validateCleartext(field string, p Peer) error {
	switch {
	case e.Cleartext && e.IsKubernetes():
		return limit.Errorf(field+".cleartext", "%s is a Kubernetes Service, which peers can call only with TLS; remove the field", e.Service)
	case !e.Cleartext && e.CleartextPort != 0:
		return limit.Errorf(field+".cleartextPort", "%d is for calls without TLS, which this export does not allow; remove it, or set cleartext: true", e.CleartextPort)
	case e.Cleartext && len(p.Callers) == 0:
		return limit.Errorf(field+".cleartext", "callers are not authenticated without TLS, so anyone could call %s; list the source addresses of %s in the peer's field callers, such as 198.51.100.0/24", e.Service, p.Name)
	case e.CleartextPort != 0 && len(e.Ports) != 1:
		return limit.Errorf(field+".cleartextPort", "%d can lead to one port of %s only; list this one in ports, and the others in another entry", e.CleartextPort, e.Service)
	}
	return nil
}

// validateCleartextPorts refuses a port of the ingress that would have two uses.
func (c Config) validateCleartextPorts(own Mesh) error {
	if !c.ExportsCleartext() && c.CleartextPort == 0 {
		return nil
	}
	uses := map[uint16]string{}
	for _, address := range c.Ingress {
		if number, err := port.ParseNumber(address[strings.LastIndexByte(address, ':')+1:]); err == nil {
			uses[number] = "the calls with TLS, see the list ingress"
		}
	}
	maps.Copy(uses, own.Ports)
	if use := uses[c.HTTPPort()]; use != "" {
		return limit.Errorf("cleartextPort", "port %d is for %s; write a free port, at which the ingress accepts HTTP without TLS", c.HTTPPort(), use)
	}
	uses[c.HTTPPort()] = "HTTP without TLS, see cleartextPort"
	for i, p := range c.Peers {
		for j, e := range p.Exports {
			if e.CleartextPort == 0 {
				continue
			}
			target := fmt.Sprintf("port %d of %s", e.Ports[0], e.Service)
			if use := uses[e.CleartextPort]; use != "" && use != target {
				return limit.Errorf(fmt.Sprintf("peers[%d].exports[%d].cleartextPort", i, j), "port %d is for %s; write a free port", e.CleartextPort, use)
			}
			uses[e.CleartextPort] = target
		}
	}
	return nil
}
