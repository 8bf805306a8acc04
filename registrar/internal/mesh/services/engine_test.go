package services

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const clusterIP = "10.96.0.1"

func newEngine() *Engine {
	e := New("node1", "east")
	e.SetLabeled([]string{"shop"})
	return e
}

func parseAddrs(text string) []netip.Addr {
	var out []netip.Addr
	for field := range strings.FieldsSeq(text) {
		out = append(out, netip.MustParseAddr(field))
	}
	return out
}

func serviceKey(name string) model.ServiceKey { return model.ServiceKey{Namespace: "shop", Name: name} }

func sliceKey(name string) model.SliceKey { return model.SliceKey{Namespace: "shop", Name: name} }

// newService returns a Service with a selector and port 80, named web.
func newService(name, ips string) model.KubeService {
	return model.KubeService{
		Key: serviceKey(name), UID: name, ClusterIPs: parseAddrs(ips), HasSelector: true, Ports: []model.ServicePort{{Name: "web", Number: 80}},
	}
}

// newSlice returns a slice of the Service whose name precedes the hyphen, with target port 8080.
func newSlice(name string, endpoints ...model.SliceEndpoint) model.EndpointSlice {
	service, _, _ := strings.Cut(name, "-")
	return model.EndpointSlice{Key: sliceKey(name), Service: service, Ports: []model.ServicePort{{Name: "web", Number: 8080}}, Endpoints: endpoints}
}

func newPodRef(name string) model.PodRef {
	return model.PodRef{Namespace: "shop", Name: name, UID: fmt.Sprintf("%036s", name)}
}

func newEndpoint(pod, ip string) model.SliceEndpoint {
	return model.SliceEndpoint{Address: netip.MustParseAddr(ip), Pod: newPodRef(pod), Node: "node2", Ready: true, Serving: true}
}

// newRecord returns the record of a pod whose account has the pod's name. An empty value omits model.ServicesKey.
func newRecord(pod, ips, value string) model.Endpoint {
	ep := model.Endpoint{
		UID: pod, PodName: pod, PodUID: newPodRef(pod).UID, Node: "node2", Addresses: parseAddrs(ips),
		Identity: model.Identity{TrustDomain: "td", Namespace: "shop", Account: pod},
	}
	if value != "" {
		ep.Metadata = map[string]string{model.ServicesKey: value}
	}
	return ep
}

func setServices(e *Engine, s ...model.KubeService) { e.Apply(Batch{Services: s}) }

func setSlices(e *Engine, s ...model.EndpointSlice) { e.Apply(Batch{Slices: s}) }

// checkBackends compares the endpoints that get calls with entries such as "a 10.1.0.1:8080 mtls".
func checkBackends(t *testing.T, e *Engine, at string, want ...string) {
	t.Helper()
	b, ok := e.Backends(netip.MustParseAddrPort(at))
	var got []string
	for _, ep := range b.Endpoints {
		got = append(got, fmt.Sprint(ep.Pod.Name, " ", ep.Target, " ", ep.State))
	}
	if !ok || !slices.Equal(got, want) {
		t.Errorf("backends of %s: got %q (found: %v), want %q", at, got, ok, want)
	}
}

type destinations = map[string]model.Destination

func checkDestinations(t *testing.T, e *Engine, want destinations) {
	t.Helper()
	e.TakeChanges()
	got := destinations{}
	for at, d := range e.Destinations() {
		got[at.String()] = d
	}
	if diff := cmp.Diff(want, got, cmpopts.EquateEmpty()); diff != "" {
		t.Errorf("destinations (-want +got):\n%s", diff)
	}
}

// A Service is carried only if the mesh can do what kube-proxy would, and its view says why it is not.
func TestReasons(t *testing.T) {
	t.Parallel()
	meshed, plain := newEndpoint("a", "10.1.0.1"), newEndpoint("b", "10.1.0.2")
	unready := meshed
	unready.Ready = false
	keep := func(*model.KubeService) {}
	for name, tt := range map[string]struct {
		edit      func(*model.KubeService)
		endpoints []model.SliceEndpoint
		reason    Reason
		want      model.Destination
	}{
		"mixed":               {keep, []model.SliceEndpoint{meshed, plain}, "", model.ToServiceTCP},
		"unready mesh pod":    {keep, []model.SliceEndpoint{unready, plain}, "", model.ToServiceTCP},
		"only unready":        {keep, []model.SliceEndpoint{unready}, "", model.Refused},
		"no endpoints":        {keep, nil, "", model.Refused},
		"only plain":          {keep, []model.SliceEndpoint{plain}, NoMeshEndpoints, model.NotCaptured},
		"no selector":         {func(s *model.KubeService) { s.HasSelector = false }, []model.SliceEndpoint{meshed}, "", model.ToServiceTCP},
		"no selector, no pod": {func(s *model.KubeService) { s.HasSelector = false }, nil, NoMeshEndpoints, model.NotCaptured},
		"other namespace":     {func(s *model.KubeService) { s.Key.Namespace = "ops" }, nil, NotLabeled, model.NotCaptured},
		"affinity":            {func(s *model.KubeService) { s.ClientIPAffinity = true }, []model.SliceEndpoint{meshed}, SessionAffinity, model.NotCaptured},
		"other proxy":         {func(s *model.KubeService) { s.OtherProxy = true }, []model.SliceEndpoint{meshed}, OtherProxy, model.NotCaptured},
		"opted out":           {func(s *model.KubeService) { s.ServicesLabel = new("False") }, []model.SliceEndpoint{meshed}, OptedOut, model.NotCaptured},
		"invalid label":       {func(s *model.KubeService) { s.ServicesLabel = new("no") }, []model.SliceEndpoint{meshed}, "", model.ToServiceTCP},
		"global":              {func(s *model.KubeService) { s.NetworkKey = "service.cilium.io/global" }, []model.SliceEndpoint{meshed}, Global, model.NotCaptured},
		"idled":               {func(s *model.KubeService) { s.NetworkKey = model.IdledKey }, nil, Idled, model.NotCaptured},
		"udp":                 {func(s *model.KubeService) { s.Ports = nil }, []model.SliceEndpoint{meshed}, NoTCPPorts, model.NotCaptured},
		"headless":            {func(s *model.KubeService) { s.ClusterIPs = nil }, nil, Headless, model.NotCaptured},
		"external name":       {func(s *model.KubeService) { s.ClusterIPs, s.ExternalName = nil, "db.example" }, nil, ExternalName, model.NotCaptured},
	} {
		e, s := newEngine(), newService("pay", clusterIP)
		tt.edit(&s)
		e.SetRecord(newRecord("a", "10.1.0.1", "true"))
		setServices(e, s)
		setSlices(e, newSlice("pay-1", tt.endpoints...))
		got := e.TakeChanges().Destinations[netip.MustParseAddrPort(clusterIP+":80")]
		if v, ok := e.View(s.Key); !ok || v.Reason != tt.reason || got != tt.want {
			t.Errorf("%s: reason %q and destination %d, want %q and %d", name, v.Reason, got, tt.reason, tt.want)
		}
	}
}

// The port's appProtocol, or else its name, declares HTTP. Everything else is raw TCP.
func TestParseProtocol(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, appProtocol string
		want              port.Protocol
	}{
		{"", "", port.TCP},
		{"web", "", port.TCP},
		{"https", "", port.TCP},
		{"httpx", "", port.TCP},
		{"metrics-http", "", port.TCP},
		{"http", "", port.HTTP},
		{"http-admin", "", port.HTTP},
		{"http2", "", port.H2},
		{"grpc-api", "", port.H2},
		{"db", "http", port.HTTP},
		{"db", "HTTP", port.HTTP},
		{"", "kubernetes.io/ws", port.HTTP},
		{"", "kubernetes.io/h2c", port.H2},
		{"", "grpc", port.H2},
		{"", "http2", port.H2},
		{"http", "tcp", port.TCP},
		{"http", "https", port.TCP},
		{"http", "kubernetes.io/wss", port.TCP},
		{"http", "http-x", port.TCP},
	} {
		if got, _ := New("", "").chooseProtocol(model.ServiceKey{}, model.ServicePort{Name: tt.name, AppProtocol: tt.appProtocol}); got != tt.want {
			t.Errorf("name %q, appProtocol %q: got %s, want %s", tt.name, tt.appProtocol, got, tt.want)
		}
	}
}

// A pod that declares the target port as tcp makes an HTTP port raw TCP.
func TestAnnotationOverridesProtocol(t *testing.T) {
	t.Parallel()
	e, s, r := newEngine(), newService("pay", clusterIP), newRecord("a", "10.1.0.1", "true")
	s.Ports[0].AppProtocol = "http"
	setServices(e, s)
	setSlices(e, newSlice("pay-1", newEndpoint("a", "10.1.0.1")))
	for number, want := range map[uint16]model.Destination{80: model.ToServiceHTTP, 8080: model.ToServiceTCP} {
		r.Ports = []model.PortStatus{{Number: number, Protocol: port.TCP}}
		e.SetRecord(r)
		checkDestinations(t, e, destinations{"10.96.0.1:80": want, "10.1.0.1:0": model.ToPod})
	}
}

// A name does not make a port HTTP if its server sends first. An appProtocol or a route does.
func TestServerFirstPortNamedHTTP(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		number, target uint16
		appProtocol    string
		routed         []uint16
		want           model.Destination
	}{
		{80, 8080, "", nil, model.ToServiceHTTP},
		{3306, 8080, "", nil, model.ToServiceTCP},
		{80, 25, "", nil, model.ToServiceTCP},
		{3306, 3306, "http", nil, model.ToServiceHTTP},
		{3306, 3306, "", []uint16{3306}, model.ToServiceHTTP},
	} {
		e, s, slice := newEngine(), newService("pay", clusterIP), newSlice("pay-1", newEndpoint("a", "10.1.0.1"))
		s.Ports[0] = model.ServicePort{Name: "http", Number: tt.number, AppProtocol: tt.appProtocol}
		slice.Ports[0] = model.ServicePort{Name: "http", Number: tt.target}
		setServices(e, s)
		setSlices(e, slice)
		e.SetRecord(newRecord("a", "10.1.0.1", "true"))
		e.SetRouted(s.Key, tt.routed)
		checkDestinations(t, e, destinations{fmt.Sprint("10.96.0.1:", tt.number): tt.want, "10.1.0.1:0": model.ToPod})
	}
}

// The endpoints that get calls are those that kube-proxy would choose on node1 in zone east.
func TestSelection(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		local bool
		// endpoints describes the pods a, b and c.
		endpoints [3]string
		want      string
	}{
		"ready":                        {false, [3]string{"ready", "", "serving terminating"}, "a"},
		"only terminating":             {false, [3]string{"terminating", "serving", "serving terminating"}, "c"},
		"publishNotReadyAddresses":     {false, [3]string{"ready", "ready terminating", "ready serving"}, "abc"},
		"no hints":                     {false, [3]string{"ready here", "ready", "ready"}, "abc"},
		"local":                        {true, [3]string{"ready here", "ready", "serving terminating here"}, "a"},
		"local, terminating":           {true, [3]string{"ready", "here", "serving terminating here"}, "c"},
		"local, none":                  {true, [3]string{"ready", "serving terminating", "here"}, ""},
		"local ignores hints":          {true, [3]string{"ready here west", "ready here east", "ready east"}, "ab"},
		"zone hints":                   {false, [3]string{"ready east", "ready west", "ready west east"}, "ac"},
		"a zone hint is missing":       {false, [3]string{"ready east", "ready west", "ready"}, "abc"},
		"unready pods need no hint":    {false, [3]string{"ready east", "ready west", ""}, "a"},
		"no hint for this zone":        {false, [3]string{"ready west", "ready west", "east"}, "ab"},
		"terminating ignores hints":    {false, [3]string{"serving terminating west", "serving terminating east", ""}, "ab"},
		"node hints":                   {false, [3]string{"ready node1 west", "ready node2 east", "ready node2 east"}, "a"},
		"no hint for this node":        {false, [3]string{"ready node2 west", "ready node2 east", "ready node2 east"}, "bc"},
		"a node hint is missing":       {false, [3]string{"ready node1 west", "ready east", "ready node2 west"}, "b"},
		"node hints without zone hint": {false, [3]string{"ready node2", "ready node2", "ready node2"}, "abc"},
	} {
		e, s, slice := newEngine(), newService("pay", clusterIP), newSlice("pay-1")
		s.LocalTraffic = tt.local
		for i, text := range tt.endpoints {
			slice.Endpoints = append(slice.Endpoints, parseEndpoint(i, text))
		}
		e.Apply(Batch{Services: []model.KubeService{s}, Slices: []model.EndpointSlice{slice}})
		b, _ := e.Backends(netip.MustParseAddrPort(clusterIP + ":80"))
		var got strings.Builder
		for _, ep := range b.Endpoints {
			got.WriteString(ep.Pod.Name)
		}
		if got.String() != tt.want {
			t.Errorf("%s: got pods %q, want %q", name, got.String(), tt.want)
		}
	}
}

// parseEndpoint returns endpoint number i with these conditions and hints. "here" puts it on node1.
func parseEndpoint(i int, text string) model.SliceEndpoint {
	ep, words := newEndpoint(string(rune('a'+i)), fmt.Sprint("10.1.0.", i+1)), strings.Fields(text)
	ep.Ready, ep.Serving, ep.Terminating = slices.Contains(words, "ready"), slices.Contains(words, "serving"), slices.Contains(words, "terminating")
	var hints model.TopologyHints
	for _, word := range words {
		switch word {
		case "here":
			ep.Node = "node1"
		case "east", "west":
			hints.Zones, ep.Hints = append(hints.Zones, word), &hints
		case "node1", "node2":
			hints.Nodes, ep.Hints = append(hints.Nodes, word), &hints
		}
	}
	return ep
}

// Each pod is called at its own target port, and each ClusterIP only leads to its own family.
func TestTargetPortsAndFamilies(t *testing.T) {
	t.Parallel()
	e := newEngine()
	e.SetRecord(newRecord("a", "10.1.0.1 fe80::1 fd00::1", "true"))
	e.SetRecord(newRecord("b", "10.1.0.2", "true"))
	setServices(e, newService("pay", clusterIP+" fd96::1"))
	changed, otherPort := newSlice("pay-2", newEndpoint("b", "10.1.0.2")), newSlice("pay-3", newEndpoint("c", "10.1.0.3"))
	changed.Ports[0].Number, otherPort.Ports[0].Name = 8081, "admin"
	setSlices(e, newSlice("pay-1", newEndpoint("a", "10.1.0.1")), changed, otherPort, newSlice("pay-4", newEndpoint("a", "10.1.0.1")))
	checkDestinations(t, e, destinations{
		"10.96.0.1:80": model.ToServiceTCP, "[fd96::1]:80": model.Refused, "10.1.0.1:0": model.ToPod, "[fd00::1]:0": model.ToPod, "10.1.0.2:0": model.ToPod,
	})
	setSlices(e, newSlice("pay-6", newEndpoint("a", "fd00::1")))
	checkBackends(t, e, "10.96.0.1:80", "a 10.1.0.1:8080 mtls", "b 10.1.0.2:8081 mtls")
	checkBackends(t, e, "[fd96::1]:80", "a [fd00::1]:8080 mtls")
	if got := e.TargetPorts(parseAddrs("10.1.0.2 10.1.0.1 fd00::1 10.9.9.9")); !slices.Equal(got, []uint16{8080, 8081}) {
		t.Errorf("target ports: got %v", got)
	}
}

// A record counts for an endpoint only if it belongs to the pod that the slice names.
func TestRecordMustBeThePods(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		edit func(*model.PodRef, *model.Endpoint)
		want EndpointState
	}{
		"same pod":          {func(*model.PodRef, *model.Endpoint) {}, MutualTLS},
		"slice has no pod":  {func(p *model.PodRef, _ *model.Endpoint) { *p = model.PodRef{} }, MutualTLS},
		"slice has no UID":  {func(p *model.PodRef, _ *model.Endpoint) { p.UID = "" }, MutualTLS},
		"static pod":        {func(_ *model.PodRef, r *model.Endpoint) { r.PodUID = strings.Repeat("f", 32) }, MutualTLS},
		"other name":        {func(_ *model.PodRef, r *model.Endpoint) { r.PodName = "b" }, AddressTaken},
		"other namespace":   {func(_ *model.PodRef, r *model.Endpoint) { r.Identity.Namespace = "ops" }, AddressTaken},
		"recreated pod":     {func(_ *model.PodRef, r *model.Endpoint) { r.PodUID = newPodRef("b").UID }, AddressTaken},
		"record has no key": {func(_ *model.PodRef, r *model.Endpoint) { r.Metadata = nil }, Plaintext},
	} {
		e, ep, r := newEngine(), newEndpoint("a", "10.1.0.1"), newRecord("a", "10.1.0.1", "true")
		tt.edit(&ep.Pod, &r)
		e.SetRecord(r)
		setServices(e, newService("pay", clusterIP))
		setSlices(e, newSlice("pay-1", ep))
		b, _ := e.Backends(netip.MustParseAddrPort(clusterIP + ":80"))
		state := e.Views()[0].Ports[0].Endpoints[0].State
		if state != tt.want || (len(b.Endpoints) == 0) != (state == AddressTaken) || (len(b.Identities) == 1) != (state == MutualTLS) {
			t.Errorf("%s: state %s, want %s; backends %+v", name, state, tt.want, b)
		}
	}
}

// A pod whose record disappears gets no plaintext, in any slice, until its own record allows that.
func TestLostRecord(t *testing.T) {
	t.Parallel()
	e, a, b := newEngine(), newEndpoint("a", "10.1.0.1"), newEndpoint("b", "10.1.0.2")
	setServices(e, newService("pay", clusterIP))
	setSlices(e, newSlice("pay-1", a))
	e.SetRecord(newRecord("a", "10.1.0.1", "true"))
	e.DeleteRecord("a")
	checkDestinations(t, e, destinations{"10.96.0.1:80": model.Refused, "10.1.0.1:8080": model.Refused})

	// A relist moves the pod to a slice that comes later in the list.
	e.Apply(Batch{AllSlices: true, Slices: []model.EndpointSlice{newSlice("pay-1", b), newSlice("pay-2", a)}})
	e.SetRecord(newRecord("c", "10.1.0.1", ""))
	checkBackends(t, e, "10.96.0.1:80", "b 10.1.0.2:8080 plaintext")
	checkDestinations(t, e, destinations{"10.96.0.1:80": model.ToServiceTCP, "10.1.0.1:8080": model.Refused})

	e.SetRecord(newRecord("a", "10.1.0.1", ""))
	checkBackends(t, e, "10.96.0.1:80", "a 10.1.0.1:8080 plaintext", "b 10.1.0.2:8080 plaintext")
	checkDestinations(t, e, nil)
}

// Another pod that gets the address of a lost pod is called as usual.
func TestLostAddressIsReused(t *testing.T) {
	t.Parallel()
	e := newEngine()
	setServices(e, newService("pay", clusterIP))
	setSlices(e, newSlice("pay-1", newEndpoint("a", "10.1.0.1")))
	e.SetRecord(newRecord("a", "10.1.0.1", "true"))
	e.DeleteRecord("a")
	setSlices(e, newSlice("pay-1", newEndpoint("b", "10.1.0.1")))
	checkBackends(t, e, "10.96.0.1:80", "b 10.1.0.1:8080 plaintext")
}

// A closed port leaves the Service, and is refused at the pod's address, in the family in which it is closed.
func TestClosedPorts(t *testing.T) {
	t.Parallel()
	e := newEngine()
	setServices(e, newService("pay", clusterIP+" fd96::1"))
	setSlices(e, newSlice("pay-4", newEndpoint("a", "10.1.0.1")), newSlice("pay-6", newEndpoint("a", "fd00::1")))
	e.SetRecord(newRecord("a", "10.1.0.1 fd00::1", "closed=8080/6,8080/6"))
	checkDestinations(t, e, destinations{
		"10.96.0.1:80": model.ToServiceTCP, "[fd96::1]:80": model.Refused,
		"10.1.0.1:0": model.ToPod, "[fd00::1]:0": model.ToPod, "[fd00::1]:8080": model.Refused,
	})
	want := AddressView{Pod: newPodRef("a"), Identity: "spiffe://td/ns/shop/sa/a", ClosedPorts: []uint16{8080}}
	if got, _ := e.LookupAddress(netip.MustParseAddr("fd00::1")); !cmp.Equal(want, got) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// Of several records with one address, a local pod's counts, and otherwise the newest.
func TestContestedAddress(t *testing.T) {
	t.Parallel()
	e := newEngine()
	for i, pod := range []string{"local", "older", "newer"} {
		r := newRecord(pod, "10.1.0.1", "true")
		r.Since = time.Unix(int64(i), 0)
		if pod == "local" {
			r.Node = "node1"
		}
		e.SetRecord(r)
	}
	for _, want := range []string{"local", "newer", "older"} {
		if got, _ := e.LookupAddress(netip.MustParseAddr("10.1.0.1")); got.Pod.Name != want {
			t.Errorf("the address belongs to %q, want %q", got.Pod.Name, want)
		}
		e.DeleteRecord(want)
	}
}

// A Service accepts an identity before the pod is ready and after it has gone. A new Service with the same
// ClusterIP inherits nothing.
func TestIdentitiesAndClusterIPReuse(t *testing.T) {
	t.Parallel()
	e, at, unready := newEngine(), netip.MustParseAddrPort(clusterIP+":80"), newEndpoint("b", "10.1.0.2")
	unready.Ready = false
	checkIdentities := func(want ...string) {
		t.Helper()
		if b, _ := e.Backends(at); !slices.Equal(b.Identities, want) {
			t.Errorf("identities %q, want %q", b.Identities, want)
		}
	}
	for i, pod := range []string{"a", "b", "c"} {
		e.SetRecord(newRecord(pod, fmt.Sprint("10.1.0.", i+1), "true"))
	}
	setSlices(e, newSlice("pay-1", newEndpoint("a", "10.1.0.1")), newSlice("stock-1", newEndpoint("c", "10.1.0.3")))
	setServices(e, newService("pay", clusterIP))
	setSlices(e, newSlice("pay-1", unready))
	setServices(e, newService("pay", clusterIP))
	checkIdentities("spiffe://td/ns/shop/sa/a", "spiffe://td/ns/shop/sa/b")

	recreated := newService("pay", clusterIP)
	recreated.UID = "second"
	setServices(e, recreated)
	checkIdentities("spiffe://td/ns/shop/sa/b")

	e.Apply(Batch{AllServices: true, Services: []model.KubeService{newService("stock", clusterIP)}})
	checkIdentities("spiffe://td/ns/shop/sa/c")
	checkBackends(t, e, at.String(), "c 10.1.0.3:8080 mtls")
}

// A change reports only its own Service, and a relist without changes leaves nothing to save.
func TestChangesAreLocal(t *testing.T) {
	t.Parallel()
	e := newEngine()
	list := func() Batch {
		return Batch{
			AllServices: true, Services: []model.KubeService{newService("pay", clusterIP), newService("stock", "10.96.0.2")},
			AllSlices: true, Slices: []model.EndpointSlice{newSlice("pay-1", newEndpoint("a", "10.1.0.1")), newSlice("stock-1", newEndpoint("b", "10.1.0.2"))},
		}
	}
	e.SetRecord(newRecord("a", "10.1.0.1", "true"))
	e.Apply(list())
	e.TakeUnsaved()
	e.Apply(list())
	if b := e.TakeUnsaved(); !b.IsEmpty() {
		t.Errorf("unsaved after a relist: %+v", b)
	}
	e.TakeChanges()
	setSlices(e, newSlice("pay-1"))
	at := netip.MustParseAddrPort(clusterIP + ":80")
	want := Changes{Ports: []Port{{At: at, Service: serviceKey("pay")}}, Destinations: map[netip.AddrPort]model.Destination{at: model.Refused}}
	if diff := cmp.Diff(want, e.TakeChanges(), cmpopts.EquateComparable(at)); diff != "" {
		t.Errorf("changes (-want +got):\n%s", diff)
	}
}

// A Service whose pods keep changing their account accepts its current pods, and a limited number of former accounts.
func TestFormerIdentitiesAreLimited(t *testing.T) {
	t.Parallel()
	e, stays := newEngine(), newRecord("stays", "10.1.0.1", "true")
	setServices(e, newService("pay", clusterIP))
	e.SetRecord(stays)
	for i := range 100 {
		next := newRecord(fmt.Sprint("job-", i), "10.1.0.2", "true")
		e.SetRecord(next)
		setSlices(e, newSlice("pay-1", newEndpoint("stays", "10.1.0.1")), newSlice("pay-2", newEndpoint(next.UID, "10.1.0.2")))
		e.TakeChanges()
		b, _ := e.Backends(netip.MustParseAddrPort(clusterIP + ":80"))
		if got := b.Identities; !slices.Contains(got, stays.Identity.SPIFFE()) || !slices.Contains(got, next.Identity.SPIFFE()) || len(got) > 2+32 {
			t.Fatalf("after %d accounts, the Service accepts %q", i+1, got)
		}
		if saved := e.TakeUnsaved().Services; len(saved) != 1 || !slices.Equal(saved[0].Identities, b.Identities) {
			t.Fatalf("after %d accounts, saved %v", i+1, saved)
		}
		e.DeleteRecord(next.UID)
	}
}
