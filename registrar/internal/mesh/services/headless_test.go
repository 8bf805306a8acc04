package services

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	memberIP = "10.1.0.1"
	memberAt = memberIP + ":8080"
)

// addNamed adds a Service whose port 80 has this name and the target port 8080. It is headless without ips.
func addNamed(e *Engine, service, ips, portName string, endpoints ...model.SliceEndpoint) {
	s, slice := newService(service, ips), newSlice(service+"-1", endpoints...)
	s.Ports[0].Name, slice.Ports[0].Name, slice.Headless = portName, portName, ips == ""
	setServices(e, s)
	setSlices(e, slice)
}

// newMember returns an engine with the mesh pod a, whose port 8080 the headless Service db marks as HTTP.
func newMember() *Engine {
	e := newEngine()
	e.SetRecord(newRecord("a", memberIP, "true"))
	addNamed(e, "db", "", "http", newEndpoint("a", memberIP))
	e.TakeChanges()
	return e
}

func findMemberEntry(e *Engine) model.Destination {
	e.TakeChanges()
	return e.FindDestination(netip.MustParseAddrPort(memberAt))
}

// A pod's port is HTTP if a headless Service leads to it, and all of the pod's Services mark it.
func TestPodPortProtocol(t *testing.T) {
	t.Parallel()
	a, unready := newEndpoint("a", memberIP), model.SliceEndpoint{Address: netip.MustParseAddr(memberIP), Pod: newPodRef("a")}
	editService := func(edit func(*model.KubeService)) func(*Engine) {
		return func(e *Engine) {
			s := *e.services[serviceKey("db")]
			s.Ports = slices.Clone(s.Ports)
			edit(&s)
			setServices(e, s)
		}
	}
	unmark := func(e *Engine) { addNamed(e, "db", "", "web", a) }
	const isHTTP, isRaw = model.ToServiceHTTP, model.NotCaptured
	for name, tt := range map[string]struct {
		change func(*Engine)
		want   model.Destination
	}{
		"name":             {func(*Engine) {}, isHTTP},
		"unmarked":         {unmark, isRaw},
		"http-ports":       {func(e *Engine) { unmark(e); e.TakeChanges(); e.SetHTTPPorts(map[string]string{"shop": "db:80"}) }, isHTTP},
		"route":            {func(e *Engine) { unmark(e); e.TakeChanges(); e.SetRouted(serviceKey("db"), []uint16{80}) }, isHTTP},
		"appProtocol tcp":  {editService(func(s *model.KubeService) { s.Ports[0].AppProtocol = "tcp" }), isRaw},
		"server first":     {editService(func(s *model.KubeService) { s.Ports[0].Number = 3306 }), isRaw},
		"opted out":        {editService(func(s *model.KubeService) { s.ServicesLabel = new("false") }), isRaw},
		"only a ClusterIP": {func(e *Engine) { addNamed(e, "db", clusterIP, "http", a) }, isRaw},
		"not labeled":      {func(e *Engine) { e.SetLabeled(nil) }, isRaw},
		"deleted Service":  {func(e *Engine) { e.Apply(Batch{DeletedServices: []model.ServiceKey{serviceKey("db")}}) }, isRaw},
		"not listed":       {func(e *Engine) { addNamed(e, "db", "", "http") }, isRaw},
		"not ready":        {func(e *Engine) { addNamed(e, "db", "", "http", unready) }, isHTTP},
		"no selector":      {func(e *Engine) { addNamed(e, "db", "", "http", model.SliceEndpoint{Address: a.Address}) }, isHTTP},
		"another pod":      {func(e *Engine) { addNamed(e, "db", "", "http", newEndpoint("b", memberIP)) }, isRaw},
		"Services agree":   {func(e *Engine) { addNamed(e, "web", clusterIP, "grpc", a) }, isHTTP},
		"one declares TCP": {func(e *Engine) { addNamed(e, "web", clusterIP, "tcp", a) }, isRaw},
		"one has no mark":  {func(e *Engine) { addNamed(e, "all", "", "web", a) }, isRaw},
		"closed":           {func(e *Engine) { e.SetRecord(newRecord("a", memberIP, "closed=8080")) }, model.Refused},
		"outside the mesh": {func(e *Engine) { e.SetRecord(newRecord("a", memberIP, "")) }, isRaw},
		"the pod says tcp": {func(e *Engine) {
			r := newRecord("a", memberIP, "true")
			r.Ports = []model.PortStatus{{Number: 8080, Protocol: port.TCP}}
			e.SetRecord(r)
		}, isRaw},
		"another namespace disagrees": {func(e *Engine) {
			s, slice := newService("spy", ""), newSlice("spy-1", a)
			s.Key.Namespace, slice.Key.Namespace = "ops", "ops"
			setServices(e, s)
			setSlices(e, slice)
		}, isHTTP},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := newMember()
			if tt.change(e); findMemberEntry(e) != tt.want {
				t.Errorf("%s has the destination %v, want %v", memberAt, findMemberEntry(e), tt.want)
			}
			if got := e.FindDestination(netip.MustParseAddrPort(memberIP + ":80")); got != model.NotCaptured {
				t.Errorf("the Service's own port has the destination %v at the pod", got)
			}
			if got := e.Pods.ListDepartures(); len(got) > 0 && name != "another pod" {
				t.Errorf("the change would close the connections to %v", got)
			}
		})
	}
}

// The view of a headless Service shows the protocol that calls have, and names the Service that keeps it raw TCP.
func TestHeadlessView(t *testing.T) {
	t.Parallel()
	e := newMember()
	if v, _ := e.View(serviceKey("db")); v.Ports[0].Protocol != port.HTTP || len(v.Ports[0].Members) != 1 {
		t.Errorf("a marked port: %+v", v.Ports[0])
	}
	addNamed(e, "web", clusterIP, "api", newEndpoint("a", memberIP))
	v, _ := e.View(serviceKey("db"))
	if p := v.Ports[0]; p.Protocol != port.TCP || !p.Unmarked || len(p.Members[0].Conflicts) != 1 || p.Members[0].Conflicts[0].Service != "web" {
		t.Errorf("beside an unmarked Service: %+v", p)
	}
}

// The client of a headless Service has no other pod to call, so a new unmeshed pod is not refused while it is unconfirmed. Nor does
// such a Service lift the refusal that another Service causes.
func TestHeadlessSlicesRefuseNothing(t *testing.T) {
	t.Parallel()
	e, headless := newEngine(), newSlice("db-1", newEndpoint("a", memberIP))
	headless.Headless = true
	e.Apply(Batch{Services: []model.KubeService{newService("db", "")}, Slices: []model.EndpointSlice{headless}, Received: time.Unix(1, 0)})
	checkDestinations(t, e, nil)
	e.Apply(Batch{Slices: []model.EndpointSlice{newSlice("web-1", newEndpoint("a", memberIP))}, Received: time.Unix(2, 0)})
	checkDestinations(t, e, destinations{memberAt: model.Refused})
}

// checkPodBackends compares the pod and the state of the only endpoint at memberAt. want is empty if there are no backends.
func checkPodBackends(t *testing.T, e *Engine, want string) {
	t.Helper()
	e.TakeChanges()
	got := ""
	if b, _, ok := e.Pods.PodBackends(netip.MustParseAddrPort(memberAt)); ok {
		got = b.Service.Name + " " + b.Endpoints[0].Pod.Name + " " + string(b.Endpoints[0].State)
		if b.Endpoints[0].State == MutualTLS && !slices.Equal(b.Identities, []string{"spiffe://td/ns/shop/sa/" + b.Endpoints[0].Pod.Name}) {
			t.Errorf("%s may have the identities %q", got, b.Identities)
		}
	}
	if got != want {
		t.Errorf("backends %q, want %q", got, want)
	}
}

// Open connections keep their pod whatever happens to its mark or its record, and get plaintext only if a record allows it.
func TestOpenConnectionsKeepTheirPod(t *testing.T) {
	t.Parallel()
	e := newMember()
	e.Apply(Batch{DeletedServices: []model.ServiceKey{serviceKey("db")}})
	checkPodBackends(t, e, "db a mtls")
	e.SetRecord(newRecord("a", memberIP, "closed=8080"))
	checkPodBackends(t, e, "db a port-closed")
	e.DeleteRecord("a")
	checkPodBackends(t, e, "db a mtls")
	e.SetRecord(newRecord("a", memberIP, ""))
	checkPodBackends(t, e, "db a plaintext")
}

// The next pod at an address gets no HTTP call until the connections to its predecessor are closed, even if the address has changed
// hands while no registrar ran.
func TestReusedAddress(t *testing.T) {
	t.Parallel()
	restarted := newEngine()
	restarted.Apply(newMember().TakeUnsaved())
	restarted.RememberStoredPods()
	for name, e := range map[string]*Engine{"running": newMember(), "restarted": restarted} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e.DeleteRecord("a")
			e.SetRecord(newRecord("b", memberIP, "true"))
			addNamed(e, "db", "", "http", newEndpoint("b", memberIP))
			checkPodBackends(t, e, "")
			checkDestinations(t, e, destinations{memberIP + ":0": model.ToPod})
			if got := e.Pods.ListDepartures(); len(got) != 1 || !got[0].IsReused {
				t.Fatalf("departures: %+v", got)
			}
			e.Pods.ForgetCalled(netip.MustParseAddr(memberIP))
			if got := e.TakeChanges().PodPorts; !slices.Equal(got, []netip.AddrPort{netip.MustParseAddrPort(memberAt)}) {
				t.Errorf("changed ports: %v", got)
			}
			checkPodBackends(t, e, "db b mtls")
			checkDestinations(t, e, destinations{memberIP + ":0": model.ToPod, memberAt: model.ToServiceHTTP})
		})
	}
}

// After a restart, Envoy requests all pods' ports that it has ever called. Only a few of those at other pods get backends, and a
// listed port always does.
func TestFormerPortsAreLimited(t *testing.T) {
	t.Parallel()
	e, served := newMember(), 0
	for number := range uint16(2 * maxUnlisted) {
		if _, _, ok := e.Pods.PodBackends(netip.AddrPortFrom(netip.MustParseAddr(memberIP), 10000+number)); ok {
			served++
		}
	}
	if served != maxUnlisted {
		t.Errorf("%d unlisted ports have backends, want %d", served, maxUnlisted)
	}
	checkPodBackends(t, e, "db a mtls")
	e.Apply(Batch{DeletedServices: []model.ServiceKey{serviceKey("db")}})
	checkPodBackends(t, e, "db a mtls")
}

// A headless Service with a port range counts as much work, so that its changes are paced.
func TestHeadlessPortRangeIsPaced(t *testing.T) {
	t.Parallel()
	e, s, slice := newEngine(), newService("db", ""), newSlice("db-1", newEndpoint("a", memberIP))
	for number := range uint16(5000) {
		s.Ports = append(s.Ports, model.ServicePort{Name: fmt.Sprint("rtp-", number), Number: 10000 + number})
	}
	slice.Headless, slice.Ports = true, s.Ports
	e.SetRecord(newRecord("a", memberIP, "true"))
	setServices(e, s)
	setSlices(e, slice)
	if got := e.TakeChanges().Endpoints; got < 500 {
		t.Errorf("the change counts as %d endpoints", got)
	}
}
