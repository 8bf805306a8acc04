package projection

import (
	"net/netip"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Cluster is one cluster with its endpoints. It contains nothing about local pods,
// so its bytes are the same on every node.
type Cluster struct {
	// ID identifies its endpoints.
	ID ClusterID
	// Name is the cluster's name.
	Name string
	// EDSName is the name of the load assignment and equals Name. Every cluster needs a unique EDS name: Envoy does
	// not re-request a name that another cluster already uses, so the second cluster would get no endpoints.
	EDSName string
	// SNI is the server name that the cluster presents. If it is empty, the connection is cleartext, which is
	// possible only for imported ports.
	SNI string
	// Host is model.ImportPort.Host. It is set only for imported ports.
	Host string
	// ByAddress is set if no authority leads to the cluster. It is named after the dialed address, unless Backend is set.
	ByAddress bool
	// Backend is set if the cluster is a route's backend.
	Backend bool
	// Protocol is the protocol of the port. See decideProtocol for pods that disagree.
	Protocol port.Protocol
	// Balancing holds the merged settings of all pods that list the port, even for a subset.
	Balancing annotation.Balancing
	// Identities are the SPIFFE IDs that the cluster accepts from its endpoints, sorted. All clusters of a service
	// share the same list. For an imported service it may also contain DNS names.
	Identities []string
	// Imported is set if the service belongs to another mesh. TrustDomain is that mesh's trust domain, and is empty
	// for a local service.
	Imported    bool
	TrustDomain string
	// PeerFrames is model.ImportPort.Frames. It is set only for imported ports.
	PeerFrames bool
	// Endpoints are the pods that list the port with this wire class and on which it is healthy or draining,
	// ordered by address. It is nil in a View returned by Shape.
	Endpoints []ClusterEndpoint
}

// OffersFrames reports whether the cluster's servers may understand frames.
func (c Cluster) OffersFrames() bool { return !c.Imported || c.PeerFrames }

// ClusterEndpoint is one pod in a cluster, or one ingress of another mesh.
type ClusterEndpoint struct {
	// Addr is the pod's primary address, or the ingress's.
	Addr netip.Addr
	// Port is the ingress port. It is 0 for a pod, which uses the mesh's inbound port.
	Port uint16
	// Other is optional. It is an address in the other IP family that leads to the same pod or mesh, with a port like Port.
	Other netip.AddrPort
	// Weight is 1-65535.
	Weight uint32
	// SlowStart follows the pod's own setting.
	SlowStart model.SlowStart
	// Locality of the pod's node.
	Locality model.Locality
	// Health of this port: Healthy or Draining.
	Health model.Health
	// UID of the record.
	UID string
	// Pod is the name of the pod, if the record has one.
	Pod string
	// Metadata are the subset keys and values; do not change them.
	Metadata map[string]string
}

// Cluster returns the named cluster, which either belongs to a known service or is an alias passed to Resolve
// earlier. Its cost depends only on the number of endpoints in the service.
func (e *Engine) Cluster(name string) (Cluster, bool) {
	e.settleServices()
	f := e.index.lookupName(name)
	switch f.match {
	case canonical:
	case alias:
		if n, asked := e.asked.byName[name]; !asked || n.subset == refusedSubset {
			return Cluster{}, false
		}
	case foreign, notServed, retiredName:
		return Cluster{}, false
	}
	if f.service.isPortWithdrawn(f.def.port) {
		return Cluster{}, false
	}
	return f.service.buildCluster(f.def), true
}

// buildCluster returns the cluster of a definition with its endpoints.
func (s *service) buildCluster(d definition) Cluster {
	c := s.describeCluster(d)
	c.Endpoints = s.selectEndpoints(d.port, d.protocol.Class(), d.selector)
	return c
}

// describeCluster returns the cluster of a definition without its endpoints.
func (s *service) describeCluster(d definition) Cluster {
	c := Cluster{
		ID:        ClusterID{Service: s.key, Port: d.port, Selector: d.selector},
		Name:      d.name,
		EDSName:   d.name,
		ByAddress: d.byAddress,
		Backend:   IsBackend(d.name),
		Protocol:  d.protocol,
		Balancing: s.balancing[d.port],
	}
	if s.key.Peer != "" {
		s.importedCluster(&c)
		return c
	}
	c.SNI, c.Identities = d.sni(s.key), append([]string(nil), s.accounts...)
	return c
}

// selectEndpoints returns exactly the pods that serve the port in this wire class and match the selector. Only pods
// of this mesh can match a selector.
func (s *service) selectEndpoints(number uint16, class port.Class, selected string) []ClusterEndpoint {
	if s.imported != nil && selected == "" {
		return s.importedEndpoints(number)
	}
	pods := parseSelector(selected)
	n := 0
	for _, p := range s.profiles {
		if _, ok := p.endpointHealth(number, class); ok {
			n += p.pods
		}
	}
	if n == 0 {
		return nil
	}
	s.sortRecords()
	if selected != "" {
		n = 0
	}
	out := make([]ClusterEndpoint, 0, n)
	for _, r := range s.records {
		if health, ok := r.profile.endpointHealth(number, class); ok && pods.match(r) {
			out = append(out, ClusterEndpoint{
				Addr: r.addr, Weight: r.weight, Locality: r.place.Value().locality, Health: health, UID: r.uid, Metadata: r.metadata,
				SlowStart: r.findSlowStart(number), Pod: r.pod, Other: r.readOther(),
			})
		}
	}
	return out
}
