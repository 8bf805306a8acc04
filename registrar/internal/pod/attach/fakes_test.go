package attach

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	bolt "go.etcd.io/bbolt"

	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
)

// world fakes everything that a Manager calls, and records the calls in order.
type world struct {
	mu        sync.Mutex
	log       []string
	published map[string]model.Endpoint
	watchers  map[model.AttachmentKey]func(PortState)
	readyFor  func() time.Duration              // of the pod that was watched last
	meshed    map[model.AttachmentKey]model.Pod // as last passed to AddPod
	gone      map[model.AttachmentKey]bool
	tcp       map[model.AttachmentKey][]model.TCPPort

	filters      fakeFilters
	missing      string
	rejection    string // why Envoy does not enforce access rules
	noListeners  bool   // listeners are never acknowledged
	envoyExits   bool   // Envoy exits during the next AwaitListeners
	envoyReturns bool   // another Envoy connects immediately after that
	noSecrets    bool
	dnsErr       error
	servicesErr  error
	storeErr     error // records do not reach the API server
	signErr      error
	signHangs    bool      // certificate requests get no response
	signed       string    // the account that still gets a certificate
	neverListens bool      // the listen table never shows the mesh ports
	first        PortState // the first state of a listen table, apart from the mesh ports
	unread       bool      // the listen table is never read
	pollerLate   bool      // only Kick reads the listen table
	removeErr    error
	ensureErr    error                                      // captures are not programmed
	flushed      bool                                       // another process flushes the captures
	onPublish    func()                                     // called once, before a record is stored
	onReady      func()                                     // called when an ADD has been decided
	onRegister   func()                                     // called once, when the mesh gets a pod
	onWatch      func()                                     // called once, before a listen table is read
	refused      []model.AttachmentKey                      // pods that refuse callers
	connected    int                                        // the number of polls that find connections to the pod
	resetting    time.Duration                              // how long the reset of connections takes
	tcpPorts     []model.TCPPort                            // the mesh's raw TCP ports
	portMapReady bool                                       // the port map holds them
	ensured      map[model.AttachmentKey][]model.TCPCapture // the arguments of Ensure
	healthy      int                                        // other pods that serve each port
	draining     int                                        // other pods that are draining
}

func newWorld() *world {
	return &world{
		published: map[string]model.Endpoint{}, watchers: map[model.AttachmentKey]func(PortState){},
		gone: map[model.AttachmentKey]bool{}, tcp: map[model.AttachmentKey][]model.TCPPort{}, meshed: map[model.AttachmentKey]model.Pod{},
		ensured: map[model.AttachmentKey][]model.TCPCapture{},
	}
}

func (w *world) recordEvent(format string, args ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.log = append(w.log, fmt.Sprintf(format, args...))
}

func (w *world) listEvents() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.log)
}

func (w *world) listEndpoints() map[string]model.Endpoint {
	w.mu.Lock()
	defer w.mu.Unlock()
	out := map[string]model.Endpoint{}
	maps.Copy(out, w.published)
	return out
}

// The parts that Manager calls.

func (w *world) Missing() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.missing
}

func (w *world) CheckReady() error {
	if missing := w.Missing(); missing != "" {
		return errors.New(missing)
	}
	return nil
}

func (w *world) AwaitReady(context.Context) error {
	if w.onReady != nil {
		w.onReady()
	}
	if missing := w.Missing(); missing != "" {
		return errors.New(missing)
	}
	return nil
}

func (w *world) AddPod(p model.Pod) {
	w.recordEvent("mesh add %s", p.Key)
	w.mu.Lock()
	w.meshed[p.Key] = p
	hook := w.onRegister
	w.onRegister = nil
	w.mu.Unlock()
	if hook != nil {
		hook()
	}
}

func (w *world) RemovePod(k model.AttachmentKey) { w.recordEvent("mesh remove %s", k) }
func (w *world) IsPortMapReady() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.portMapReady
}

func (w *world) TCPPorts() []model.TCPPort {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.tcpPorts
}

func (w *world) AccessProblem(model.AttachmentKey) model.Problem {
	w.mu.Lock()
	defer w.mu.Unlock()
	return model.Problem{Reason: model.ReasonNotEnforced, Cause: w.rejection}
}

func (w *world) Others(string, model.ServiceKey, uint16) (healthy, draining int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.healthy, w.draining
}

func (w *world) ListOwners(model.ServiceKey) []string { return nil }

func (w *world) AwaitWithdrawn(_ context.Context, _ model.ServiceKey, uid string) error {
	w.recordEvent("await withdrawn %s", uid)
	return nil
}

func (w *world) AwaitListeners(ctx context.Context, k model.AttachmentKey) error {
	w.recordEvent("await listeners %s", k)
	w.mu.Lock()
	hang, ends := w.noListeners, w.envoyExits
	if ends {
		w.envoyExits = false
		if !w.envoyReturns {
			w.missing = "Envoy is not connected"
		}
	}
	w.mu.Unlock()
	if ends {
		return errors.New("no Envoy is connected any more")
	}
	if hang {
		<-ctx.Done()
		return ctx.Err()
	}
	return nil
}

func (w *world) AwaitServices(context.Context) error {
	w.recordEvent("await services")
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.servicesErr
}

func (w *world) AwaitSecrets(ctx context.Context, k model.AttachmentKey) error {
	w.recordEvent("await secrets %s", k)
	if w.noSecrets {
		<-ctx.Done()
		return ctx.Err()
	}
	return nil
}

func (w *world) Publish(_ context.Context, ep model.Endpoint) error {
	w.recordEvent("publish %s", describeEndpoint(ep))
	w.mu.Lock()
	hook := w.onPublish
	w.onPublish = nil
	w.mu.Unlock()
	if hook != nil {
		hook()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if old, ok := w.published[ep.UID]; ok && old.Generation >= ep.Generation {
		return fmt.Errorf("generation %d after %d", ep.Generation, old.Generation)
	}
	w.published[ep.UID] = ep
	return nil
}

func (w *world) Withdraw(_ context.Context, uid string, _ uint64) error {
	w.recordEvent("withdraw %s", uid)
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.published, uid)
	return nil
}

func (w *world) AwaitStored(context.Context, string) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.storeErr
}

type fakeIdentities struct{ w *world }

func (f fakeIdentities) Ensure(ctx context.Context, id model.Identity) error {
	f.w.recordEvent("ensure %s", id.Account)
	if f.w.signed == id.Account {
		return nil
	}
	if f.w.signHangs {
		<-ctx.Done()
		return ctx.Err()
	}
	return f.w.signErr
}
func (f fakeIdentities) Release(id model.Identity) { f.w.recordEvent("release %s", id.Account) }

type fakeNames struct{ w *world }

func (f fakeNames) CheckReady() error               { return nil }
func (f fakeNames) SetPod(p model.Pod)              { f.w.recordEvent("dns add %s", p.Key) }
func (f fakeNames) RemovePod(k model.AttachmentKey) { f.w.recordEvent("dns remove %s", k) }
func (f fakeNames) AwaitPod(_ context.Context, k model.AttachmentKey) error {
	f.w.recordEvent("await dns %s", k)
	return f.w.dnsErr
}

type fakeReadiness struct{ w *world }

func (f fakeReadiness) Watch(p model.Pod, readyFor func() time.Duration, fn func(PortState)) error {
	f.w.mu.Lock()
	hook := f.w.onWatch
	f.w.onWatch = nil
	f.w.mu.Unlock()
	if hook != nil {
		hook()
	}
	f.w.mu.Lock()
	f.w.watchers[p.Key] = fn
	f.w.readyFor = readyFor
	neverListens, unread := f.w.neverListens, f.w.unread || f.w.pollerLate
	f.w.mu.Unlock()
	if unread {
		return nil
	}
	if neverListens {
		fn(PortState{OutboundHTTP: true})
		return nil
	}
	s := f.w.first
	if s.Hops == nil {
		s.Hops = p.Hops
	}
	s.Inbound, s.OutboundHTTP, s.OutboundTCP = true, true, true
	fn(s)
	return nil
}

func (f fakeReadiness) Kick(k model.AttachmentKey) {
	f.w.recordEvent("kick %s", k)
	f.w.mu.Lock()
	fn, pollerLate := f.w.watchers[k], f.w.pollerLate
	f.w.mu.Unlock()
	if pollerLate && fn != nil {
		fn(PortState{Inbound: true, OutboundHTTP: true, OutboundTCP: true})
	}
}

func (f fakeReadiness) Forget(k model.AttachmentKey) {
	f.w.mu.Lock()
	defer f.w.mu.Unlock()
	delete(f.w.watchers, k)
}

type fakeCapture struct{ w *world }

func (f fakeCapture) PlanTCPPorts(known, ports []model.TCPPort) func(model.Pod) error {
	f.w.recordEvent("plan ports")
	return func(p model.Pod) error {
		f.w.mu.Lock()
		defer f.w.mu.Unlock()
		if known == nil || !slices.Equal(known, ports) {
			f.w.tcp[p.Key] = ports
		}
		return nil
	}
}

func (f fakeCapture) Ensure(p model.Pod, tcp model.TCPCapture) (bool, error) {
	f.w.recordEvent("ensure capture %s", p.Key)
	f.w.mu.Lock()
	defer f.w.mu.Unlock()
	if f.w.flushed {
		f.w.tcp[p.Key] = tcp.Ports
	}
	f.w.ensured[p.Key] = append(f.w.ensured[p.Key], tcp)
	return f.w.flushed, f.w.ensureErr
}

func (fakeCapture) EnsureMarker(model.Pod, capture.Marker) (bool, error) { return false, nil }

func (fakeCapture) VerifyMarker(model.Pod, capture.Marker) bool { return false }

func (f fakeCapture) AddSources(p model.Pod, addrs []netip.Addr) error {
	f.w.recordEvent("add sources %s %v", p.Key, addrs)
	return nil
}

func (f fakeCapture) Gone(p model.Pod) bool {
	f.w.mu.Lock()
	defer f.w.mu.Unlock()
	return f.w.gone[p.Key]
}

func (f fakeCapture) Refuse(p model.Pod) error {
	f.w.mu.Lock()
	defer f.w.mu.Unlock()
	f.w.refused = append(f.w.refused, p.Key)
	return nil
}

func (f fakeCapture) Connected(p model.Pod) (bool, error) {
	f.w.recordEvent("connected %s", p.Key)
	f.w.mu.Lock()
	defer f.w.mu.Unlock()
	f.w.connected--
	return f.w.connected >= 0, nil
}

func (f fakeCapture) AwaitIdle(ctx context.Context, p model.Pod) (bool, error) {
	f.w.recordEvent("await idle %s", p.Key)
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for {
		f.w.mu.Lock()
		f.w.connected--
		left := f.w.connected
		f.w.mu.Unlock()
		if left < 0 {
			return true, nil
		}
		select {
		case <-ctx.Done(): // exactly at the deadline, even if a tick is also due
			return false, nil
		case <-tick.C:
		}
	}
}

func (f fakeCapture) Disconnect(p model.Pod) error {
	f.w.recordEvent("disconnect %s", p.Key)
	time.Sleep(f.w.resetting) // fake time
	return nil
}

func (f fakeCapture) ResetServiceCalls(p model.Pod) error {
	f.w.recordEvent("reset calls %s", p.Key)
	return nil
}

func (fakeCapture) DisconnectOutbound(model.Pod) error { return nil }

func (f fakeCapture) Remove(p model.Pod) error {
	f.w.recordEvent("uncapture %s", p.Key)
	return f.w.removeErr
}

func (f fakeCapture) RemoveNote(k model.AttachmentKey) error {
	f.w.recordEvent("remove note %s", k)
	return nil
}

func (f fakeCapture) Unpin(k model.AttachmentKey) error { f.w.recordEvent("unpin %s", k); return nil }

func (f fakeCapture) RemovePin(name string) error { f.w.recordEvent("remove pin %s", name); return nil }

func describeEndpoint(ep model.Endpoint) string {
	parts := make([]string, 0, len(ep.Ports))
	for _, p := range ep.Ports {
		parts = append(parts, fmt.Sprintf("%d=%s", p.Number, p.Health))
	}
	return ep.UID + " " + strings.Join(parts, ",")
}

func openDB(t *testing.T, path string) *bolt.DB {
	t.Helper()
	db, err := bolt.Open(path, 0o600, &bolt.Options{Timeout: time.Second})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = db.Close() })
	return db
}

func newManager(t *testing.T, w *world, db *bolt.DB) *Manager {
	t.Helper()
	m, err := New(Config{
		DB: db, Log: slog.New(slog.DiscardHandler), Node: "node1", TrustDomain: "aether.internal",
		NetnsDir: t.TempDir(), SpoolDir: t.TempDir(), DrainWait: time.Second, SweepInterval: time.Hour, Now: time.Now, PortMode: model.PortModeTarget,
		Mesh: w, Registry: w, Identities: fakeIdentities{w}, Names: fakeNames{w},
		Readiness: fakeReadiness{w}, Rules: fakeCapture{w}, Filters: &w.filters, Connections: fakeCapture{w}, Pins: fakeCapture{w},
	})
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// applyConfig passes a changed m.cfg to the Manager's parts. They lose their state, so call it before any pod is served.
func applyConfig(m *Manager) {
	m.log, m.table.log, m.table.now = m.cfg.Log, m.cfg.Log, m.cfg.Now
	m.parts = newParts(m.cfg, m.table, m.problems, m.tasks)
}

// emptyDB returns an empty state file.
func emptyDB(t *testing.T) *bolt.DB {
	t.Helper()
	return openDB(t, filepath.Join(t.TempDir(), "state.db"))
}

// withMetrics returns a Manager like m on the same state, and a function that returns its metrics.
func withMetrics(t *testing.T, m *Manager) (*Manager, func() map[string]float64) {
	t.Helper()
	reg := prometheus.NewRegistry()
	cfg := m.cfg
	cfg.Metrics = reg
	m, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return m, func() map[string]float64 {
		t.Helper()
		families, err := reg.Gather()
		if err != nil {
			t.Fatal(err)
		}
		got := map[string]float64{}
		for _, f := range families {
			for _, s := range f.GetMetric() {
				name := f.GetName()
				for _, l := range s.GetLabel() {
					name += " " + l.GetName() + "=" + l.GetValue()
				}
				got[name] = s.GetCounter().GetValue() + s.GetGauge().GetValue() + float64(s.GetHistogram().GetSampleCount())
			}
		}
		return got
	}
}

// setupStandalone returns a Manager in standalone mode.
func setupStandalone(t *testing.T) (*world, *Manager) {
	t.Helper()
	w := newWorld()
	return w, newManager(t, w, emptyDB(t))
}

func addRequest(id, name, ip string, annotations map[string]string) *cniv1.AddRequest {
	return &cniv1.AddRequest{
		Attachment: &cniv1.Attachment{ContainerId: id, Ifname: "eth0"},
		Network:    "podnet", Netns: "/run/portolan/netns/" + id + "-eth0", RuntimeNetns: "/run/netns/" + id,
		Addresses: []string{ip}, CniArgs: map[string]string{cniv1.ArgName: name, cniv1.ArgNamespace: "default"},
		Annotations: annotations, AnnotationsKnown: true,
	}
}

func multiPort() map[string]string {
	return map[string]string{"endpoint.aether.io/ports": "8080,9090=h2", "endpoint.aether.io/service": "payments"}
}

func mustAdd(t *testing.T, m *Manager, req *cniv1.AddRequest) {
	t.Helper()
	if err := m.Add(t.Context(), req, func(admission.Decision) error { return nil }); err != nil {
		t.Fatalf("Add: %v", err)
	}
}

func keyOf(id string) model.AttachmentKey {
	return model.AttachmentKey{ContainerID: id, IfName: "eth0"}
}

// attachedIDs returns the container IDs of the attached pods.
func attachedIDs(m *Manager) []string {
	out := []string{}
	for _, p := range m.Pods() {
		out = append(out, p.Key.ContainerID)
	}
	return out
}
