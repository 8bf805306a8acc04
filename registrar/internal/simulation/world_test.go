package simulation

import (
	"context"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/portolan-mesh/portolan/api/cni/spool"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/projection"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/attach"
)

const (
	network    = "podnet"
	unknownCap = 12
	maxPods    = 8
	// tick is the duration of every step. It is longer than a write waits to be batched with other writes.
	tick = 2 * time.Millisecond
)

// profile is the ports in a pod's annotations.
type profile struct {
	ports string // as annotated
	def   uint16
}

func listProfiles() []profile {
	return []profile{
		{"8080", 8080},
		{"8080,9090", 8080},
		{"8080,9090", 9090},
		{"7000,8080,9090", 7000},
		{"5432=tcp,8080,9090", 5432},
		{"5432=tcp,8080", 8080},
		{"8080,9090=h2", 8080},
		{"9090", 9090},
		{"5432,8080", 8080},
		{"9090=tcp,8080", 8080},
		{"none", 0},
	}
}

// servedPorts returns the ports of a profile, using an independent parser.
func (p profile) servedPorts() []port.Port {
	var out []port.Port
	for field := range strings.SplitSeq(p.ports, ",") {
		text, protocol, _ := strings.Cut(field, "=")
		n, err := strconv.ParseUint(text, 10, 16)
		if err != nil {
			return nil
		}
		out = append(out, port.Port{Number: uint16(n), Protocol: map[string]port.Protocol{"": port.HTTP, "h2": port.H2, "tcp": port.TCP}[protocol]})
	}
	slices.SortFunc(out, func(a, b port.Port) int { return int(a.Number) - int(b.Number) })
	return out
}

// container is a sandbox of the runtime. Guarded by world.mu.
type container struct {
	key     model.AttachmentKey
	service model.ServiceKey
	addr    netip.Addr
	profile profile
	// former is its profile before an ADD that has not returned yet.
	former    profile
	upstreams string
	// lives is true while its network namespace exists, attached if its last ADD succeeded, and gone once the
	// registrar has received its DEL. busy counts the calls in flight.
	lives, attached, gone bool
	// spooled is true while its DEL waits in the spool. The pod still exists for the registrar until it reads
	// that note.
	spooled bool
	// proven is true once an ADD for it has succeeded, or a registrar has found it at startup.
	proven    bool
	busy      int
	listening map[uint16]bool
	// lastTable is the listen table that the registrar last read.
	lastTable attach.PortState
}

// world is one run: the simulated node around the real registrar.
type world struct {
	t    *testing.T
	r    *rand.Rand
	dir  string
	dns  *meshDNS
	reg  *registrar // nil while it is down
	runs int

	envoys  []*envoy
	decoded *decoded
	tables  map[string]routeTable
	parsed  map[string]listener
	calls   []*call
	began   time.Time
	step    int

	issued atomic.Int64 // certificates

	mu         sync.Mutex // guards what follows, and the containers
	containers map[model.AttachmentKey]*container
	made       int
	unsigned   bool          // the signer fails
	disk       chan struct{} // closed: the disk works
	hung       int           // the step in which it began to hang, 0 if it does not
	trace      []string
	whole      io.Writer // gets every line of the trace
	faults     []string
	// served is the step in which a place last served.
	served map[place]int
	// arrivals are load assignments to be checked against served at the end of the step.
	arrivals []arrival
	// portless are the ports that a service's portless name may have stood for
	// since the last rest; excused are names that were asked for before their
	// service could be routed.
	portless map[model.ServiceKey]map[uint16]bool
	excused  map[string]bool
	vips     map[string]model.ServiceKey
}

// arrival is a load assignment that an Envoy applied.
type arrival struct {
	envoy, name string
	cluster     wireCluster
	endpoints   set
	// behind is true if the Envoy's cluster may stand for something else by now, because Envoy reconnected
	// with it, rejected the next version, or did not acknowledge in time. The pod's guard, or the identity
	// that the cluster requires, then refuses its requests.
	behind bool
}

// call is a CNI call in flight.
type call struct {
	c    *container
	add  bool
	done bool
	err  error
}

// registrar is one process of `registrar run`.
type registrar struct {
	*pipeline
	path    string
	pods    *attach.Manager
	outside *outside
	ctx     context.Context //nolint:containedctx // the process's context
	cancel  context.CancelFunc
	ready   bool // guarded by world.mu
	working sync.WaitGroup
}

func newWorld(t *testing.T, seed uint64) *world {
	t.Helper()
	w := &world{
		t: t, began: time.Now(), r: rand.New(rand.NewPCG(seed, 7)), dir: t.TempDir(), dns: &meshDNS{},
		decoded: &decoded{clusters: map[string]wireCluster{}, assignments: map[string]set{}},
		tables:  map[string]routeTable{}, parsed: map[string]listener{},
		containers: map[model.AttachmentKey]*container{}, disk: make(chan struct{}), served: map[place]int{},
		portless: map[model.ServiceKey]map[uint16]bool{}, excused: map[string]bool{}, vips: map[string]model.ServiceKey{},
	}
	close(w.disk)
	w.whole = wholeTrace(t, seed)
	must(t, os.MkdirAll(filepath.Join(w.dir, "run", "netns"), 0o700))
	must(t, os.MkdirAll(filepath.Join(w.dir, "run", "spool"), 0o700))
	w.startRegistrar("")
	for i := range 2 {
		e := &envoy{w: w, name: fmt.Sprint("envoy", i), holdings: newHoldings(), faulty: true}
		w.envoys = append(w.envoys, e)
		e.connect(true)
	}
	w.settle()
	return w
}

func (w *world) netnsDir() string { return filepath.Join(w.dir, "run", "netns") }
func (w *world) spoolDir() string { return filepath.Join(w.dir, "run", "spool") }

// startRegistrar starts a registrar with a copy of the state file, or without one.
func (w *world) startRegistrar(state string) {
	w.t.Helper()
	w.runs++
	path := filepath.Join(w.dir, fmt.Sprint("state", w.runs), "state.db")
	must(w.t, os.MkdirAll(filepath.Dir(path), 0o700))
	if state != "" {
		text, err := os.ReadFile(state)
		must(w.t, err)
		must(w.t, os.WriteFile(path, text, 0o600))
		must(w.t, os.RemoveAll(filepath.Dir(state)))
	}
	r := &registrar{path: path}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	r.pipeline = startPipeline(w.t, setting{
		path: path, unknownCap: unknownCap, names: w.dns, log: discardLog(),
		wrap: func(c publisher.Catalog) publisher.Catalog { return disk{Catalog: c, w: w} },
	})
	r.outside = &outside{
		w: w, publisher: r.publisher, watchers: map[model.AttachmentKey]*watched{}, uses: map[model.Identity]int{},
	}
	r.publisher.SetBundle(domain, []byte("roots"))
	var err error
	r.pods, err = attach.New(attach.Config{
		DB: r.db, Log: discardLog(), Node: "node", TrustDomain: domain, NetnsDir: w.netnsDir(), SpoolDir: w.spoolDir(),
		DrainWait: time.Second, SweepInterval: time.Hour, Now: time.Now, PortMode: model.PortModeTarget,
		Mesh: r.publisher, Registry: r.backend, Identities: r.outside, Names: w.dns, Readiness: r.outside,
		Rules: capture{r.outside}, Filters: filters{}, Connections: r.outside, Pins: r.outside,
	})
	must(w.t, err)
	r.publisher.Ports().SyncPods(r.pods.SyncTCPPorts)
	w.reg = r
	r.working.Go(func() { w.serveRegistrar(r) })
}

// serveRegistrar performs the startup steps in the same order as `registrar run`.
func (w *world) serveRegistrar(r *registrar) {
	if r.publisher.AwaitSynced(r.ctx) != nil {
		return
	}
	if err := r.pods.Restore(r.ctx); err != nil && r.ctx.Err() == nil {
		w.log("restore: %v", err)
	}
	r.publisher.ReuseAddresses(r.pods.Oldest)
	var uids []string
	for _, p := range r.pods.Pods() {
		if len(p.Ports) > 0 {
			uids = append(uids, p.Key.String())
		}
	}
	if err := r.backend.Retain(r.ctx, uids); err != nil && r.ctx.Err() == nil {
		w.fail("retain: %v", err)
	}
	ctx, cancel := context.WithTimeout(r.ctx, 5*time.Second)
	defer cancel()
	_ = r.publisher.AwaitProjected(ctx, uids)
	if r.ctx.Err() != nil {
		return
	}
	r.cache.Release()
	w.mu.Lock()
	r.ready = true
	w.mu.Unlock()
}

// crashRegistrar kills the registrar, whatever it is doing, and returns a copy of
// its state file.
func (w *world) crashRegistrar() string {
	w.t.Helper()
	r := w.reg
	left := filepath.Join(w.dir, fmt.Sprint("left", w.runs), "state.db")
	must(w.t, os.MkdirAll(filepath.Dir(left), 0o700))
	text, err := os.ReadFile(r.path)
	must(w.t, err)
	must(w.t, os.WriteFile(left, text, 0o600))
	r.outside.mu.Lock()
	r.outside.dead = true
	r.outside.mu.Unlock()
	for _, e := range w.envoys {
		e.disconnect()
	}
	w.setDisk(true)
	r.cancel()
	r.working.Wait()
	r.close(w.t)
	must(w.t, os.RemoveAll(filepath.Dir(r.path)))
	w.reg = nil
	w.finishCalls(true)
	return left
}

func (w *world) setDisk(works bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	select {
	case <-w.disk:
		if !works {
			w.disk, w.hung = make(chan struct{}), w.step
		}
	default:
		if works {
			close(w.disk)
		}
	}
}

func (w *world) diskWorks() bool {
	select {
	case <-w.diskGate():
		return true
	default:
		return false
	}
}

func (w *world) diskGate() <-chan struct{} {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.disk
}

func (w *world) signerRefuses() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.unsigned
}

func (w *world) isAlive(key model.AttachmentKey) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	c := w.containers[key]
	return c != nil && c.lives
}

// readPorts returns the current listen table of a pod: the app's sockets, and the sockets that Envoys opened
// in its network namespace.
func (w *world) readPorts(key model.AttachmentKey) attach.PortState {
	var s attach.PortState
	for _, e := range w.envoys {
		e.mu.Lock() // never with world.mu held
		has := func(name string) bool {
			l, ok := e.listeners[name]
			return ok && !slices.ContainsFunc(l.secrets, func(s string) bool { return !e.secrets[s] })
		}
		s.Inbound = s.Inbound || has(resource.InboundListener(key.String()))
		s.OutboundHTTP = s.OutboundHTTP || has(resource.OutboundHTTPListener(key.String()))
		s.OutboundTCP = s.OutboundTCP || has(resource.OutboundTCPListener(key.String()))
		for i, name := range resource.ServiceListenerNames(key.String()) {
			if number := append(port.Services(), port.ServicesMarked)[i]; has(name) && !slices.Contains(s.ServiceListeners, number) {
				s.ServiceListeners = append(s.ServiceListeners, number)
			}
		}
		e.mu.Unlock()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	c := w.containers[key]
	if c == nil {
		return attach.PortState{}
	}
	if c.lives {
		s.Listening = slices.Sorted(maps.Keys(c.listening))
	}
	c.lastTable = s
	return s
}

func (w *world) log(format string, args ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	line := fmt.Sprintf("%d (%s): ", w.step, time.Since(w.began).Round(time.Millisecond)) + fmt.Sprintf(format, args...)
	w.trace = append(w.trace, line)
	_, _ = fmt.Fprintln(w.whole, line)
	if len(w.trace) > 4000 {
		w.trace = slices.Clone(w.trace[2000:])
	}
}

// fail records a failure. The run stops after the current step.
func (w *world) fail(format string, args ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.faults = append(w.faults, fmt.Sprintf("step %d: ", w.step)+fmt.Sprintf(format, args...))
}

// logStreamError logs the error of a request on a stream that may have been closed.
func (w *world) logStreamError(err error) {
	if err != nil {
		w.log("%v", err)
	}
}

func (w *world) clusterArrived(e *envoy, name string, c *simCluster) {
	w.mu.Lock()
	defer w.mu.Unlock()
	unanswered := e.unanswered[cache.OnDemandCluster] || e.unanswered[cache.WildcardCluster] || time.Since(e.onDemandAnswered) < tick
	w.arrivals = append(w.arrivals, arrival{
		envoy: e.name, name: name, cluster: c.wireCluster, endpoints: c.endpoints, behind: !e.behind.IsZero() || e.rejected || unanswered,
	})
}

func (w *world) listenerOf(r *discoveryv3.Resource) (listener, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if l, ok := w.parsed[r.GetVersion()]; ok {
		return l, nil
	}
	l, err := readListener(r.GetResource())
	w.parsed[r.GetVersion()] = l
	return l, err
}

func (w *world) routesOf(r *discoveryv3.Resource) (routeTable, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if t, ok := w.tables[r.GetVersion()]; ok {
		return t, nil
	}
	t, err := readRoutes(r)
	w.tables[r.GetVersion()] = t
	return t, err
}

// writeNote writes a note as the plugin does, but without fsync.
func (w *world) writeNote(dir string, n *cniv1.Note) {
	w.t.Helper()
	n.UnixNanos = time.Now().UnixNano()
	name, err := spool.Name(n.Key(), spool.KindOf(n))
	must(w.t, err)
	text, err := protojson.Marshal(n)
	must(w.t, err)
	must(w.t, os.WriteFile(filepath.Join(dir, name), text, 0o600))
}

func (w *world) removeNote(key model.AttachmentKey) {
	_ = os.Remove(filepath.Join(w.netnsDir(), key.String()+"."+string(spool.Attached)+".json"))
}

func (w *world) noteDeleted(c *container) {
	w.t.Helper()
	w.writeNote(w.spoolDir(), &cniv1.Note{What: &cniv1.Note_Deleted{Deleted: &cniv1.DelRequest{Attachment: toAttachment(c.key), Network: network}}})
	w.mu.Lock()
	defer w.mu.Unlock()
	c.spooled = true
}

func toAttachment(key model.AttachmentKey) *cniv1.Attachment {
	return &cniv1.Attachment{ContainerId: key.ContainerID, Ifname: key.IfName}
}

func (c *container) addRequest() *cniv1.AddRequest {
	annotations := map[string]string{"endpoint.aether.io/ports": c.profile.ports, "endpoint.aether.io/service": c.service.Name}
	if c.profile.def != 0 {
		annotations["endpoint.aether.io/port"] = strconv.Itoa(int(c.profile.def))
	}
	if c.upstreams != "" {
		annotations["config.aether.io/upstreams"] = c.upstreams
	}
	path := "/run/portolan/netns/" + c.key.String()
	return &cniv1.AddRequest{
		Attachment: toAttachment(c.key), Network: network, Netns: path, RuntimeNetns: path, Addresses: []string{c.addr.String()},
		CniArgs:     map[string]string{"K8S_POD_NAMESPACE": c.service.Namespace, "K8S_POD_NAME": c.key.ContainerID},
		Annotations: annotations, AnnotationsKnown: true,
	}
}

// settle waits until all goroutines are idle after a step, and checks what must be
// true at every moment.
func (w *world) settle() {
	w.t.Helper()
	time.Sleep(tick)
	synctest.Wait()
	for range 20 {
		moved := false
		for _, e := range w.envoys {
			moved = e.syncSubscriptions() || moved
		}
		if !moved {
			break
		}
		time.Sleep(tick)
		synctest.Wait()
	}
	for _, e := range w.envoys {
		e.fetchTimeout()
	}
	w.finishCalls(false)
	w.verifyStep()
	if len(w.faults) > 0 {
		for _, line := range w.trace {
			w.t.Log(line)
		}
		if w.reg != nil {
			w.crashRegistrar() // nothing may be left running
		}
		for _, e := range w.envoys {
			e.disconnect()
		}
		w.t.Fatal(strings.Join(w.faults, "\n"))
	}
}

// finishCalls does what the plugin and the runtime do after calls have returned. crashed is true if the
// registrar was killed, so that responses that had not arrived are lost.
func (w *world) finishCalls(crashed bool) {
	w.t.Helper()
	w.mu.Lock()
	calls := w.calls
	w.calls = nil
	w.mu.Unlock()
	for _, call := range calls {
		w.mu.Lock()
		done, err, c := call.done, call.err, call.c
		if crashed {
			// The response is lost, but the registrar may already have published the pod.
			done, err, c.proven = true, context.Canceled, c.proven || call.add
		}
		w.mu.Unlock()
		if !done {
			w.calls = append(w.calls, call)
			continue
		}
		if c.busy--; c.busy == 0 {
			c.former = profile{}
		}
		switch {
		case call.add && err == nil:
			c.attached, c.proven = !c.gone, true
			w.log("ADD %s succeeded", c.key)
		case call.add:
			// The plugin undoes its work and the runtime deletes the sandbox.
			w.log("ADD %s failed: %v", c.key, err)
			w.mu.Lock()
			// An attachment of an earlier ADD remains until the DEL that follows.
			c.lives, c.gone, c.attached = false, crashed || !c.attached, false
			clear(c.listening)
			w.mu.Unlock()
			w.removeNote(c.key)
			if crashed {
				w.noteDeleted(c)
			}
		default:
			if err != nil {
				w.log("DEL %s failed: %v", c.key, err)
				w.noteDeleted(c)
			}
			w.mu.Lock()
			c.gone, c.attached = true, false
			w.mu.Unlock()
			w.removeNote(c.key)
		}
	}
}

func (w *world) isReady() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.reg != nil && w.reg.ready
}

// callCNI runs a CNI call against the registrar, as podserver does.
func (w *world) callCNI(c *container, add bool, fn func(context.Context) error) {
	r := w.reg
	call := &call{c: c, add: add}
	w.calls = append(w.calls, call)
	c.busy++
	r.working.Go(func() {
		ctx, cancel := context.WithTimeout(r.ctx, 5*time.Second)
		defer cancel()
		err := fn(ctx)
		w.mu.Lock()
		defer w.mu.Unlock()
		call.done, call.err = true, err
	})
}

func (w *world) addContainer(c *container) {
	w.t.Helper()
	req := c.addRequest()
	w.mu.Lock()
	w.mayBeDefault(c.service, c.profile.def)
	w.mu.Unlock()
	w.log("ADD %s of %s at %s: %s, default %d", c.key, c.service, c.addr, c.profile.ports, c.profile.def)
	w.writeNote(w.netnsDir(), &cniv1.Note{What: &cniv1.Note_Attached{Attached: req}})
	w.callCNI(c, true, func(ctx context.Context) error {
		return w.reg.pods.Add(ctx, req, func(admission.Decision) error { return nil })
	})
}

func (w *world) deleteContainer(c *container) {
	w.t.Helper()
	w.mu.Lock()
	c.lives = false
	clear(c.listening)
	c.gone = c.gone || c.busy == 0
	w.mu.Unlock()
	w.log("DEL %s", c.key)
	if !w.isReady() {
		w.noteDeleted(c)
		w.removeNote(c.key)
		c.gone, c.attached = true, false
		return
	}
	pods, key := w.reg.pods, c.key
	w.callCNI(c, false, func(ctx context.Context) error {
		_, err := pods.Del(ctx, key)
		return err
	})
}

// listContainers returns the containers for which ok returns true, in order.
func (w *world) listContainers(ok func(*container) bool) []*container {
	var out []*container
	for _, key := range slices.SortedFunc(maps.Keys(w.containers), model.AttachmentKey.Compare) {
		if c := w.containers[key]; ok(c) {
			out = append(out, c)
		}
	}
	return out
}

func pickRandom[T any](r *rand.Rand, list []T) (out T, ok bool) {
	if len(list) == 0 {
		return out, false
	}
	return list[r.IntN(len(list))], true
}

// createSandbox creates a sandbox with an unused address.
func (w *world) createSandbox() *container {
	services := []model.ServiceKey{
		{Namespace: "default", Name: "x"},
		{Namespace: "shop", Name: "x"},
		{Namespace: "ops", Name: "x"},
		{Namespace: "default", Name: "y"},
		{Namespace: "default", Name: "y"},
		{Namespace: "default", Name: "y"},
	}
	w.made++
	c := &container{
		key:     model.AttachmentKey{ContainerID: fmt.Sprintf("c%03d", w.made), IfName: "eth0"},
		service: services[w.r.IntN(len(services))], profile: listProfiles()[w.r.IntN(len(listProfiles()))],
		lives: true, listening: map[uint16]bool{},
	}
	if w.r.IntN(4) == 0 {
		c.upstreams = []string{"x", "y", "x.ops", "y,x.shop"}[w.r.IntN(4)]
	}
	for {
		c.addr = netip.AddrFrom4([4]byte{10, 0, 0, byte(1 + w.r.IntN(maxPods+2))})
		if len(w.listContainers(func(o *container) bool { return o.lives && o.addr == c.addr })) == 0 {
			break
		}
	}
	w.mu.Lock()
	w.containers[c.key] = c
	w.mu.Unlock()
	return c
}

// beginStep begins a step.
func (w *world) beginStep() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.step++
}

// actRandomly does one random action.
func (w *world) actRandomly() {
	w.t.Helper()
	w.beginStep()
	living := func(c *container) bool { return c.lives }
	switch n := w.r.IntN(1000); {
	case n < 70:
		if w.isReady() && len(w.listContainers(living)) < maxPods {
			w.addContainer(w.createSandbox())
		}
	case n < 120:
		if c, ok := pickRandom(w.r, w.listContainers(func(c *container) bool { return c.attached || !c.lives && !c.gone })); ok && (c.busy == 0 || w.r.IntN(4) == 0) {
			w.deleteContainer(c)
		}
	case n < 125:
		if c, ok := pickRandom(w.r, w.listContainers(func(c *container) bool { return c.busy > 0 && c.lives })); ok {
			w.deleteContainer(c) // while its ADD is running
		}
	case n < 140:
		if c, ok := pickRandom(w.r, w.listContainers(func(c *container) bool { return c.attached && c.lives })); ok {
			w.log("%s dies", c.key)
			w.mu.Lock()
			c.lives = false
			clear(c.listening)
			w.mu.Unlock()
		}
	case n < 150:
		if c, ok := pickRandom(w.r, w.listContainers(func(c *container) bool { return c.gone && c.busy == 0 })); ok {
			w.deleteContainer(c) // a stale one
		}
	case n < 165:
		if c, ok := pickRandom(w.r, w.listContainers(func(c *container) bool { return c.attached && c.lives && c.busy == 0 })); ok && w.isReady() {
			if w.r.IntN(2) == 0 {
				w.mu.Lock()
				c.former = c.profile
				c.profile = listProfiles()[w.r.IntN(len(listProfiles()))]
				w.mu.Unlock()
			}
			w.addContainer(c) // again
		}
	case n < 290:
		if c, ok := pickRandom(w.r, w.listContainers(living)); ok {
			number := []uint16{5432, 7000, 8080, 9090}[w.r.IntN(4)]
			w.mu.Lock()
			if c.listening[number] && w.r.IntN(3) == 0 {
				delete(c.listening, number)
			} else {
				c.listening[number] = true
			}
			w.mu.Unlock()
		}
	case n < 400:
		if c, ok := pickRandom(w.r, w.listContainers(func(*container) bool { return true })); ok && w.reg != nil {
			w.log("the table of %s is read", c.key)
			w.reg.outside.reportPorts(c.key)
		}
	case n < 620:
		w.sendRequest(w.envoys[w.r.IntN(len(w.envoys))])
	case n < 800:
		e := w.envoys[w.r.IntN(len(w.envoys))]
		kind := cache.Kinds()[w.r.IntN(len(cache.Kinds()))]
		if e.connected {
			w.log("%s acknowledges what it withheld of %s", e.name, kind)
			e.sendWithheldAcks(kind)
		}
	case n < 822:
		e := w.envoys[w.r.IntN(len(w.envoys))]
		w.log("%s is cut off", e.name)
		e.disconnect()
	case n < 870:
		if e := w.envoys[w.r.IntN(len(w.envoys))]; !e.connected && w.reg != nil {
			w.log("%s connects again", e.name)
			e.connect(false)
		}
	case n < 874:
		if e := w.envoys[w.r.IntN(len(w.envoys))]; w.reg != nil {
			w.log("%s is a new process", e.name)
			e.disconnect()
			e.connect(true)
		}
	case n < 882:
		w.crashAndRestart()
	case n < 900:
		if w.isReady() {
			w.collectGarbage()
		}
	case n < 915:
		w.mu.Lock()
		w.unsigned = !w.unsigned && w.r.IntN(3) == 0
		w.mu.Unlock()
	case n < 930:
		works := w.r.IntN(4) != 0
		w.log("the disk works: %t", works)
		w.setDisk(works)
	case n < 990:
		time.Sleep(time.Duration(w.r.IntN(3000)) * time.Millisecond)
	case n < 991:
		w.log("eleven minutes pass")
		w.excuseForgotten()
		time.Sleep(11 * time.Minute)
	}
	w.settle()
}

// excuseForgotten excuses the names that Envoys subscribed to of services that
// are about to be forgotten: if such a service is added again, the names were
// asked for before it existed, and Envoy never unsubscribes.
func (w *world) excuseForgotten() {
	served := map[model.ServiceKey]bool{}
	for _, c := range w.listContainers(func(c *container) bool { return c.attached && !c.gone && c.lives }) {
		served[c.service] = true
	}
	for _, e := range w.envoys {
		names := e.keptClusters()
		w.mu.Lock()
		for _, name := range names {
			host, _, _ := strings.Cut(name, ":")
			service, namespace, long := strings.Cut(strings.TrimSuffix(host, "."+domain), ".")
			namespaces := flatNamespaces()
			if long {
				namespaces = []string{namespace}
			}
			for _, ns := range namespaces {
				if !served[model.ServiceKey{Namespace: ns, Name: service}] {
					w.excused[name] = true
				}
			}
		}
		w.mu.Unlock()
	}
}

// crashAndRestart crashes the registrar and restarts it, with the state file or without it.
func (w *world) crashAndRestart() {
	w.t.Helper()
	hung := !w.diskWorks() // the publisher then continues without saving (see its saveTimeout)
	left := w.crashRegistrar()
	lost := w.r.IntN(5) == 0
	w.log("the registrar crashes; its file is lost: %t", lost)
	w.settle()
	for range w.r.IntN(6) { // meanwhile
		w.beginStep()
		if c, ok := pickRandom(w.r, w.listContainers(func(c *container) bool { return c.attached })); ok && w.r.IntN(3) == 0 {
			w.deleteContainer(c)
		}
		w.sendRequest(w.envoys[w.r.IntN(len(w.envoys))])
		w.settle()
	}
	if lost {
		left = ""
	}
	for _, e := range w.envoys {
		e.recordStateLoss(lost || hung)
	}
	w.mu.Lock()
	for _, c := range w.containers {
		c.proven = true
	}
	w.mu.Unlock()
	w.startRegistrar(left)
}

// collectGarbage calls GC, as the runtime does, or a sweep.
func (w *world) collectGarbage() {
	pods := w.reg.pods
	if w.r.IntN(2) == 0 {
		w.log("sweep")
		r := w.reg
		r.working.Go(func() { pods.Sweep(r.ctx) })
		return
	}
	var valid []model.AttachmentKey
	for _, c := range w.listContainers(func(c *container) bool { return c.lives }) {
		valid = append(valid, c.key)
	}
	w.log("GC, %d are valid", len(valid))
	r := w.reg
	r.working.Go(func() { _, _ = pods.GC(r.ctx, network, valid) })
}

// listAuthorities returns the names that clients send.
func listAuthorities() []string {
	var out []string
	for _, host := range []string{"x", "y", "x.default", "x.shop", "x.ops", "y.default", "ghost"} {
		out = append(out, host+"."+domain)
		for _, p := range []string{"5432", "7000", "8080", "9090"} {
			out = append(out, host+"."+domain+":"+p)
		}
	}
	return out
}

// isBeingForgotten reports whether a service that a name may belong to is being forgotten.
func (w *world) isBeingForgotten(host string) bool {
	name, _, _ := strings.Cut(host, ".")
	return w.reg != nil && slices.ContainsFunc(w.reg.publisher.Services(), func(v projection.View) bool {
		return v.Step == projection.Leaving && v.Service.Name == name
	})
}

// sendRequest simulates a client's request: Envoy subscribes to the cluster that it
// is routed to, once.
func (w *world) sendRequest(e *envoy) {
	names := listAuthorities()
	name := names[w.r.IntN(len(names))]
	if w.r.IntN(8) == 0 {
		name = fmt.Sprintf("ghost%d.%s:%d", w.r.IntN(40), domain, 1+w.r.IntN(100))
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	cluster, ok := e.findRoute(name)
	_, routed := e.routes.domains[name]
	if w.r.IntN(8) == 0 {
		resolved := w.dns.get()
		for _, host := range slices.Sorted(maps.Keys(resolved)) {
			if w.r.IntN(2) == 0 {
				cluster, ok, routed = netip.AddrPortFrom(resolved[host].V4, []uint16{5432, 9090}[w.r.IntN(2)]).String(), true, true
				break
			}
		}
	}
	if !ok || e.asked[cluster] || e.active[cluster] != nil {
		return
	}
	host, _, _ := strings.Cut(cluster, ":")
	_, resolves := w.dns.get()[host]
	// A name is added to DNS once every connected Envoy that acknowledges in time has a route for it.
	late := e.mayLackRoutes()
	// A name that does not resolve belongs to no service now, even if an old route table has it. The same is
	// true for a name that resolves while the disk hangs.
	if e.outlived || !resolves || !routed && late || w.isBeingForgotten(host) {
		w.mu.Lock()
		w.excused[cluster] = true
		w.mu.Unlock()
	}
	w.log("%s asks for %s", e.name, cluster)
	e.subscribeOnDemand(cluster)
}
