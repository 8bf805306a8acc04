package publisher

import (
	"maps"
	"net/netip"
	"slices"
	"strconv"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"

	"github.com/portolan-mesh/portolan/api/authority"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/batch"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// cleartextListener is a port of the ingress for peers that call without TLS.
type cleartextListener struct {
	// cluster is the cluster of the listener's single tcp port. It is empty for HTTP ports.
	cluster string
	callers []resource.Callers
}

// cleartextPorts returns the service's ports that known peers call without TLS.
func (t *exportTable) cleartextPorts(key model.ServiceKey, ports []port.Port) []exportedPort {
	var out []exportedPort
	for _, pt := range ports {
		one := exportedPort{service: key, port: pt, serverName: key.ServerName(pt)}
		for _, e := range t.byService[key] {
			if slices.ContainsFunc(t.peers, e.IsTo) && e.Cleartext != nil && e.Has(pt.Number) && e.Cleartext.IngressPort(pt.Protocol) != 0 {
				one.cleartext = append(one.cleartext, e)
			}
		}
		if len(one.cleartext) > 0 {
			out = append(out, one)
		}
	}
	return out
}

// setCleartext adds to the batch the listeners for peers that call without TLS, and their routes.
func (t *exportTable) setCleartext(b *batch.Batch) {
	listeners, hosts := map[uint16]*cleartextListener{}, map[string][]resource.VirtualHost{}
	for _, name := range slices.Sorted(maps.Keys(t.ports)) {
		exported := t.ports[name]
		for _, e := range exported.cleartext {
			number, cluster := e.Cleartext.IngressPort(exported.port.Protocol), name
			if exported.port.Protocol.Class() == port.ClassHTTP {
				hosts[e.Peer] = append(hosts[e.Peer], t.cleartextHost(exported, name, number))
				cluster = ""
			}
			l := listeners[number]
			if l == nil {
				l = &cleartextListener{cluster: cluster}
				listeners[number] = l
			}
			if l.cluster == cluster && !slices.ContainsFunc(l.callers, func(c resource.Callers) bool { return c.Peer == e.Peer }) {
				l.callers = append(l.callers, resource.Callers{Peer: e.Peer, Prefixes: e.Cleartext.Callers})
			}
		}
	}
	// A removed listener keeps serving its open connections for a while, so a peer without exports gets an empty
	// route table.
	for _, peer := range t.routed {
		if _, ok := hosts[peer]; !ok {
			hosts[peer] = nil
		}
	}
	t.routed = slices.Sorted(maps.Keys(hosts))
	for _, peer := range t.routed {
		b.Put(cache.Route, resource.CleartextRoutesName(peer), resource.CleartextRoutes(peer, hosts[peer]))
	}
	for number := range t.cleartext {
		if listeners[number] == nil {
			b.Delete(cache.Key{Kind: cache.Listener, Name: resource.CleartextListener(number)})
		}
	}
	t.cleartext = listeners
	for _, number := range slices.Sorted(maps.Keys(listeners)) {
		built, inputs, err := t.buildCleartext(number, listeners[number])
		if err != nil {
			t.log.Error("cannot build a cleartext ingress listener; Envoy keeps the previous version", "port", number, "error", err)
			continue
		}
		b.PutListener(built, inputs)
	}
}

func (t *exportTable) buildCleartext(number uint16, l *cleartextListener) (built *listenerv3.Listener, inputs resource.Inputs, err error) {
	c := resource.CleartextIngress{Identity: t.identity, Callers: l.callers}
	for _, a := range t.addresses {
		if at := netip.AddrPortFrom(a.Addr(), number); !slices.Contains(c.Addresses, at) {
			c.Addresses = append(c.Addresses, at)
		}
	}
	if l.cluster == "" {
		built, err = resource.CleartextHTTP(c)
	} else {
		built, err = resource.CleartextTCP(c, l.cluster)
	}
	return built, c.DescribeInputs(l.cluster), err
}

// cleartextHost returns the virtual host for an HTTP port at this ingress port. It matches the port's hostname,
// p9090.payments.shop.<mesh domain>, and the service name with the port. The default port also matches the bare
// service name. Clients that dial the ingress directly append the ingress port.
func (t *exportTable) cleartextHost(e exportedPort, cluster string, ingress uint16) resource.VirtualHost {
	name := authority.Authority{Service: e.service.Name, Namespace: e.service.Namespace}.HostPort(t.domain)
	number, dialed := strconv.Itoa(int(e.port.Number)), ":"+strconv.Itoa(int(ingress))
	own := "p" + number + "." + name
	out := resource.VirtualHost{Name: own, Cluster: cluster, Domains: []string{own, own + ":" + number, own + dialed, name + ":" + number}}
	served := t.engine.Served(e.service)
	if served.Default != e.port.Number {
		return out
	}
	out.Domains = append(out.Domains, name)
	if !slices.ContainsFunc(served.Ports, func(pt port.Port) bool { return pt.Number == ingress }) {
		out.Domains = append(out.Domains, name+dialed)
	}
	return out
}
