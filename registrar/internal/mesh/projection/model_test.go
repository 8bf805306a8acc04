package projection

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

var (
	modelSteps = flag.Int("model.steps", 100_000, "steps of the model test; -short runs a tenth of them")
	modelSeed  = flag.Uint64("model.seed", 1, "seed of the model test")
)

// world is the model test: an Engine, a publisher and an Envoy, in a small mesh whose
// pods are added, changed and deleted.
type world struct {
	t     *testing.T
	r     *rand.Rand
	cfg   Config
	now   time.Time
	disk  store
	e     *Engine
	envoy *simEnvoy
	pub   *simPublisher
	pods  map[string]model.Endpoint
	uids  int
	// imports are what other meshes offer.
	imports map[model.ServiceKey]*model.Import
	// portless are the ports that a portless name may have had since the last convergence.
	portless map[string]map[string]bool
	trace    []string
}

// allAuthorities returns the names that clients send: every spelling of every service,
// without a port and with every port, and some that select a pod.
func allAuthorities() []string {
	var out []string
	hosts := []string{"x.mesh.example", "y.mesh.example"}
	for _, name := range []string{"x", "y", "x.default", "x.shop", "x.ops", "y.default", "pod1.x.shop", "pod1.y.default", "unknown"} {
		hosts = append(hosts, name+"."+domain)
	}
	for _, host := range hosts {
		out = append(out, host)
		for _, p := range []string{"5432", "7000", "8080", "9090"} {
			out = append(out, host+":"+p)
		}
	}
	for _, name := range []string{"x", "x.shop", "x:9090", "x.shop:8080", "x:5432"} {
		host, number, _ := strings.Cut(name, ":")
		out = append(out, strings.TrimSuffix(host+"."+domain+":"+number, ":")+"?pod=pod1")
	}
	return out
}

// randomServer returns a random pod.
func (w *world) randomServer(uid string) model.Endpoint {
	services := []string{"default/x", "shop/x", "shop/x", "ops/x", "default/y", "default/y", "default/y"}
	profiles := []string{
		"8080*+", "8080*+ 9090+", "8080+ 9090*+", "8080+ 9090*+", "7000*+ 8080+ 9090+", "5432=tcp*+ 8080+ 9090+",
		"5432=tcp+ 8080*+", "8080*- 9090=h2+", "9090*-", "8080=h2*~", "5432*+ 8080+", "",
	}
	p := newPod(uid, services[w.r.IntN(len(services))], fmt.Sprintf("10.0.0.%d", 1+w.r.IntN(8)), profiles[w.r.IntN(len(profiles))])
	p.Since, p.PodName = w.now, fmt.Sprint("pod", w.r.IntN(3))
	p.Identity.Account = fmt.Sprint("account", w.r.IntN(2))
	if w.r.IntN(2) == 0 {
		p.Metadata = map[string]string{model.HostnameKey: p.PodName}
		if len(p.Ports) > 0 && p.Ports[0].Health == model.Unhealthy {
			p.Metadata[model.ListeningKey] = strings.Repeat("1", len(p.Ports))
		}
	}
	return p
}

// runRandomAction performs one random action.
func (w *world) runRandomAction() {
	switch n := w.r.IntN(1000); {
	case n < 15:
		w.changeImports()
	case n < 60:
		w.changePods()
	case n < 75:
		w.now = w.now.Add(time.Duration(w.r.IntN(8)) * time.Minute)
		w.e.Expire(w.now)
	case n < 200:
		w.pub.flush()
		w.noteCommitted()
	case n < 320:
		w.pub.stepRDS()
	case n < 440:
		w.pub.stepCDS()
	case n < 560:
		w.pub.stepEDS()
	case n < 600:
		w.expireWarming()
	case n < 800:
		w.sendRequest()
	case n < 990:
		if w.pub.advanceStep() {
			w.noteCommitted()
		}
	case n < 993:
		early := w.pub.early
		if w.r.IntN(2) == 0 {
			w.logf("a fresh Envoy")
			w.envoy, early = newSimEnvoy(), map[string]bool{}
		} else {
			w.logf("Envoy connects again")
		}
		for name := range w.pub.demanded {
			w.e.Forget(name)
		}
		w.pub.flush()
		w.noteCommitted()
		w.pub.connect(w.envoy)
		maps.Copy(w.pub.early, early)
	case n < 995:
		w.restartRegistrar()
	case n < 998:
		w.convergeAndCheck()
	}
	w.checkRequests()
}

func (w *world) logf(format string, args ...any) {
	w.trace = append(w.trace, fmt.Sprintf(format, args...))
	if len(w.trace) > 80 {
		w.trace = w.trace[1:]
	}
}

func (w *world) fatalf(format string, args ...any) {
	w.t.Helper()
	for _, line := range w.trace {
		w.t.Log(line)
	}
	w.t.Fatalf(format, args...)
}

func (w *world) changePods() {
	uids := slices.Sorted(maps.Keys(w.pods))
	var p model.Endpoint
	switch n := w.r.IntN(10); {
	case len(uids) == 0 || n < 2 && len(uids) < 7:
		w.uids++
		p = w.randomServer(fmt.Sprint("pod", w.uids))
	case n < 4:
		uid := uids[w.r.IntN(len(uids))]
		w.logf("delete %s", uid)
		w.e.Delete(uid, w.pods[uid].Generation, w.now)
		delete(w.pods, uid)
		return
	default:
		old := w.pods[uids[w.r.IntN(len(uids))]]
		p = w.randomServer(old.UID)
		p.Service, p.Addresses, p.Identity, p.PodName, p.Generation = old.Service, old.Addresses, old.Identity, old.PodName, old.Generation+1
		if p.Metadata != nil {
			p.Metadata[model.HostnameKey] = p.PodName
		}
	}
	w.logf("pod %s of %s at %s: %v default %d", p.UID, p.Service, p.Addresses[0], p.Ports, p.Default)
	w.pods[p.UID] = p
	if err := w.e.Upsert(p, w.now); err != nil {
		w.fatalf("%v", err)
	}
}

// expireWarming times out the warming of a cluster whose load assignment is late, so it uses Envoy's cached
// assignment.
func (w *world) expireWarming() {
	names := slices.Sorted(maps.Keys(w.envoy.warming))
	if len(names) == 0 {
		return
	}
	var endpoints []ClusterEndpoint
	if old := w.envoy.active[names[0]]; old != nil {
		endpoints = old.endpoints
	}
	w.envoy.promoteCluster(names[0], endpoints)
}

// sendRequest simulates a client's request: if it is routed to a cluster that Envoy
// neither has nor asked for, Envoy asks for it.
func (w *world) sendRequest() {
	names := allAuthorities()
	name, ok := w.envoy.route(names[w.r.IntN(len(names))])
	if w.r.IntN(10) == 0 {
		k := []model.ServiceKey{parseKey("default/y"), importKey("x.mesh.example@a")}[w.r.IntN(2)]
		if v, known := w.e.Shape(k); known && len(v.TCPPorts) > 0 {
			name, ok = netip.AddrPortFrom(v.VIP4, v.TCPPorts[0]).String(), true
		}
	}
	if !ok || w.envoy.asked[name] {
		return
	}
	w.logf("Envoy asks for %s", name)
	w.envoy.asked[name] = true
	w.e.settleServices()
	if w.e.index.lookupName(name).match == alias {
		w.pub.early[name] = true
	}
	w.pub.handleDemand(name)
	w.noteCommitted()
}

// restartRegistrar replaces the registrar but not Envoy. The new registrar loads the saved state and reads the
// registry, and Envoy resubscribes to every name that it ever requested.
func (w *world) restartRegistrar() {
	w.logf("the registrar restarts")
	e, err := New(w.cfg, w.disk.entries(), w.now)
	if err != nil {
		w.fatalf("%v", err)
	}
	for _, uid := range slices.Sorted(maps.Keys(w.pods)) {
		p := w.pods[uid]
		if err := e.Upsert(p, w.now); err != nil {
			w.fatalf("%v", err)
		}
	}
	for k, imp := range w.imports {
		setImport(w.t, e, k.String(), imp)
	}
	e.Synced()
	w.e = e
	early := w.pub.early
	w.pub = newSimPublisher(e, w.envoy, w.disk, w.logf)
	w.pub.early = early
	w.pub.flush()
	w.noteCommitted()
}

// noteCommitted records the ports that portless names may stand for until the next convergence.
func (w *world) noteCommitted() {
	for k := range w.e.Services() {
		v, _ := w.e.Shape(k)
		for _, s := range append(v.Spellings, v.Name) {
			if w.portless[s] == nil {
				w.portless[s] = map[string]bool{}
			}
			w.portless[s][strconv.Itoa(int(v.Committed))] = true
			w.portless[s][strconv.Itoa(int(v.Default))] = true
		}
	}
}

// checkRequests checks every request that a client could make now. An explicit port leads to a cluster with that
// port or fails; a long name never leads to another service; a flat name leads to a service with that name; a
// portless name has a port that was the default since the last convergence.
func (w *world) checkRequests() {
	for _, a := range allAuthorities() {
		name, ok := w.envoy.route(a)
		c := w.envoy.active[name]
		if !ok || c == nil || c.tombstone {
			continue
		}
		base, _, selected := strings.Cut(a, "?")
		host, number, explicit := strings.Cut(base, ":")
		for _, ep := range c.endpoints {
			if p := w.pods[ep.UID]; selected && p.UID != "" && p.PodName != "pod1" {
				w.fatalf("%s leads to %s, which is %s", a, ep.UID, p.PodName)
			}
		}
		if explicit && portText(c.id.Port) != number {
			w.fatalf("%s leads to %s, which means port %d of %s", a, name, c.id.Port, c.id.Service)
		}
		if !explicit && !w.portless[host][portText(c.id.Port)] {
			w.fatalf("%s leads to port %d, which was no default lately: %v", a, c.id.Port, w.portless[host])
		}
		if c.id.Service.Peer != "" {
			if c.id.Service.Name != host || c.sni != portText(c.id.Port)+"."+host {
				w.fatalf("%s leads to %s with SNI %q", a, c.id.Service, c.sni)
			}
			continue
		}
		if c.sni != portText(c.id.Port) {
			w.fatalf("%s leads to port %d with SNI %s", a, c.id.Port, c.sni)
		}
		labels := strings.Split(strings.TrimSuffix(host, "."+domain), ".")
		if len(labels) == 3 {
			labels = []string{labels[0] + "." + labels[1], labels[2]}
			for _, ep := range c.endpoints {
				if p := w.pods[ep.UID]; p.UID != "" && p.PodName != "pod1" {
					w.fatalf("%s leads to %s, which is %s", a, ep.UID, p.PodName)
				}
			}
		}
		if c.id.Service.Name != labels[0] || len(labels) == 2 && c.id.Service.Namespace != labels[1] {
			w.fatalf("%s leads to %s, which is of %s", a, name, c.id.Service)
		}
	}
	for name, c := range w.envoy.active {
		if dest, err := netip.ParseAddrPort(name); err == nil && !c.tombstone {
			sni := fmt.Sprintf("%d.%s", dest.Port(), c.id.Service.Whole().Name)
			if c.id.Service.Peer == "" {
				sni += "." + c.id.Service.Namespace
			}
			if c.sni != sni {
				w.fatalf("TCP to %s has SNI %s", name, c.sni)
			}
		}
	}
}

// convergeAndCheck delivers all pending updates and checks the steady-state invariants.
func (w *world) convergeAndCheck() {
	w.logf("rest")
	for range 10_000 {
		w.pub.flush()
		w.noteCommitted()
		if !w.pub.advanceStep() && !w.pub.stepRDS() && !w.pub.stepCDS() && !w.pub.stepEDS() {
			break
		}
		w.checkRequests()
	}
	w.portless = map[string]map[string]bool{}
	w.noteCommitted()
	for k := range w.e.Services() {
		w.checkService(k)
	}
	w.checkHeld()
	if n := w.e.Asked(); n > w.cfg.UnknownCap {
		w.fatalf("%d names are remembered", n)
	}
}

// checkService checks the steady-state invariants of one service, as Envoy sees it.
func (w *world) checkService(k model.ServiceKey) {
	v, _ := w.e.View(k)
	if v.Step != Settled {
		w.fatalf("%s does not come to rest: %s awaits %v", k, v.Step, v.Await)
	}
	for _, h := range v.VirtualHosts {
		for _, d := range h.Domains {
			if got := w.envoy.routes[d]; got != h.Cluster {
				w.fatalf("%s is routed to %q, in the View to %q", d, got, h.Cluster)
			}
		}
	}
	if want := w.e.index.services[k].desiredBarePort().Number; v.Committed != want {
		w.fatalf("%s rests with default port %d, wanted is %d", k, v.Committed, want)
	}
	// There is no cluster with the default port's explicit name, except for names that
	// were asked for too early.
	for _, s := range v.Spellings {
		stray := s + ":" + strconv.Itoa(int(v.Default))
		if c := w.envoy.active[stray]; c != nil && !c.tombstone && !w.pub.early[stray] {
			w.fatalf("at rest there is a cluster %s", stray)
		}
	}
}

// checkHeld compares every cluster that Envoy has with the Engine's, and its
// endpoints with the pods.
func (w *world) checkHeld() {
	for _, name := range slices.Sorted(maps.Keys(w.envoy.asked)) {
		held := w.envoy.active[name]
		want, ok := w.e.Cluster(name)
		if !ok {
			if held != nil && !held.tombstone {
				w.fatalf("Envoy holds %s, which is no cluster", name)
			}
			continue
		}
		if held == nil || held.tombstone || held.sni != want.SNI || !slices.Equal(held.identities, want.Identities) ||
			!reflect.DeepEqual(held.endpoints, want.Endpoints) {
			w.fatalf("Envoy holds %+v as %s, the Engine has %+v", held, name, want)
		}
		if want.Imported {
			if p, _ := portOf(w.imports[want.ID.Service], want.ID.Port); len(p.Endpoints) != 1 || len(held.endpoints) != 1 || held.endpoints[0].Addr != p.Endpoints[0].Addr() {
				w.fatalf("%s has endpoints %v, the import %v", name, held.endpoints, p.Endpoints)
			}
			continue
		}
		for _, ep := range held.endpoints {
			p, live := w.pods[ep.UID]
			if want.ID.Service != want.ID.Service.Whole() {
				p = p.ByPodName()
			}
			if !live || p.Service != want.ID.Service.Whole() || !slices.ContainsFunc(p.Ports, func(s model.PortStatus) bool {
				return s.Number == want.ID.Port && s.Protocol.Class() == want.Protocol.Class() && s.Health == ep.Health
			}) {
				w.fatalf("%s has endpoint %s, which is %+v", name, ep.UID, p)
			}
		}
	}
}

// Pods, imports, default ports, protocols and flat names change at random, while Envoy receives routes, clusters
// and endpoints late and in any order among the types, restarts, or keeps running across a registrar restart. A
// request for a port never leads to another port or service. In the steady state there is no superfluous cluster,
// every name leads to the Engine's cluster, and no more names are remembered than the limit.
func TestModel(t *testing.T) {
	t.Parallel()
	cfg := twoFlatConfig()
	cfg.UnknownCap = 12
	w := &world{
		t: t, r: rand.New(rand.NewPCG(*modelSeed, 1)), cfg: cfg, now: t0, disk: store{}, envoy: newSimEnvoy(),
		pods: map[string]model.Endpoint{}, imports: map[model.ServiceKey]*model.Import{}, portless: map[string]map[string]bool{},
	}
	w.e = newEngine(t, cfg)
	w.pub = newSimPublisher(w.e, w.envoy, w.disk, w.logf)
	steps := *modelSteps
	if testing.Short() {
		steps /= 10
	}
	for range steps {
		w.runRandomAction()
	}
	w.convergeAndCheck()
}
