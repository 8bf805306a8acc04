package publisher

import (
	"log/slog"
	"net/netip"
	"reflect"
	"slices"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/kick"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/projection"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/batch"
	kubeexport "github.com/portolan-mesh/portolan/registrar/internal/mesh/services/export"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// exportTable holds the exported ports, and builds the ingress through which other meshes call them. Guarded by
// Publisher.mu.
type exportTable struct {
	engine              *projection.Engine
	cache               *cache.Cache
	log                 *slog.Logger
	assignments         *assignments
	domain, trustDomain string
	node                string
	// addresses and identity belong to the ingress.
	addresses []netip.AddrPort
	identity  model.Identity

	// peers are the other meshes whose roots are in the cache.
	peers []model.Peer
	// set is true once SetExports was called, and certified once the ingress identity has a certificate.
	set, certified bool
	// byService are the exports in effect.
	byService map[model.ServiceKey][]model.Export
	// kube holds the state of the exported Kubernetes Services. The engine has the other services.
	kube map[model.ServiceKey]kubeexport.Service
	// ports holds the exported ports by cluster name, and names holds those cluster names by service.
	ports map[string]exportedPort
	names map[model.ServiceKey][]string
	// stale is set if the ingress in the cache is out of date.
	stale bool
	// cleartext holds the cleartext ingress ports, and routed the peers that have a route table there, sorted.
	cleartext map[uint16]*cleartextListener
	routed    []string
	// withdrawn holds the access filters that an old Envoy keeps for withdrawn exports, by name.
	withdrawn map[string]withdrawnFilter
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

func newExportTable(cfg Config, a *assignments) *exportTable {
	return &exportTable{
		engine: cfg.Engine, cache: cfg.Cache, log: cfg.Log, assignments: a,
		domain: cfg.Domain, trustDomain: cfg.TrustDomain, node: cfg.Kube.Node, addresses: cfg.Ingress, identity: cfg.IngressIdentity,
		byService: map[model.ServiceKey][]model.Export{}, ports: map[string]exportedPort{}, names: map[model.ServiceKey][]string{},
		kube: map[model.ServiceKey]kubeexport.Service{}, changed: map[model.ServiceKey]pendingOffer{}, kick: kick.New(),
	}
}

// setKubeService stores the state of a Kubernetes Service, and reports whether more than its pods have changed.
func (t *exportTable) setKubeService(s kubeexport.Service) bool {
	key := s.Served.Key
	former := t.lookupServed(key)
	if t.kube[key] = s; len(t.byService[key]) == 0 {
		delete(t.kube, key)
	}
	return !reflect.DeepEqual(former, s.Served)
}

// lookupServed returns what the pods of an exported service serve.
func (t *exportTable) lookupServed(key model.ServiceKey) projection.Served {
	if !key.Kube {
		return t.engine.Served(key)
	}
	s := t.kube[key].Served
	s.Key = key
	return s
}

// export is a port with the peer that may call it.
type export struct {
	port       port.Port
	peer       model.Peer
	serverName string
}

// tlsExports returns the service's ports that known peers may call with TLS. A port whose name is too long for an
// SNI is left out; package owner reports it.
func (t *exportTable) tlsExports(key model.ServiceKey, ports []port.Port) []export {
	var out []export
	for _, e := range t.byService[key] {
		i := slices.IndexFunc(t.peers, e.IsTo)
		if i < 0 || e.Cleartext != nil {
			continue
		}
		for _, pt := range ports {
			x := export{port: pt, peer: t.peers[i], serverName: key.ExportServerName(pt.Number, e.Peer, t.domain)}
			again := slices.ContainsFunc(out, func(o export) bool { return o.serverName == x.serverName })
			if e.Has(pt.Number) && !again && pt.Protocol.Class() != port.ClassNone && resource.ValidateServerName(x.serverName) == nil {
				out = append(out, x)
			}
		}
	}
	return out
}

// renewService adds the ingress clusters to the batch, after a service's ports or exports have changed.
func (t *exportTable) renewService(b *batch.Batch, key model.ServiceKey) {
	former := t.names[key]
	delete(t.names, key)
	served := t.lookupServed(key).Ports
	ports := t.cleartextPorts(key, served)
	t.stale = t.stale || len(ports) > 0 // their callers or the default port may have changed
	for _, e := range t.tlsExports(key, served) {
		ports = append(ports, exportedPort{service: key, port: e.port, serverName: e.serverName})
	}
	for _, e := range ports {
		name := resource.ExportName(e.serverName)
		t.names[key] = append(t.names[key], name)
		t.stale = t.stale || !slices.Contains(former, name)
		t.ports[name] = e
		if t.cache.Subscribed(cache.Key{Kind: cache.OnDemandCluster, Name: name}) {
			t.setCluster(b, name) // Envoy does not re-request a refused cluster
		}
	}
	for _, name := range former {
		if !slices.Contains(t.names[key], name) {
			delete(t.ports, name)
			t.stale = true
			t.withdrawCluster(b, name)
		}
	}
	t.changed[key] = pendingOffer{since: t.changed[key].since}
}

// withdrawCluster removes the cluster of a port that is no longer exported. An Envoy that has the cluster
// gets a tombstone instead, because connections still routed to a removed cluster would wait until the on-demand
// timeout.
func (t *exportTable) withdrawCluster(b *batch.Batch, name string) {
	cluster := cache.Key{Kind: cache.OnDemandCluster, Name: name}
	if t.cache.Subscribed(cluster) {
		b.Put(cluster.Kind, name, resource.Tombstone(name))
	} else {
		b.Delete(cluster)
	}
	b.Delete(cache.Key{Kind: cache.Endpoints, Name: name})
}

// setCluster adds the cluster of an exported port to the batch. Envoy requests it on the first connection,
// because most nodes never get such a connection and a cluster costs each Envoy 50 to 130 KB.
func (t *exportTable) setCluster(b *batch.Batch, name string) {
	e, ok := t.ports[name]
	if !ok { // it was withdrawn while no registrar was running
		t.withdrawCluster(b, name)
		return
	}
	c, err := resource.ExportCluster(e.serverName)
	if len(e.cleartext) > 0 {
		c, err = resource.CleartextCluster(resource.ServiceCluster{
			Name: e.serverName, SNI: e.serverName, Protocol: e.port.Protocol, TrustDomain: t.trustDomain, Frames: true,
			Identities: t.engine.Served(e.service).Identities, Service: e.service, Port: e.port.Number, Node: t.node,
		})
	}
	if err != nil {
		t.log.Error("cannot build an exported port's cluster; calls to it fail", "cluster", name, "error", err)
		return
	}
	b.Put(cache.OnDemandCluster, name, c)
	b.HandOver = append(b.HandOver, name)
	t.setEndpoints(b, name)
}

// renewEndpoints adds the load assignment of an exported port to the batch if Envoy has it.
func (t *exportTable) renewEndpoints(b *batch.Batch, name string) {
	if t.cache.Subscribed(cache.Key{Kind: cache.OnDemandCluster, Name: name}) || t.cache.Subscribed(cache.Key{Kind: cache.Endpoints, Name: name}) {
		t.setEndpoints(b, name)
	}
}

// setEndpoints adds the load assignment of an exported port to the batch.
func (t *exportTable) setEndpoints(b *batch.Batch, name string) {
	e := t.ports[name]
	c := projection.Cluster{EDSName: name}
	if e.service.Kube {
		c.Endpoints = t.kube[e.service].ListReady(e.port.Number)
	} else {
		c.Endpoints = t.engine.Endpoints(e.service, e.port.Number)
	}
	for i := range c.Endpoints {
		c.Endpoints[i].Other = netip.AddrPort{} // the ingress dials from the node
	}
	t.assignments.set(b, c)
}

// podExports returns the ports of a pod that peers may call.
func (t *exportTable) podExports(pod model.Pod) []resource.Export {
	var out []resource.Export
	for _, e := range t.tlsExports(pod.Service, pod.Ports) {
		out = append(out, resource.Export{
			Port: e.port.Number, Peer: e.peer.Name, TrustDomain: e.peer.TrustDomain,
			Healthy: t.engine.Healthy(pod.Key.String(), e.port.Number),
		})
	}
	var keys []model.ServiceKey
	for key := range t.kube {
		if t.listsPod(key, pod) {
			keys = append(keys, key)
		}
	}
	slices.SortFunc(keys, model.ServiceKey.Compare)
	for _, key := range keys {
		out = append(out, t.listKubeExports(pod, key)...)
	}
	return out
}

// listsPod reports whether an exported Kubernetes Service has an endpoint with one of the pod's addresses.
func (t *exportTable) listsPod(key model.ServiceKey, pod model.Pod) bool {
	return key.Kube && key.Namespace == pod.Namespace &&
		slices.ContainsFunc(pod.Addresses, func(a netip.Addr) bool { return len(t.kube[key].Endpoints[a]) > 0 })
}

// listKubeExports returns the ports of a pod that peers may call through a Kubernetes Service.
func (t *exportTable) listKubeExports(pod model.Pod, key model.ServiceKey) (out []resource.Export) {
	s := t.kube[key]
	ports := slices.DeleteFunc(slices.Clone(s.Served.Ports), func(pt port.Port) bool {
		_, isListed := s.FindEndpoint(pod, pt.Number)
		return !isListed
	})
	for _, e := range t.tlsExports(key, ports) {
		ep, _ := s.FindEndpoint(pod, e.port.Number)
		chain := resource.KubeExport{Service: key, Port: e.port.Number, Protocol: port.TCP}
		if e.port.Protocol.Class() == port.ClassHTTP || slices.Contains(pod.ListHTTPPorts(), ep.Target) {
			chain.Protocol = port.HTTP
		}
		out = append(out, resource.Export{Port: ep.Target, Kube: chain, Peer: e.peer.Name, TrustDomain: e.peer.TrustDomain, Healthy: ep.Open})
	}
	return out
}

// setIngress adds the listeners for other meshes to the batch if the exported ports changed. A listener exists only
// while it has exported ports.
func (t *exportTable) setIngress(b *batch.Batch) {
	if !t.stale {
		return
	}
	t.stale = false
	t.setCleartext(b)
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
	params := resource.IngressParams{Addresses: t.addresses, ServerNames: names}
	l, err := resource.Ingress(params)
	if err != nil {
		t.log.Error("cannot build the ingress listener; Envoy keeps the previous version", "error", err)
		return
	}
	b.PutListener(l, params.DescribeInputs())
}
