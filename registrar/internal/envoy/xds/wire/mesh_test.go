package wire_test

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/netip"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	nodemetrics "github.com/portolan-mesh/portolan/registrar/internal/envoy/metrics"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	domain      = resourcetest.Domain
	trustDomain = resourcetest.TrustDomain
)

// waitTimeout exceeds every wait in these tests, even on a busy machine. It only limits how long a failing test
// takes.
const waitTimeout = 2 * time.Minute

// mesh is one node with a real Envoy that is configured with the output of package resource.
type mesh struct {
	testing.TB
	lab    *wiretest.Lab
	ca     *wiretest.CA
	xds    *wiretest.XDS
	envoy  *wiretest.Envoy
	vhosts map[string][]resource.VirtualHost // by service
	// indexed puts all services into the index instead of virtual hosts.
	indexed bool
	atCap   bool
	subsets resource.SubsetLimits
	// balancing applies to the ports that are published from now on.
	balancing annotation.Balancing
	// edit, if set, changes the resources of pods and services before Envoy gets them.
	edit func(proto.Message)
	// resolveAddress, if set, finds the destination of connections that are not HTTP for readCallMetrics.
	resolveAddress nodemetrics.AddressResolver
}

// meshPod is an attached pod.
type meshPod struct {
	*wiretest.Pod
	spec resource.Pod
}

func newMesh(tb testing.TB, args ...string) *mesh {
	tb.Helper()
	return newMeshWith(tb, resource.BootstrapParams{}, args...)
}

// newMeshWith sets the node's name and sockets in params, and starts Envoy with them.
func newMeshWith(tb testing.TB, params resource.BootstrapParams, args ...string) *mesh {
	tb.Helper()
	return startMesh(&mesh{TB: tb, lab: wiretest.NewLab(tb), ca: wiretest.NewCA(tb)}, params, args...)
}

// startMesh gives a mesh that has a lab and a CA its own xDS server and Envoy.
func startMesh(m *mesh, params resource.BootstrapParams, args ...string) *mesh {
	tb := m.TB
	tb.Helper()
	m.xds, m.vhosts = wiretest.NewXDS(tb), make(map[string][]resource.VirtualHost)
	params.NodeID, params.Cluster = "node-1", domain
	params.XDSSocket, params.AdminSocket = m.xds.Socket, tb.TempDir()+"/admin.sock"
	config, err := resource.Bootstrap(params)
	if err != nil {
		tb.Fatal(err)
	}
	m.xds.Set(resource.Bundle(trustDomain, m.ca.PEM), resource.HoldCluster())
	m.xds.Unknown(resource.Tombstone)
	m.setRoutes()
	m.envoy = m.lab.StartEnvoy(wiretest.EnvoyConfig{Bootstrap: config, AdminSocket: params.AdminSocket, Args: args})
	return m
}

// addPod attaches a pod of a service in namespace default; its account is the
// service's name.
func (m *mesh) addPod(name, service, portText string) *meshPod {
	m.Helper()
	return m.addPodAs(name, service, service, portText)
}

func (m *mesh) addPodAs(name, service, account, portText string) *meshPod {
	m.Helper()
	p := &meshPod{Pod: m.lab.AddPod()}
	p.spec = resourcetest.NewPod(m, name, service, account, portText)
	p.spec.Netns = p.Path
	m.setPod(p)
	m.xds.Sync()
	m.envoy.AwaitWorkers()
	return p
}

// setPod publishes the pod with its current parameters.
func (m *mesh) setPod(p *meshPod) {
	m.Helper()
	m.setCertificate(p)
	m.setListeners(p)
}

// setCertificate publishes a new certificate of the pod.
func (m *mesh) setCertificate(p *meshPod) {
	m.Helper()
	chain, key := m.ca.Issue(p.spec.Identity.SPIFFE())
	secrets := resource.SVID(p.spec.Identity, chain, key)
	m.xds.Set(secrets[0], secrets[1], resource.CertificateCluster(p.spec.Identity, chain))
}

// setListeners publishes the pod's listeners and the clusters of its application.
func (m *mesh) setListeners(p *meshPod) {
	m.Helper()
	p.spec.Addresses = []netip.Addr{p.Addr, p.Addr6}
	if !p.spec.IPv6 {
		p.spec.Addresses = p.spec.Addresses[:1]
	}
	for _, r := range resourcetest.BuildPod(m, p.spec) {
		if m.edit != nil {
			m.edit(r)
		}
		m.xds.Set(r)
	}
}

// service is one service of namespace default.
type service struct {
	name       string
	ports      string // the first one is the default
	identities []string
	vip        netip.Addr
}

// setService publishes a service: virtual hosts, and clusters on demand.
func (m *mesh) setService(s service) {
	m.Helper()
	flat, spaced := s.name+"."+domain, s.name+".default."+domain
	if s.identities == nil {
		s.identities = []string{"spiffe://" + trustDomain + "/ns/default/sa/" + s.name}
	}
	var hosts []resource.VirtualHost
	refused := []string{flat + ":*", spaced + ":*"}
	for i, pt := range resourcetest.ParsePorts(m, s.ports) {
		suffix := ":" + resourcetest.FormatPort(pt.Number)
		cluster, domains := flat+suffix, []string{flat + suffix, spaced + suffix}
		if i == 0 {
			cluster, domains = flat, append(domains, flat, spaced)
		}
		key := model.ServiceKey{Namespace: "default", Name: s.name}
		if pt.Protocol != port.TCP {
			if s.vip.IsValid() {
				m.setCluster(s, pt, model.HTTPDestination+netip.AddrPortFrom(s.vip, pt.Number).String(), key.ServerName(pt))
			}
			hosts = append(hosts, resource.VirtualHost{Name: cluster, Domains: domains, Cluster: cluster})
			m.setCluster(s, pt, cluster, resourcetest.FormatPort(pt.Number))
			continue
		}
		m.setCluster(s, pt, netip.AddrPortFrom(s.vip, pt.Number).String(), key.ServerName(pt))
		if i == 0 {
			refused = append(refused, flat, spaced)
		}
	}
	m.vhosts[s.name] = append(hosts, resource.VirtualHost{Name: flat + ":*", Domains: refused})
	m.setRoutes()
}

func (m *mesh) setCluster(s service, pt port.Port, name, sni string) {
	m.Helper()
	c, err := resource.Cluster(resource.ServiceCluster{
		Frames: true,
		Name:   name, SNI: sni, Protocol: pt.Protocol, Identities: s.identities, TrustDomain: trustDomain,
		Service: model.ServiceKey{Namespace: "default", Name: s.name}, Port: pt.Number, Balancing: m.balancing,
	})
	if err != nil {
		m.Fatal(err)
	}
	if m.edit != nil {
		m.edit(c)
	}
	m.xds.SetOnDemand(c)
}

func (m *mesh) setRoutes() {
	subsets := m.subsets
	subsets.AtCap = m.atCap
	t := resource.RouteTable{Domain: domain, AtCap: m.atCap, Subsets: subsets, DestinationsAtCap: m.atCap}
	for _, hosts := range m.vhosts {
		if m.indexed {
			t.Index = append(t.Index, resource.NewIndexEntry(hosts))
			continue
		}
		for _, v := range hosts {
			t.VirtualHosts = append(t.VirtualHosts, resource.NewVirtualHost(v))
		}
	}
	m.xds.Set(resource.Routes(t))
	m.xds.Set(resource.DestinationRoutes(m.atCap, subsets))
}

// setEndpoints publishes the endpoints of a cluster.
func (m *mesh) setEndpoints(cluster string, pods ...*meshPod) {
	var endpoints []resource.Endpoint
	for _, p := range pods {
		endpoints = append(endpoints, resource.Endpoint{Addr: netip.AddrPortFrom(p.Addr, resource.InboundPort), Weight: 1})
	}
	m.xds.Set(resource.Endpoints(resource.LoadAssignment{Name: cluster, Endpoints: endpoints, Frames: true}))
}

// checkNoTimeouts fails the test if Envoy timed out waiting for a resource's first response or for a request's
// cluster.
func (m *mesh) checkNoTimeouts() {
	m.Helper()
	stats := m.envoy.Stats(`init_fetch_timeout$|^http\.out_http\.no_cluster$`)
	delete(stats, "runtime.init_fetch_timeout") // Envoy is meant to start without its runtime layer
	if len(stats) == 0 {
		m.Error("Envoy has none of the statistics")
	}
	for name, n := range stats {
		if n != 0 {
			m.Errorf("%s is %d: Envoy waited in vain", name, n)
		}
	}
}

// result is a response. If the echo server created it, seen has the request
// that the server received.
type result struct {
	status          int
	header, trailer http.Header
	body            string
	seen            wiretest.Reply
}

// sendRequest sends a request with an authority from inside the pod through its outbound
// HTTP listener.
func (m *mesh) sendRequest(c *http.Client, authority string, edit ...func(*http.Request)) result {
	m.Helper()
	a, err := tryRequest(c, authority, edit...)
	if err != nil {
		m.Fatalf("call %s: %v", authority, err)
	}
	return a
}

func tryRequest(c *http.Client, authority string, edit ...func(*http.Request)) (result, error) {
	r, err := http.NewRequestWithContext(context.Background(), http.MethodGet, "http://placeholder/", nil)
	if err != nil {
		return result{}, err
	}
	r.Host = authority
	for _, f := range edit {
		f(r)
	}
	response, err := c.Do(r)
	if err != nil {
		return result{}, err
	}
	defer func() { _ = response.Body.Close() }()
	return readResult(response)
}

// readResult reads a response, whose body the caller closes.
func readResult(response *http.Response) (result, error) {
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return result{}, err
	}
	a := result{status: response.StatusCode, header: response.Header, trailer: response.Trailer, body: string(body)}
	if slices.Contains(response.Header["Content-Type"], "application/json") {
		err = json.Unmarshal(body, &a.seen)
	}
	return a, err
}

// forSubtest returns the same mesh for a subtest.
func (m *mesh) forSubtest(tb testing.TB) *mesh {
	tb.Helper()
	sub := *m
	sub.TB = tb
	return &sub
}

// newHTTP1Client and newH2CClient return clients of the pod's outbound HTTP listener.
func (p *meshPod) newHTTP1Client(tb testing.TB) *http.Client {
	tb.Helper()
	return p.Client(tb, "127.0.0.1:15001", false)
}

func (p *meshPod) newH2CClient(tb testing.TB) *http.Client {
	tb.Helper()
	return p.Client(tb, "127.0.0.1:15001", true)
}
