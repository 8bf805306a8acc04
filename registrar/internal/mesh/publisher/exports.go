package publisher

import (
	"maps"
	"slices"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/projection"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/batch"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/kick"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// exportTable holds the exported ports. Guarded by Publisher.mu.
type exportTable struct {
	// set is true once SetExports was called, and certified once the ingress identity has a certificate.
	set, certified bool
	// byService are the exports in effect.
	byService map[model.ServiceKey][]model.Export
	// ports holds the exported ports by cluster name, and names holds those cluster names by service.
	ports map[string]exportedPort
	names map[model.ServiceKey][]string
	// stale is set if the ingress in the cache is out of date.
	stale bool
	// cleartext holds the cleartext ingress ports, and routed the peers that have a route table there. Both are
	// sorted.
	cleartext []uint16
	routed    []string
	// changed are the services that Exports must receive.
	changed map[model.ServiceKey]pendingOffer
	// kick wakes runExports.
	kick kick.Signal
}

// exportedPort is a port of a service that peers may call.
type exportedPort struct {
	service model.ServiceKey
	port    port.Port
	// serverName is the SNI that selects the port. It is sent by the peer, or by the ingress for cleartext peers.
	serverName string
	// cleartext are the exports to peers without TLS.
	cleartext []model.Export
}

func newExportTable() exportTable {
	return exportTable{
		byService: map[model.ServiceKey][]model.Export{}, ports: map[string]exportedPort{}, names: map[model.ServiceKey][]string{},
		changed: map[model.ServiceKey]pendingOffer{}, kick: kick.New(),
	}
}

// SetExports replaces the complete set of ports that peers may call. An export has no effect until SetPeers has set
// its peer. Call both before responding to Envoy, which would otherwise close the peers' connections.
func (p *Publisher) SetExports(exports []model.Export) {
	p.mu.Lock()
	defer p.mu.Unlock()
	t := &p.exports
	former := t.byService
	t.set, t.byService = true, map[model.ServiceKey][]model.Export{}
	for _, e := range exports {
		t.byService[e.Service] = append(t.byService[e.Service], e)
	}
	b := batch.New(p.log)
	for _, key := range serviceKeys(former, t.byService) {
		if !slices.EqualFunc(former[key], t.byService[key], model.Export.Equal) {
			p.renewExports(b, key)
		}
	}
	p.setIngress(b)
	b.ApplyTo(p.cache)
	p.wakeExports()
}

// serviceKeys returns the sorted keys of both maps.
func serviceKeys(a, b map[model.ServiceKey][]model.Export) []model.ServiceKey {
	all := maps.Clone(a)
	maps.Copy(all, b)
	return slices.SortedFunc(maps.Keys(all), model.ServiceKey.Compare)
}

// renewAllExports adds the resources of all exports to the batch, after the peers have changed.
func (p *Publisher) renewAllExports(b *batch.Batch) {
	for _, key := range serviceKeys(p.exports.byService, nil) {
		p.renewExports(b, key)
	}
	p.setIngress(b)
	p.wakeExports()
}

// export is a port with the peer that may call it.
type export struct {
	port       port.Port
	peer       model.Peer
	serverName string
}

// tlsExports returns the service's ports that known peers may call with TLS. A port whose name is too long for an
// SNI is left out; package owner reports it.
func (p *Publisher) tlsExports(key model.ServiceKey, ports []port.Port) []export {
	var out []export
	for _, e := range p.exports.byService[key] {
		i := slices.IndexFunc(p.peers, e.IsTo)
		if i < 0 || e.Cleartext != nil {
			continue
		}
		for _, pt := range ports {
			x := export{port: pt, peer: p.peers[i], serverName: key.ExportServerName(pt.Number, e.Peer, p.cfg.Domain)}
			again := slices.ContainsFunc(out, func(o export) bool { return o.serverName == x.serverName })
			if e.Has(pt.Number) && !again && pt.Protocol.Class() != port.ClassNone && resource.ValidateServerName(x.serverName) == nil {
				out = append(out, x)
			}
		}
	}
	return out
}

// renewExports adds the ingress clusters and the local pods' listeners to the batch, after a service's ports or
// exports have changed.
func (p *Publisher) renewExports(b *batch.Batch, key model.ServiceKey) {
	t := &p.exports
	former := t.names[key]
	delete(t.names, key)
	served := p.engine.Served(key).Ports
	ports := p.cleartextPorts(key, served)
	t.stale = t.stale || len(ports) > 0 // their callers or the default port may have changed
	for _, e := range p.tlsExports(key, served) {
		ports = append(ports, exportedPort{service: key, port: e.port, serverName: e.serverName})
	}
	for _, e := range ports {
		name := resource.ExportName(e.serverName)
		t.names[key] = append(t.names[key], name)
		t.stale = t.stale || !slices.Contains(former, name)
		t.ports[name] = e
		if p.cache.Subscribed(cache.Key{Kind: cache.OnDemandCluster, Name: name}) {
			p.setExportCluster(b, name) // Envoy does not re-request a refused cluster
		}
	}
	for _, name := range former {
		if !slices.Contains(t.names[key], name) {
			delete(t.ports, name)
			t.stale = true
			p.withdrawExportCluster(b, name)
		}
	}
	p.renewExportChains(b, key)
	t.changed[key] = pendingOffer{since: t.changed[key].since}
}

// withdrawExportCluster removes the cluster of a port that is no longer exported. An Envoy that has the cluster
// gets a tombstone instead, because connections still routed to a removed cluster would wait until the on-demand
// timeout.
func (p *Publisher) withdrawExportCluster(b *batch.Batch, name string) {
	cluster := cache.Key{Kind: cache.OnDemandCluster, Name: name}
	if p.cache.Subscribed(cluster) {
		b.Put(cluster.Kind, name, resource.Tombstone(name))
	} else {
		b.Delete(cluster)
	}
	b.Delete(cache.Key{Kind: cache.Endpoints, Name: name})
}

// setExportCluster adds the cluster of an exported port to the batch. Envoy requests it on the first connection,
// because most nodes never get such a connection and a cluster costs each Envoy 50 to 130 KB.
func (p *Publisher) setExportCluster(b *batch.Batch, name string) {
	e, ok := p.exports.ports[name]
	if !ok { // it was withdrawn while no registrar was running
		p.withdrawExportCluster(b, name)
		return
	}
	c, err := resource.ExportCluster(e.serverName)
	if len(e.cleartext) > 0 {
		c, err = resource.CleartextCluster(resource.ServiceCluster{
			Name: e.serverName, SNI: e.serverName, Protocol: e.port.Protocol, TrustDomain: p.cfg.TrustDomain,
			Identities: p.engine.Served(e.service).Identities, Service: e.service, Port: e.port.Number,
		})
	}
	if err != nil {
		p.log.Error("cluster of an exported port cannot be built; calls to it fail", "cluster", name, "error", err)
		return
	}
	b.Put(cache.OnDemandCluster, name, c)
	b.HandOver = append(b.HandOver, name)
	p.setExportEndpoints(b, name)
}

// applyToExports adds the export resources affected by a service's change to the batch.
func (p *Publisher) applyToExports(b *batch.Batch, key model.ServiceKey, pc *pendingChange) {
	switch {
	case len(p.exports.byService[key]) == 0:
		return
	case pc.shape || pc.clusters || pc.gone:
		p.renewExports(b, key)
		return
	}
	for _, name := range p.exports.names[key] {
		if _, ok := pc.ports[p.exports.ports[name].port.Number]; ok {
			p.renewExportEndpoints(b, name)
		}
	}
	p.renewExportChains(b, key)
}

// renewExportEndpoints adds the load assignment of an exported port to the batch if Envoy has it.
func (p *Publisher) renewExportEndpoints(b *batch.Batch, name string) {
	if p.cache.Subscribed(cache.Key{Kind: cache.OnDemandCluster, Name: name}) || p.cache.Subscribed(cache.Key{Kind: cache.Endpoints, Name: name}) {
		p.setExportEndpoints(b, name)
	}
}

// setExportEndpoints adds the load assignment of an exported port to the batch.
func (p *Publisher) setExportEndpoints(b *batch.Batch, name string) {
	e := p.exports.ports[name]
	p.setEndpoints(b, projection.Cluster{EDSName: name, Endpoints: p.engine.Endpoints(e.service, e.port.Number)})
}

// renewExportChains adds the inbound listeners of a service's local pods to the batch if their exports or the
// health of an exported port changed.
func (p *Publisher) renewExportChains(b *batch.Batch, key model.ServiceKey) {
	for id, lp := range p.pods {
		if lp.pod.Service != key || lp.failed != nil || slices.Equal(lp.exports, p.podExports(lp.pod)) {
			continue
		}
		rp := p.resourcePod(lp.pod)
		if err := p.setInbound(b, &lp, rp); err != nil {
			p.log.Error("listener of a pod cannot be built; Envoy keeps the last good one", "attachment", id.String(), "error", err)
			continue
		}
		p.setAccessFilters(b, &lp, rp)
		p.pods[id] = lp
	}
}

// podExports returns the ports of a pod that peers may call.
func (p *Publisher) podExports(pod model.Pod) []resource.Export {
	var out []resource.Export
	for _, e := range p.tlsExports(pod.Service, pod.Ports) {
		out = append(out, resource.Export{
			Port: e.port.Number, Peer: e.peer.Name, TrustDomain: e.peer.TrustDomain,
			Healthy: p.engine.Healthy(pod.Key.String(), e.port.Number),
		})
	}
	return out
}

// setIngress adds the listeners for other meshes to the batch if the exported ports changed. A listener exists only
// while it has exported ports.
func (p *Publisher) setIngress(b *batch.Batch) {
	t := &p.exports
	if !t.stale {
		return
	}
	t.stale = false
	p.setCleartext(b)
	names := make([]string, 0, len(t.ports))
	for _, e := range t.ports {
		if len(e.cleartext) == 0 {
			names = append(names, e.serverName)
		}
	}
	if len(names) == 0 {
		b.Delete(cache.Key{Kind: cache.Listener, Name: resource.IngressName})
		return
	}
	l, err := resource.Ingress(resource.IngressParams{Addresses: p.cfg.Ingress, ServerNames: names})
	if err != nil {
		p.log.Error("the listener for other meshes cannot be built; Envoy keeps the last good one", "error", err)
		return
	}
	b.Put(cache.Listener, l.GetName(), l)
}
