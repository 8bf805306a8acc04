package simulation

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"github.com/envoyproxy/go-control-plane/pkg/resource/v3"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/server"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/xdstest"
	"github.com/portolan-mesh/portolan/registrar/internal/host/unixsocket"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/registry"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	// waitTimeout limits the wait for an expected event. A passing test never reaches it.
	waitTimeout = 60 * time.Second
	// flagship is the index of the reader that identifies itself as an Envoy, so
	// that steps wait for its acknowledgments.
	flagship = 0
)

// history stores the history of the records, so that a response can be checked
// against the time at which it was sent. Readers use it while the writer writes.
type history struct {
	mu sync.Mutex
	expected
	known known
	// changes counts the changes; since is the count at the last rest. served is the
	// change at which an address last served a port. defaults and owners are what
	// names could stand for since the last rest.
	changes, since int
	served         map[place]int
	defaults       map[model.ServiceKey]map[uint16]bool
	owners         map[string]map[model.ServiceKey]bool
	// retired are all ports that were a service's default at some time. last is the
	// latest of them: a service keeps it after all its endpoints are gone.
	retired map[model.ServiceKey]map[uint16]bool
	last    map[model.ServiceKey]uint16
}

func newHistory() *history {
	return &history{
		records: map[string]model.Endpoint{}, known: known{}, served: map[place]int{},
		defaults: map[model.ServiceKey]map[uint16]bool{}, owners: map[string]map[model.ServiceKey]bool{},
		retired: map[model.ServiceKey]map[uint16]bool{}, last: map[model.ServiceKey]uint16{},
	}
}

// place is one port of a service at an address.
type place struct {
	service model.ServiceKey
	port    uint16
	class   port.Class
	addr    netip.Addr
}

// recordChange applies one change to the records and records the new state. It is called before the registry
// is changed, so that no reader is ahead of it.
func (l *history) recordChange(uid string, ep *model.Endpoint) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if ep == nil {
		delete(l.records, uid)
	} else {
		l.records[uid] = *ep
		l.known[ep.Service] = true
	}
	l.changes++
	l.recordState()
}

// recordState marks the current change as the latest at which each current fact was true.
func (l *history) recordState() {
	for key := range l.known {
		eps := l.endpointsOf(key)
		if l.defaults[key] == nil {
			l.defaults[key] = map[uint16]bool{}
		}
		if l.retired[key] == nil {
			l.retired[key] = map[uint16]bool{}
		}
		if def := defaultPort(eps); def != 0 {
			l.last[key] = def
		}
		l.retired[key][l.last[key]] = true
		l.defaults[key][l.last[key]] = true
		// A watch delivers the latest state of each record, not its history. A reader can therefore briefly see a mix
		// of old and new records, in which any pod's default port may be the service's default.
		for _, ep := range eps {
			l.defaults[key][ep.Default] = true
		}
	}
	for _, ep := range l.records {
		for _, s := range ep.Ports {
			if s.Health != model.Unhealthy {
				l.served[place{ep.Service, s.Number, s.Protocol.Class(), ep.Addresses[0]}] = l.changes
			}
		}
	}
	for _, label := range []string{"x", "y", "z"} {
		name := label + "." + domain
		if key, _, ok := l.known.resolveName(name); ok {
			if l.owners[name] == nil {
				l.owners[name] = map[model.ServiceKey]bool{}
			}
			l.owners[name][key] = true
		}
	}
}

// startWindow begins a new window, once every reader has received everything that was sent.
func (l *history) startWindow() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.since = l.changes
	clear(l.defaults)
	clear(l.owners)
	l.recordState()
}

// findImpossible describes an endpoint of a load assignment that did not serve the port
// at any moment since the last rest, if there is one.
func (l *history) findImpossible(name string, got set) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	host, text, explicit := strings.Cut(name, ":")
	number, _ := strconv.ParseUint(text, 10, 16)
	keys := maps.Clone(l.owners[host])
	if keys == nil {
		keys = map[model.ServiceKey]bool{}
	}
	if key, _, ok := l.known.resolveName(host); ok {
		keys[key] = true
	}
	for addr := range got {
		right := false
		for key := range keys {
			ports := l.defaults[key]
			if explicit {
				ports = map[uint16]bool{uint16(number): true}
			}
			for p := range ports {
				at, ok := l.served[place{key, p, port.ClassHTTP, addr}]
				right = right || ok && at >= l.since
			}
		}
		if !right {
			return fmt.Sprintf("%s has %s, which did not serve it since change %d (now %d)", name, addr, l.since, l.changes)
		}
	}
	return ""
}

// reader is one independent client with both of its streams.
type reader struct {
	t       *testing.T
	history *history
	node    *corev3.Node
	path    string
	r       *rand.Rand
	// faulty is true if it sometimes rejects a response or withholds an acknowledgment.
	faulty bool

	conn    *xdstest.Conn
	ads, od *xdstest.Client
	asked   map[string]bool // clusters, on demand
	only    map[string]bool // load assignments alone
	decoded *decoded

	mu       sync.Mutex // guards what follows: the streams' goroutines write it
	replies  *rand.Rand
	quiet    bool // about to rest: everything is acknowledged
	rejected bool
	fault    string
}

func (rd *reader) openStreams(ads, od map[string]*xdstest.State) {
	rd.t.Helper()
	var err error
	rd.conn, err = xdstest.Dial("unix://" + rd.path)
	must(rd.t, err)
	opts := xdstest.Options{Node: rd.node, Responder: rd.handleResponse}
	rd.ads, err = rd.conn.ADS(context.Background(), opts)
	must(rd.t, err)
	rd.od, err = rd.conn.Clusters(context.Background(), opts)
	must(rd.t, err)
	for _, c := range []struct {
		client *xdstest.Client
		had    map[string]*xdstest.State
	}{{rd.ads, ads}, {rd.od, od}} {
		for _, typeURL := range slices.Sorted(maps.Keys(c.had)) {
			if len(c.had[typeURL].Subscribed) > 0 {
				must(rd.t, c.client.Resume(typeURL, c.had[typeURL]))
			}
		}
	}
}

func (rd *reader) close() {
	_ = rd.conn.Close()
	<-rd.ads.Done()
	<-rd.od.Done()
}

// reconnect opens new streams with everything that it holds.
func (rd *reader) reconnect() {
	rd.t.Helper()
	rd.close()
	ads := map[string]*xdstest.State{}
	for _, typeURL := range []string{resource.ClusterType, resource.EndpointType, resource.ListenerType, resource.RouteType} {
		ads[typeURL] = rd.ads.State(typeURL)
	}
	od := map[string]*xdstest.State{resource.ClusterType: rd.od.State(resource.ClusterType)}
	rd.mu.Lock()
	rd.rejected = false
	rd.mu.Unlock()
	rd.openStreams(ads, od)
}

// handleResponse checks every response, and sometimes rejects it or withholds the
// acknowledgment.
func (rd *reader) handleResponse(resp *discoveryv3.DeltaDiscoveryResponse) xdstest.Reply {
	rd.mu.Lock()
	defer rd.mu.Unlock()
	if resp.GetTypeUrl() == resource.EndpointType {
		for _, r := range resp.GetResources() {
			name, got, err := readAssignment(r.GetResource())
			if err != nil || name != r.GetName() {
				rd.fault = fmt.Sprintf("load assignment %q of %q: %v", name, r.GetName(), err)
			} else if wrong := rd.history.findImpossible(name, got); wrong != "" {
				rd.fault = wrong
			}
		}
	}
	switch n := rd.replies.IntN(20); {
	case rd.quiet || !rd.faulty:
	case n == 0 && isRejectable(resp):
		rd.rejected = true
		return xdstest.Nack("not this one")
	case n < 4:
		return xdstest.Withhold()
	}
	return xdstest.Ack()
}

// isRejectable reports whether a response may be rejected without delaying a change of a
// default port, which would be sent again only after seconds.
func isRejectable(resp *discoveryv3.DeltaDiscoveryResponse) bool {
	for _, r := range resp.GetResources() {
		if !strings.Contains(r.GetName(), ":") {
			return false
		}
	}
	return resp.GetTypeUrl() == resource.EndpointType || resp.GetTypeUrl() == resource.ClusterType
}

// held is a snapshot of a client's resources and subscriptions of one type.
type held struct {
	resources  map[string]xdstest.Resource
	subscribed map[string]bool
}

func heldResources(c *xdstest.Client, typeURL string) held {
	var out held
	_ = c.WaitFor(context.Background(), typeURL, func(s *xdstest.State) bool {
		out = held{resources: maps.Clone(s.Resources), subscribed: maps.Clone(s.Subscribed)}
		return true
	})
	return out
}

// decoded caches decoded resources by version.
type decoded struct {
	mu          sync.Mutex
	clusters    map[string]wireCluster
	assignments map[string]set
}

func (d *decoded) decodeCluster(r xdstest.Resource) (wireCluster, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	c, ok := d.clusters[r.Version]
	if ok {
		return c, nil
	}
	c, err := readCluster(r.Body)
	d.clusters[r.Version] = c
	return c, err
}

func (d *decoded) decodeAssignment(r xdstest.Resource) (set, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	got, ok := d.assignments[r.Version]
	if ok {
		return got, nil
	}
	_, got, err := readAssignment(r.Body)
	d.assignments[r.Version] = got
	return got, err
}

// subscribeAssignments subscribes to the load assignments of received clusters.
func (rd *reader) subscribeAssignments() {
	rd.t.Helper()
	clusters, eds := heldResources(rd.od, resource.ClusterType), heldResources(rd.ads, resource.EndpointType)
	var begin, end []string
	for name, r := range clusters.resources {
		c, err := rd.decoded.decodeCluster(r)
		must(rd.t, err)
		if c.eds && !eds.subscribed[name] {
			begin = append(begin, name)
		}
	}
	for name := range eds.subscribed {
		if _, ok := clusters.resources[name]; !ok && !rd.only[name] {
			end = append(end, name)
		}
	}
	if len(begin) > 0 {
		must(rd.t, rd.ads.Subscribe(resource.EndpointType, begin...))
	}
	if len(end) > 0 {
		must(rd.t, rd.ads.Unsubscribe(resource.EndpointType, end...))
	}
}

// actRandomly does one random action.
func (rd *reader) actRandomly(names []string) {
	rd.t.Helper()
	name := names[rd.r.IntN(len(names))]
	switch n := rd.r.IntN(20); {
	case n < 8:
		rd.asked[name] = true
		must(rd.t, rd.od.Subscribe(resource.ClusterType, name))
	case n < 11:
		rd.only[name] = true
		must(rd.t, rd.ads.Subscribe(resource.EndpointType, name))
	case n < 14 && rd.asked[name]:
		delete(rd.asked, name)
		must(rd.t, rd.od.Unsubscribe(resource.ClusterType, name))
	case n < 16 && rd.only[name]:
		delete(rd.only, name)
		if !rd.asked[name] {
			must(rd.t, rd.ads.Unsubscribe(resource.EndpointType, name))
		}
	case n == 16:
		rd.reconnect()
	default:
		rd.sendWithheldAcks()
	}
	rd.subscribeAssignments()
}

// sendWithheldAcks sends the withheld acknowledgments.
func (rd *reader) sendWithheldAcks() {
	rd.t.Helper()
	for _, typeURL := range []string{resource.ClusterType, resource.EndpointType} {
		must(rd.t, rd.ads.Release(typeURL))
		must(rd.t, rd.od.Release(typeURL))
	}
}

// describeDifference describes how the reader's resources differ from the expected ones;
// empty if they do not.
func (rd *reader) describeDifference() string {
	clusters, eds := heldResources(rd.od, resource.ClusterType), heldResources(rd.ads, resource.EndpointType)
	l := rd.history
	l.mu.Lock()
	defer l.mu.Unlock()
	leads := func(name string) (wireCluster, set, error) {
		r, ok := clusters.resources[name]
		if !ok {
			return wireCluster{}, set{}, nil
		}
		c, err := rd.decoded.decodeCluster(r)
		if err != nil || !c.eds {
			return c, set{}, err
		}
		la, ok := eds.resources[name]
		if !ok {
			return c, nil, nil // not answered yet
		}
		got, err := rd.decoded.decodeAssignment(la)
		return c, got, err
	}
	for name := range rd.asked {
		want, number := l.reachedBy(l.known, name)
		c, got, err := leads(name)
		if err != nil {
			return err.Error()
		}
		if refused := !c.eds && l.isRefusable(name, number); !maps.Equal(got, want) && !refused {
			return fmt.Sprintf("%s has %v, want %v (%+v)", name, got, want, c)
		}
		if c.eds && len(want) > 0 && c.sni != strconv.Itoa(int(number)) {
			return fmt.Sprintf("%s has SNI %q, want %d", name, c.sni, number)
		}
	}
	for name := range rd.only {
		want, number := l.reachedBy(l.known, name)
		la, ok := eds.resources[name]
		if !ok {
			return "no load assignment " + name
		}
		got, err := rd.decoded.decodeAssignment(la)
		if err != nil {
			return err.Error()
		}
		// Without its cluster, a load assignment is certain to exist only under the
		// name that the cluster itself has.
		if other := len(got) == 0 && (l.isDefault(name, number) || !l.isCanonical(name)); !maps.Equal(got, want) && !other {
			return fmt.Sprintf("load assignment %s is %v, want %v", name, got, want)
		}
	}
	return ""
}

// isRefusable reports whether a name may be refused because Envoy never requests it. The route table maps the
// explicit name of the default port to the portless cluster, and every spelling of a port to the same cluster.
// A name that once stood for a default port is therefore not needed again.
func (l *history) isRefusable(name string, number uint16) bool {
	key, _, _ := l.known.resolveName(name)
	return l.isDefault(name, number) || l.retired[key][number] && !l.isCanonical(name)
}

// isDefault reports whether a name contains the default port of its service.
func (l *history) isDefault(name string, number uint16) bool {
	host, _, explicit := strings.Cut(name, ":")
	_, def := l.reachedBy(l.known, host)
	return explicit && def == number
}

// isCanonical reports whether a name is spelled as in its service's cluster names: the
// flat form, if the service has one.
func (l *history) isCanonical(name string) bool {
	key, _, ok := l.known.resolveName(name)
	host, _, _ := strings.Cut(name, ":")
	flat := key.Name + "." + domain
	owner, _, _ := l.known.resolveName(flat)
	return ok && (host == flat || owner != key)
}

// awaitReaders waits until every reader holds the expected resources.
func awaitReaders(t *testing.T, readers []*reader, seen int) {
	t.Helper()
	deadline := time.Now().Add(waitTimeout)
	for _, rd := range readers {
		rd.mu.Lock()
		rd.quiet = true
		rejected := rd.rejected
		rd.mu.Unlock()
		if rejected {
			rd.reconnect() // it still has the version before the rejected version
		}
	}
	for {
		differ := ""
		for i, rd := range readers {
			rd.sendWithheldAcks()
			rd.subscribeAssignments()
			if d := rd.describeDifference(); d != "" && differ == "" {
				differ = fmt.Sprintf("reader %d: %s", i, d)
			}
			rd.mu.Lock()
			fault := rd.fault
			rd.mu.Unlock()
			if fault != "" {
				t.Fatalf("reader %d after %d changes: %s", i, seen, fault)
			}
		}
		if differ == "" {
			break
		}
		if time.Now().After(deadline) {
			t.Fatalf("after %d changes: %s", seen, differ)
		}
		time.Sleep(time.Millisecond) // poll interval
	}
	for _, rd := range readers {
		rd.drainStreams(seen)
	}
	readers[0].history.startWindow()
	for _, rd := range readers {
		rd.mu.Lock()
		rd.quiet = false
		rd.mu.Unlock()
	}
}

// drainStreams waits for the responses in flight, including responses for names to which the reader is no
// longer subscribed and about which it expects nothing.
func (rd *reader) drainStreams(seen int) {
	rd.t.Helper()
	last := fmt.Sprintf("last%d.%s:7000", seen, domain)
	must(rd.t, rd.ads.Subscribe(resource.EndpointType, last))
	ctx, cancel := context.WithTimeout(rd.t.Context(), waitTimeout)
	defer cancel()
	must(rd.t, rd.ads.WaitFor(ctx, resource.EndpointType, func(s *xdstest.State) bool {
		_, answered := s.Resources[last]
		return answered
	}))
	must(rd.t, rd.ads.Unsubscribe(resource.EndpointType, last))
}

// writer changes the registry at random.
type writer struct {
	t       *testing.T
	r       *rand.Rand
	p       *pipeline
	history *history
	next    map[string]uint64 // generations, including deleted records
	refused int
}

func (w *writer) changeRandomly() {
	w.t.Helper()
	l := w.history
	uids := slices.Sorted(maps.Keys(l.records)) // only the writer changes it
	switch n := w.r.IntN(20); {
	case len(uids) == 0 || n < 4 && len(uids) < 24:
		uid := fmt.Sprint("pod", w.r.IntN(60)) // some are re-created, with a newer generation
		if _, lives := l.records[uid]; !lives {
			w.putEndpoint(w.randomEndpoint(uid))
		}
	case n < 7:
		uid := uids[w.r.IntN(len(uids))]
		l.recordChange(uid, nil)
		must(w.t, w.p.backend.Withdraw(context.Background(), uid, l.recordsGeneration(uid, w.next)))
	case n == 7: // a late change has no effect
		old := l.records[uids[w.r.IntN(len(uids))]]
		old.Default = 7777
		old.Ports = []model.PortStatus{{Number: 7777, Protocol: port.HTTP, Health: model.Healthy}}
		old.Generation--
		w.checkStale(w.p.backend.Publish(context.Background(), old))
		w.checkStale(w.p.backend.Withdraw(context.Background(), old.UID, old.Generation))
	default:
		ep := w.randomEndpoint(uids[w.r.IntN(len(uids))])
		old := l.records[ep.UID]
		ep.Service, ep.Identity, ep.Since = old.Service, old.Identity, old.Since
		if w.r.IntN(8) != 0 {
			ep.Addresses = old.Addresses
		}
		switch w.r.IntN(3) {
		case 0: // health alone
			ep.Default, ep.Weight, ep.Ports = old.Default, old.Weight, slices.Clone(old.Ports)
			for i := range ep.Ports {
				ep.Ports[i].Health = w.randomHealth()
			}
		case 1: // weight alone
			ep.Default, ep.Ports = old.Default, old.Ports
		}
		w.putEndpoint(ep)
	}
}

func (w *writer) checkStale(err error) {
	w.t.Helper()
	if !errors.Is(err, registry.ErrStale) {
		w.t.Fatalf("a late change: %v", err)
	}
	w.refused++
}

func (l *history) recordsGeneration(uid string, next map[string]uint64) uint64 {
	next[uid]++
	return next[uid]
}

func (w *writer) putEndpoint(ep model.Endpoint) {
	w.t.Helper()
	ep.Generation = w.history.recordsGeneration(ep.UID, w.next)
	w.history.recordChange(ep.UID, &ep)
	must(w.t, w.p.backend.Publish(context.Background(), ep))
}

func (w *writer) randomHealth() model.Health {
	return []model.Health{model.Healthy, model.Healthy, model.Healthy, model.Unhealthy, model.Draining}[w.r.IntN(5)]
}

// randomEndpoint returns a new pod. There are few addresses, so that pods reuse them.
func (w *writer) randomEndpoint(uid string) model.Endpoint {
	services := []string{"default/x", "shop/x", "default/y", "default/y", "shop/z"}
	ns, name, _ := strings.Cut(services[w.r.IntN(len(services))], "/")
	ep := model.Endpoint{
		UID: uid, Since: time.Unix(1_700_000_000+int64(w.history.changes), 0),
		Service:   model.ServiceKey{Namespace: ns, Name: name},
		Identity:  model.Identity{TrustDomain: domain, Namespace: ns, Account: name},
		Addresses: []netip.Addr{netip.AddrFrom4([4]byte{10, 0, 0, byte(1 + w.r.IntN(40))})},
		Weight:    uint32(1 + w.r.IntN(4)),
	}
	for _, number := range []uint16{5432, 7000, 8080, 9090} {
		if w.r.IntN(2) == 0 {
			continue
		}
		protocol := []port.Protocol{port.HTTP, port.HTTP, port.H2, port.TCP}[w.r.IntN(4)]
		ep.Ports = append(ep.Ports, model.PortStatus{Number: number, Protocol: protocol, Health: w.randomHealth()})
	}
	if len(ep.Ports) > 0 {
		ep.Default = ep.Ports[w.r.IntN(len(ep.Ports))].Number
	}
	return ep
}

// A client that shares no code with the server gets exactly the expected sets through
// 10,000 random changes of the registry (1,000 with -short), over real gRPC on a real socket. At every
// rest the sets of all its names are right, weights included, and no response ever
// contains an endpoint that did not serve the port at that time, whatever the client
// subscribes to, unsubscribes, rejects, withholds or resumes.
func TestIndependentReader(t *testing.T) {
	t.Parallel()
	const seed = 1
	changes := 10_000
	if testing.Short() {
		changes /= 10
	}
	l := newHistory()
	p := startPipeline(t, setting{path: filepath.Join(t.TempDir(), "state.db"), unknownCap: 1000, names: &dnsNames{}, log: discardLog()})
	defer p.close(t)
	must(t, p.publisher.AwaitSynced(t.Context()))
	p.cache.Release()
	path := filepath.Join(t.TempDir(), "xds", "xds.sock")
	servePipeline(t, p, path)

	var names []string
	for _, host := range []string{"x", "x.default", "x.shop", "y", "y.default", "z", "z.shop", "ghost"} {
		names = append(names, host+"."+domain)
		for _, number := range []string{"5432", "7000", "8080", "9090", "7777"} {
			names = append(names, host+"."+domain+":"+number)
		}
	}
	var readers []*reader
	for i := range 5 {
		rd := &reader{
			t: t, history: l, path: path, asked: map[string]bool{}, only: map[string]bool{}, faulty: i != flagship,
			node:    &corev3.Node{Id: fmt.Sprint("reader", i), UserAgentName: "reader"},
			decoded: &decoded{clusters: map[string]wireCluster{}, assignments: map[string]set{}},
			r:       rand.New(rand.NewPCG(seed, uint64(i))), replies: rand.New(rand.NewPCG(seed, uint64(100+i))),
		}
		if i == flagship {
			rd.node.UserAgentName = "envoy"
		}
		rd.openStreams(nil, nil)
		defer func() { rd.close() }()
		readers = append(readers, rd)
	}
	envoy := readers[flagship]
	must(t, envoy.ads.Subscribe(resource.ClusterType, "*"))
	must(t, envoy.ads.Subscribe(resource.ListenerType, "*"))
	must(t, envoy.ads.Subscribe(resource.RouteType, "routes|http"))

	w := &writer{t: t, r: rand.New(rand.NewPCG(seed, 50)), p: p, history: l, next: map[string]uint64{}}
	rests := 0
	for at := 0; at < changes; {
		for range 1 + w.r.IntN(100) {
			w.changeRandomly()
			at++
			if w.r.IntN(3) == 0 {
				readers[w.r.IntN(len(readers))].actRandomly(names)
			}
		}
		awaitReaders(t, readers, at)
		rests++
	}
	full := 0
	for _, rd := range readers {
		full += len(heldResources(rd.od, resource.ClusterType).resources)
	}
	if rests < changes/100 || full < 50 || w.refused < changes/20 {
		t.Errorf("%d rests, %d clusters held at the end, %d late changes refused: the test covers too little", rests, full, w.refused)
	}
}

// servePipeline serves the pipeline's cache on a unix socket until the test ends.
func servePipeline(t *testing.T, p *pipeline, path string) {
	t.Helper()
	srv, err := server.New(server.Config{Cache: p.cache})
	must(t, err)
	ctx, cancel := context.WithCancel(context.Background())
	lis, err := unixsocket.Listen(ctx, unixsocket.Config{Path: path, UID: unixsocket.Keep, GID: unixsocket.Keep})
	must(t, err)
	done := make(chan error, 1)
	go func() { done <- srv.Serve(ctx, lis) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}
