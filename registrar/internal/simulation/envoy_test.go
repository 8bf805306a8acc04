package simulation

import (
	"context"
	"fmt"
	"iter"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	resourcev3 "github.com/envoyproxy/go-control-plane/pkg/resource/v3"
	"github.com/envoyproxy/go-control-plane/pkg/server/delta/v3"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/xdstest"
)

// initialFetch is how long a cluster waits for its first load assignment.
const initialFetch = 15 * time.Second

// simCluster is a cluster that an Envoy holds.
type simCluster struct {
	wireCluster
	source    cache.Service
	version   string
	endpoints set
	warms     time.Time // since when
}

// listener is the clusters and secrets that a listener refers to.
type listener struct{ apps, secrets []string }

// routeTable is the last route table: domain -> cluster, "" refuses.
type routeTable struct {
	version string
	domains map[string]string
	capped  bool // the catch-all route refuses requests
}

// holdings are the resources that an Envoy holds and the names that it has subscribed to. It never
// unsubscribes from a name and never subscribes twice.
type holdings struct {
	active, warming map[string]*simCluster
	listeners       map[string]listener
	secrets         map[string]bool
	// certificates are the clusters that hold a certificate for outbound connections, with
	// its secret's name; the name is empty after the secret was removed.
	certificates map[string]string
	// removedSecrets are secrets that listeners continue to use although their removal was sent.
	removedSecrets map[string]bool
	// lacking are secrets that a listener names and does not have, with the time
	// when warming began
	lacking map[string]time.Time
	routes  routeTable
	asked   map[string]bool
	// ended are load assignments whose cluster was removed. Envoy unsubscribes from them, even if a new
	// cluster immediately needs them again.
	ended map[string]bool
}

func newHoldings() holdings {
	return holdings{
		active: map[string]*simCluster{}, warming: map[string]*simCluster{}, listeners: map[string]listener{},
		secrets: map[string]bool{}, certificates: map[string]string{}, removedSecrets: map[string]bool{}, lacking: map[string]time.Time{}, asked: map[string]bool{}, ended: map[string]bool{},
	}
}

// envoy is one Envoy process. Its streams are real, and its handling of responses is a model of Envoy 1.40.
// Its responders run in the streams' goroutines while the world waits for all goroutines to be idle.
type envoy struct {
	w       *world
	name    string
	streams [2]*xdstest.Client
	cut     [2]context.CancelFunc

	mu sync.Mutex
	holdings
	session   int // incremented on each connection, to recognize late responses from an earlier connection
	connected bool
	faulty    bool
	// rejected is true if it rejected a resource, which is not resent until it changes or Envoy reconnects.
	// orderly is true if it has rejected nothing since it started.
	rejected, orderly bool
	changed           bool // since the last verifyStep
	// outlived is true if its route table predates the loss of the registrar's state file.
	outlived bool
	// unanswered are the kinds whose last response it has not acknowledged. Resources that depend on these
	// kinds wait for two seconds. late are listeners that were received, or not removed, because of such a
	// delay.
	unanswered map[cache.Kind]bool
	late       map[string]bool
	// listenersAnswered is when it last acknowledged withheld listener or cluster responses. Resources that
	// had already waited too long for them are then sent immediately.
	listenersAnswered time.Time
	// onDemandAnswered is the same for on-demand clusters, which hold back
	// load assignments.
	onDemandAnswered time.Time
	// behind is set when it reconnects with old resources: it may have missed steps
	// that did not wait for it. Until it has caught up, it may combine resources of
	// different times in one request; the server's guard then refuses that request.
	behind time.Time
}

// connect opens both streams, with the resources that it holds or as a new process.
func (e *envoy) connect(fresh bool) {
	w := e.w
	var had [2]map[string]*xdstest.State
	for service, c := range e.streams {
		if c == nil || fresh {
			continue
		}
		had[service] = map[string]*xdstest.State{}
		for _, kind := range cache.Kinds() {
			if serviceOf(kind) == cache.Service(service) {
				had[service][kind.TypeURL()] = c.State(kind.TypeURL())
			}
		}
	}
	e.mu.Lock()
	e.session++
	e.connected, e.rejected, e.changed = true, false, true
	e.unanswered, e.behind = map[cache.Kind]bool{}, time.Now()
	if fresh {
		e.behind = time.Time{}
		e.holdings, e.orderly, e.late = newHoldings(), true, map[string]bool{}
	}
	session := e.session
	if had[cache.ADS] != nil {
		for name := range e.ended {
			delete(had[cache.ADS][resourcev3.EndpointType].Resources, name)
		}
	}
	e.mu.Unlock()
	for _, service := range cache.Services() {
		e.streams[service], e.cut[service] = e.openStream(service, session)
		for _, kind := range cache.Kinds() {
			if s := had[service][kind.TypeURL()]; serviceOf(kind) == service && s != nil && len(s.Subscribed) > 0 {
				w.logStreamError(e.streams[service].Resume(kind.TypeURL(), s))
			}
		}
	}
	if fresh || had[cache.ADS] == nil {
		w.logStreamError(e.streams[cache.ADS].Subscribe(resourcev3.ClusterType))
		w.logStreamError(e.streams[cache.ADS].Subscribe(resourcev3.ListenerType))
	}
	e.subscribeOnDemand(slices.Sorted(maps.Keys(e.asked))...)
}

func (e *envoy) openStream(service cache.Service, session int) (*xdstest.Client, context.CancelFunc) {
	return dialCache(e.w.reg.cache, service, e.name, e.newResponder(service, session, rand.New(rand.NewPCG(e.w.r.Uint64(), uint64(service)))))
}

// dialCache opens a stream of an Envoy, without a network.
func dialCache(c *cache.Cache, service cache.Service, peer string, respond xdstest.Responder) (*xdstest.Client, context.CancelFunc) {
	ctx, cancel := context.WithCancel(context.Background())
	typeURL := resourcev3.AnyType
	if service == cache.OnDemand {
		typeURL = resourcev3.ClusterType
	}
	stream := xdstest.Pipe(ctx, func(str xdstest.ServerStream) error {
		st := c.Open(cache.StreamParams{Service: service, Peer: peer})
		defer st.Close()
		return delta.NewServer(str.Context(), st, st).DeltaStreamHandler(str, typeURL)
	})
	return xdstest.New(stream, xdstest.Options{Node: &corev3.Node{Id: "node", UserAgentName: "envoy"}, Responder: respond}), cancel
}

// disconnect closes the streams. The process keeps its resources.
func (e *envoy) disconnect() {
	if !e.connected {
		return
	}
	// Wait until responses that have arrived are applied: the next stream
	// resumes with them.
	for service, cut := range e.cut {
		cut()
		<-e.streams[service].Done()
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.connected = false
	e.session++
}

// subscribeOnDemand subscribes to clusters on demand.
func (e *envoy) subscribeOnDemand(names ...string) {
	for _, name := range names {
		e.asked[name] = true
	}
	if !e.connected {
		return
	}
	have := heldResources(e.streams[cache.OnDemand], resourcev3.ClusterType).subscribed
	names = slices.DeleteFunc(slices.Clone(names), func(n string) bool { return have[n] })
	if len(names) > 0 {
		e.w.logStreamError(e.streams[cache.OnDemand].Subscribe(resourcev3.ClusterType, names...))
	}
}

// sendWithheldAcks sends the withheld acknowledgments of a kind.
func (e *envoy) sendWithheldAcks(kind cache.Kind) {
	e.mu.Lock()
	if e.unanswered[kind] && (kind == cache.Listener || kind == cache.WildcardCluster) {
		e.listenersAnswered = time.Now()
	}
	if e.unanswered[kind] && kind == cache.OnDemandCluster {
		e.onDemandAnswered = time.Now()
	}
	delete(e.unanswered, kind)
	e.mu.Unlock()
	e.w.logStreamError(e.streams[serviceOf(kind)].Release(kind.TypeURL()))
}

// syncSubscriptions subscribes to the resources that the holdings refer to, as Envoy does, and
// unsubscribes the others. It reports whether it sent a request.
func (e *envoy) syncSubscriptions() bool {
	if !e.connected {
		return false
	}
	e.mu.Lock()
	want := map[string]map[string]bool{resourcev3.EndpointType: {}, resourcev3.SecretType: {}, resourcev3.RouteType: {}}
	for _, held := range []map[string]*simCluster{e.active, e.warming} {
		for name, c := range held {
			if c.eds {
				want[resourcev3.EndpointType][name] = true
			}
		}
	}
	for _, s := range e.secretUsers() {
		want[resourcev3.SecretType][s] = true
	}
	for name := range e.listeners {
		if strings.HasPrefix(name, "out-http|") {
			want[resourcev3.RouteType][resource.RoutesName] = true
		}
	}
	ended := e.ended
	e.ended = map[string]bool{}
	e.mu.Unlock()
	moved := false
	for _, typeURL := range []string{resourcev3.EndpointType, resourcev3.SecretType, resourcev3.RouteType} {
		have := heldResources(e.streams[cache.ADS], typeURL).subscribed
		var again map[string]bool
		if typeURL == resourcev3.EndpointType {
			again = ended
		}
		var begin, end []string
		for _, name := range slices.Sorted(maps.Keys(want[typeURL])) {
			if !have[name] || again[name] {
				begin = append(begin, name)
			}
		}
		for _, name := range slices.Sorted(maps.Keys(have)) {
			if again[name] || !want[typeURL][name] && typeURL != resourcev3.RouteType {
				end = append(end, name)
			}
		}
		if len(end) > 0 {
			if typeURL == resourcev3.SecretType {
				e.forgetSecrets(end)
			}
			e.w.logStreamError(e.streams[cache.ADS].Unsubscribe(typeURL, end...))
		}
		if len(begin) > 0 {
			e.w.logStreamError(e.streams[cache.ADS].Subscribe(typeURL, begin...))
		}
		moved = moved || len(begin)+len(end) > 0
	}
	return moved
}

// newResponder returns a responder that applies a response, rejects it, or applies it and withholds the
// acknowledgment.
func (e *envoy) newResponder(service cache.Service, session int, r *rand.Rand) xdstest.Responder {
	return func(resp *discoveryv3.DeltaDiscoveryResponse) xdstest.Reply {
		e.mu.Lock()
		defer e.mu.Unlock()
		if session != e.session {
			return xdstest.Withhold()
		}
		kind, n := kindOf(service, resp.GetTypeUrl()), r.IntN(200)
		if e.faulty && n < 4 && len(resp.GetResources()) > 0 {
			e.w.log("%s rejects %s", e.name, summarizeResponse(kind, resp))
			e.rejected, e.orderly = true, false
			return xdstest.Nack("Error adding/updating " + resp.GetResources()[0].GetName() + ": not this one")
		}
		e.w.log("%s gets %s", e.name, summarizeResponse(kind, resp))
		e.applyResponse(service, resp)
		if e.faulty && n < 40 {
			e.w.log("%s does not answer yet", e.name)
			e.unanswered[kind] = true
			return xdstest.Withhold()
		}
		return xdstest.Ack()
	}
}

// summarizeResponse describes a response, without its nonce, so that equal runs have equal
// traces.
func summarizeResponse(kind cache.Kind, resp *discoveryv3.DeltaDiscoveryResponse) string {
	var parts []string
	for _, r := range resp.GetResources() {
		parts = append(parts, r.GetName()+"="+r.GetVersion())
	}
	slices.Sort(parts)
	removed := slices.Sorted(slices.Values(resp.GetRemovedResources()))
	return fmt.Sprintf("%s %v -%v", kind, parts, removed)
}

func (e *envoy) applyResponse(service cache.Service, resp *discoveryv3.DeltaDiscoveryResponse) {
	e.changed = true
	for _, name := range resp.GetRemovedResources() {
		switch resp.GetTypeUrl() {
		case resourcev3.ClusterType:
			// Envoy has one cluster per name: a removal on either stream removes it.
			e.removeCluster(name)
			for l := range e.listeners {
				switch {
				case !slices.Contains(e.listeners[l].apps, name):
				case e.unanswered[cache.Listener], time.Since(e.listenersAnswered) <= catchUp:
					e.late[l] = true
				case e.orderly:
					e.w.fail("%s loses cluster %s before listener %s, which names it", e.name, name, l)
				}
			}
		case resourcev3.ListenerType:
			delete(e.listeners, name)
		case resourcev3.SecretType:
			had := e.secrets[name] && !e.removedSecrets[name] // otherwise this reports that a requested secret does not exist
			for user, s := range e.secretUsers() {
				if had && s == name && e.orderly && !e.isLate() {
					e.w.fail("%s loses secret %s before %s, which names it", e.name, name, user)
				}
			}
			e.loseSecret(name)
		case resourcev3.EndpointType, resourcev3.RouteType:
			e.w.fail("%s is sent the removal of %s %s", e.name, resp.GetTypeUrl(), name)
		}
	}
	for _, r := range resp.GetResources() {
		if err := e.applyResource(service, resp.GetTypeUrl(), r); err != nil {
			e.w.fail("%s: %s: %v", e.name, r.GetName(), err)
		}
	}
}

func (e *envoy) applyResource(service cache.Service, typeURL string, r *discoveryv3.Resource) error {
	name := r.GetName()
	switch typeURL {
	case resourcev3.ClusterType:
		c, err := e.w.decoded.decodeCluster(xdstest.Resource{Version: r.GetVersion(), Body: r.GetResource()})
		if err != nil {
			return err
		}
		if !c.eds {
			e.removeCluster(name)
		}
		delete(e.warming, name)
		if c.eds {
			e.warming[name] = &simCluster{wireCluster: c, source: service, version: r.GetVersion(), warms: time.Now()}
		} else {
			e.active[name] = &simCluster{wireCluster: c, source: service, version: r.GetVersion()}
			if c.holds != "" {
				e.certificates[name] = c.holds
			}
		}
	case resourcev3.EndpointType:
		got, err := e.w.decoded.decodeAssignment(xdstest.Resource{Version: r.GetVersion(), Body: r.GetResource()})
		if err != nil {
			return err
		}
		e.setAssignment(name, got)
	case resourcev3.ListenerType:
		l, err := e.w.listenerOf(r)
		if err != nil {
			return err
		}
		e.listeners[name] = l
		e.late[name] = e.unanswered[cache.WildcardCluster]
	case resourcev3.SecretType:
		e.secrets[name] = true
		delete(e.removedSecrets, name)
	case resourcev3.RouteType:
		table, err := e.w.routesOf(r)
		if err != nil {
			return err
		}
		e.routes, e.outlived = table, false
	}
	return nil
}

// secretUsers iterates over the listeners and clusters with the secrets that they name.
func (e *envoy) secretUsers() iter.Seq2[string, string] {
	return func(yield func(user, secret string) bool) {
		for name, l := range e.listeners {
			for _, s := range l.secrets {
				if !yield("listener "+name, s) {
					return
				}
			}
		}
		for name, s := range e.certificates {
			if s != "" && !yield("cluster "+name, s) {
				return
			}
		}
	}
}

// loseSecret handles the removal of a secret. Listeners continue to use it. A certificate for outbound
// connections is deleted, and Envoy does not request it again.
func (e *envoy) loseSecret(name string) {
	if !outboundSecret(name) {
		e.removedSecrets[name] = e.secrets[name]
		return
	}
	delete(e.secrets, name)
	for user, s := range e.certificates {
		if s == name {
			e.certificates[user] = ""
		}
	}
}

// forgetSecrets deletes secrets when the last listener or cluster that named them is removed. A new listener
// or cluster then has to wait until they are resent.
func (e *envoy) forgetSecrets(names []string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, name := range names {
		delete(e.secrets, name)
		delete(e.removedSecrets, name)
	}
}

// removeCluster removes a cluster and unsubscribes its load assignment.
func (e *envoy) removeCluster(name string) {
	for _, held := range []map[string]*simCluster{e.active, e.warming} {
		if c := held[name]; c != nil && c.eds {
			e.ended[name] = true
		}
		delete(held, name)
	}
	delete(e.certificates, name)
}

// setAssignment applies a load assignment to the active cluster, or to the warming cluster, which becomes
// active.
func (e *envoy) setAssignment(name string, got set) {
	c := e.active[name]
	if fresh := e.warming[name]; fresh != nil {
		delete(e.warming, name)
		e.active[name], c = fresh, fresh
	}
	if c == nil || !c.eds {
		return
	}
	c.endpoints = got
	e.w.clusterArrived(e, name, c)
}

// fetchTimeout finishes warming the clusters whose load assignment did not arrive in time. They use the
// previous cluster's assignment.
func (e *envoy) fetchTimeout() {
	e.mu.Lock()
	defer e.mu.Unlock()
	for name, fresh := range e.warming {
		if time.Since(fresh.warms) < initialFetch {
			continue
		}
		if old := e.active[name]; old != nil {
			fresh.endpoints = old.endpoints
		}
		e.active[name] = fresh
		delete(e.warming, name)
		e.changed = true
	}
}

// findRoute returns the cluster to which a mesh authority is routed.
func (e *envoy) findRoute(name string) (cluster string, ok bool) {
	if c, found := e.routes.domains[name]; found {
		return c, c != ""
	}
	if host, _, hasPort := strings.Cut(name, ":"); hasPort {
		if c, found := e.routes.domains[host+":*"]; found {
			return c, c != ""
		}
	}
	return name, e.routes.domains != nil && !e.routes.capped
}

func readRoutes(r *discoveryv3.Resource) (routeTable, error) {
	msg := &routev3.RouteConfiguration{}
	if err := r.GetResource().UnmarshalTo(msg); err != nil {
		return routeTable{}, err
	}
	out := routeTable{version: r.GetVersion(), domains: map[string]string{}}
	for _, h := range msg.GetVirtualHosts() {
		action := h.GetRoutes()[0].GetRoute()
		if slices.Equal(h.GetDomains(), []string{"*"}) {
			out.capped = action.GetClusterHeader() == ""
			continue
		}
		for _, d := range h.GetDomains() {
			if _, twice := out.domains[d]; twice {
				return out, fmt.Errorf("domain %s is there twice", d)
			}
			out.domains[d] = action.GetCluster()
		}
	}
	return out, nil
}

func readListener(body *anypb.Any) (listener, error) {
	msg := &listenerv3.Listener{}
	if err := body.UnmarshalTo(msg); err != nil {
		return listener{}, err
	}
	apps, secrets := map[string]bool{}, map[string]bool{}
	err := protorange.Range(msg.ProtoReflect(), func(v protopath.Values) error {
		text, ok := v.Index(-1).Value.Interface().(string)
		switch {
		case !ok:
		case strings.HasPrefix(text, "app|"):
			apps[text] = true
		case strings.HasPrefix(text, "in|spiffe://"), text == resource.BundleSecret(domain):
			secrets[text] = true
		}
		return nil
	})
	return listener{apps: slices.Sorted(maps.Keys(apps)), secrets: slices.Sorted(maps.Keys(secrets))}, err
}

// outboundSecret reports whether a secret is the certificate of outbound connections.
func outboundSecret(secret string) bool {
	return strings.HasPrefix(secret, resource.BundleSecret(domain)+"/ns/")
}

// kindOf returns the kind of a type URL on a stream.
func kindOf(service cache.Service, typeURL string) cache.Kind {
	return cache.Kinds()[slices.IndexFunc(cache.Kinds(), func(k cache.Kind) bool {
		return serviceOf(k) == service && k.TypeURL() == typeURL
	})]
}

// catchUp is longer than any gate waits for an acknowledgment.
const catchUp = 4 * time.Second

// isBehind reports whether the simulated Envoy may still be catching up on updates that it missed.
func (e *envoy) isBehind() bool {
	if e.behind.IsZero() {
		return false
	}
	// The registrar does not know which clusters are still warming, because the client reports that it has
	// both the cluster and an assignment for it.
	if len(e.unanswered) > 0 || !e.connected || e.rejected || len(e.warming) > 0 {
		e.behind = time.Now()
	}
	if time.Since(e.behind) < catchUp {
		return true
	}
	e.behind = time.Time{}
	return false
}

// isStuck reports whether the simulated Envoy has rejected an update, which it receives again only after it reconnects.
func (e *envoy) isStuck() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.connected && e.rejected
}

// recordStateLoss records whether the registrar's state file was lost, or was not
// written for a while.
func (e *envoy) recordStateLoss(lost bool) {
	e.mu.Lock()
	e.outlived = e.outlived || lost
	e.mu.Unlock()
	if !lost {
		return
	}
	names := e.keptClusters()
	e.w.mu.Lock()
	defer e.w.mu.Unlock()
	for _, name := range names {
		e.w.excused[name] = true // their clusters may exist again
	}
}

// keptClusters returns the clusters that it keeps until it exits: the clusters that it requested, and the
// clusters that it received because the other Envoy requested them. It also reports the warming ones to a new registrar.
func (e *envoy) keptClusters() []string {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Concat(slices.Collect(maps.Keys(e.asked)), slices.Collect(maps.Keys(e.active)), slices.Collect(maps.Keys(e.warming)))
}

// meshClusters returns the versions of its service clusters, and its route table.
func (e *envoy) meshClusters() (map[string]string, routeTable) {
	e.mu.Lock()
	defer e.mu.Unlock()
	versions := map[string]string{}
	for name, c := range e.active {
		if c.eds {
			versions[name] = c.version
		}
	}
	return versions, e.routes
}

// isLate reports whether it may hold listeners that the registrar has removed. Removals also wait for
// clusters, but no longer than catchUp.
func (e *envoy) isLate() bool {
	return e.unanswered[cache.Listener] || e.unanswered[cache.WildcardCluster] || time.Since(e.listenersAnswered) <= catchUp
}

// mayLackRoutes reports whether its route table may be older than the names in DNS.
func (e *envoy) mayLackRoutes() bool {
	unanswered := e.unanswered[cache.WildcardCluster] || e.unanswered[cache.Listener] || e.unanswered[cache.Route] // routes wait for clusters and listeners
	return !e.connected || e.rejected || unanswered || !e.behind.IsZero()
}

// serviceOf returns the service whose streams carry a kind.
func serviceOf(k cache.Kind) cache.Service {
	if k == cache.OnDemandCluster {
		return cache.OnDemand
	}
	return cache.ADS
}
