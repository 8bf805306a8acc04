package services

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"slices"
	"testing"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// world makes random changes to a few objects that often collide, and follows an Engine the way its caller does.
type world struct {
	*testing.T
	rand   *rand.Rand
	engine *Engine

	// The current inputs.
	services map[model.ServiceKey]model.KubeService
	slices   map[model.SliceKey]model.EndpointSlice
	records  map[string]model.Endpoint
	labeled  []string
	zone     string
	// protected are the listed endpoints whose pod's last record had model.ServicesKey.
	protected map[listedPod]bool

	// The outputs, updated only from TakeChanges and TakeUnsaved.
	destinations  map[netip.AddrPort]model.Destination
	backends      map[netip.AddrPort]Backends
	savedServices map[model.ServiceKey]model.KubeService
	savedSlices   map[model.SliceKey]model.EndpointSlice
}

type listedPod struct {
	name string
	ip   netip.Addr
}

func pick[T any](w *world, values ...T) T { return values[w.rand.IntN(len(values))] }

func (w *world) chance(oneIn int) bool { return w.rand.IntN(oneIn) == 0 }

func (w *world) pickPodIP() string { return pick(w, "10.1.0.1", "10.1.0.2", "fd00::1", clusterIP) }

// cloneJSON copies a value the way the store does.
func cloneJSON[T any](w *world, v T) (out T) {
	text, err := json.Marshal(v)
	if err == nil {
		err = json.Unmarshal(text, &out)
	}
	if err != nil {
		w.Fatal(err)
	}
	return out
}

func (w *world) changeService() {
	s := newService(pick(w, "pay", "stock"), pick(w, clusterIP, "10.96.0.2 fd96::1", "10.96.0.3", ""))
	if w.chance(4) {
		delete(w.services, s.Key)
		w.engine.Apply(Batch{DeletedServices: []model.ServiceKey{s.Key}})
		return
	}
	s.UID, s.HasSelector, s.LocalTraffic, s.ClientIPAffinity = pick(w, "1", "2"), !w.chance(4), w.chance(5), w.chance(8)
	s.Ports[0].Number, s.Ports[0].AppProtocol = pick[uint16](w, 80, 81), pick(w, "", "http")
	w.services[s.Key] = s
	setServices(w.engine, cloneJSON(w, s))
}

func (w *world) changeSlice() {
	s := newSlice(pick(w, "x", "y", "z"))
	if w.chance(5) {
		delete(w.slices, s.Key)
		w.engine.Apply(Batch{DeletedSlices: []model.SliceKey{s.Key}})
		return
	}
	s.Service, s.Ports[0].Number = pick(w, "pay", "stock"), pick[uint16](w, 8080, 8081)
	for range w.rand.IntN(5) {
		ep := parseEndpoint(w.rand.IntN(3), pick(w, "ready", "ready east", "ready here west", "serving terminating", ""))
		ep.Address = netip.MustParseAddr(w.pickPodIP())
		s.Endpoints = append(s.Endpoints, ep)
	}
	w.slices[s.Key] = s
	setSlices(w.engine, cloneJSON(w, s))
}

func (w *world) changeRecord() {
	r := newRecord(pick(w, "a", "b", "c"), w.pickPodIP(), pick(w, "true", "true", "closed=8080", ""))
	if w.chance(3) {
		delete(w.records, r.UID)
		w.engine.DeleteRecord(r.UID)
		return
	}
	r.Ports = []model.PortStatus{{Number: 8081, Protocol: pick(w, port.HTTP, port.TCP)}}
	w.records[r.UID] = r
	w.engine.SetRecord(r)
	if r.Metadata == nil {
		delete(w.protected, listedPod{r.PodName, r.Addresses[0]})
	}
}

func (w *world) changeNode() {
	w.labeled, w.zone = pick(w, []string{"shop"}, []string{"ops", "shop"}, nil), pick(w, "east", "west")
	w.engine.SetLabeled(w.labeled)
	w.engine.SetZone(w.zone)
}

func (w *world) relist() {
	w.engine.Apply(cloneJSON(w, Batch{
		AllServices: true, Services: slices.Collect(maps.Values(w.services)), AllSlices: true, Slices: slices.Collect(maps.Values(w.slices)),
	}))
}

// restart replaces the engine by one that starts from what was saved. A record may be deleted in between.
func (w *world) restart() {
	w.engine.MarkUnsaved(w.engine.TakeUnsaved()) // a failed save
	w.save()
	delete(w.records, pick(w, "a", "b", "c", "none"))
	w.engine = New("node1", w.zone)
	w.engine.SetLabeled(w.labeled)
	w.engine.Apply(cloneJSON(w, Batch{Services: slices.Collect(maps.Values(w.savedServices)), Slices: slices.Collect(maps.Values(w.savedSlices))}))
	w.engine.TakeUnsaved()
	for _, r := range w.records {
		w.engine.SetRecord(r)
	}
	clear(w.destinations)
	clear(w.backends)
}

func (w *world) save() {
	b := w.engine.TakeUnsaved()
	for _, s := range b.Services {
		w.savedServices[s.Key] = s
	}
	for _, s := range b.Slices {
		w.savedSlices[s.Key] = s
	}
	maps.DeleteFunc(w.savedServices, func(key model.ServiceKey, _ model.KubeService) bool { return slices.Contains(b.DeletedServices, key) })
	maps.DeleteFunc(w.savedSlices, func(key model.SliceKey, _ model.EndpointSlice) bool { return slices.Contains(b.DeletedSlices, key) })
}

func (w *world) updateProtected() {
	next := map[listedPod]bool{}
	for _, s := range w.slices {
		for _, ep := range s.Endpoints {
			key, r := listedPod{ep.Pod.Name, ep.Address}, w.records[ep.Pod.Name]
			next[key] = w.protected[key] || r.Metadata != nil && r.Addresses[0] == ep.Address
		}
	}
	w.protected = next
}

func applyChanges(e *Engine, destinations map[netip.AddrPort]model.Destination, backends map[netip.AddrPort]Backends) {
	changes := e.TakeChanges()
	maps.Copy(destinations, changes.Destinations)
	maps.DeleteFunc(destinations, func(_ netip.AddrPort, d model.Destination) bool { return d == model.NotCaptured })
	for _, changed := range changes.Ports {
		at := changed.At
		delete(backends, at)
		if b, ok := e.Backends(at); ok {
			backends[at] = b
		}
	}
}

// rebuild gives a new engine the current inputs in random order, with what an engine should remember.
func (w *world) rebuild() *Engine {
	e := New("node1", "")
	steps := []func(){func() { e.SetLabeled(w.labeled) }, func() { e.SetZone(w.zone) }}
	for _, key := range slices.SortedFunc(maps.Keys(w.services), model.ServiceKey.Compare) {
		s := w.services[key]
		s.Identities = w.engine.services[key].Identities
		steps = append(steps, func() { setServices(e, s) })
	}
	for _, name := range []string{"x", "y", "z"} {
		if s, ok := w.slices[sliceKey(name)]; ok {
			s.Endpoints = slices.Clone(s.Endpoints)
			for i, ep := range s.Endpoints {
				s.Endpoints[i].Meshed = w.protected[listedPod{ep.Pod.Name, ep.Address}]
			}
			steps = append(steps, func() { setSlices(e, s) })
		}
	}
	for _, uid := range slices.Sorted(maps.Keys(w.records)) {
		steps = append(steps, func() { e.SetRecord(w.records[uid]) })
	}
	for _, i := range w.rand.Perm(len(steps)) {
		steps[i]()
	}
	return e
}

func (w *world) check() {
	applyChanges(w.engine, w.destinations, w.backends)
	for _, d := range w.engine.Pods.ListDepartures() {
		w.engine.Pods.ForgetCalled(d.Address)
	}
	applyChanges(w.engine, w.destinations, w.backends)
	fresh, destinations, backends := w.rebuild(), map[netip.AddrPort]model.Destination{}, map[netip.AddrPort]Backends{}
	applyChanges(fresh, destinations, backends)
	_, count := w.engine.Count()
	switch {
	case !maps.Equal(w.destinations, destinations) || !maps.Equal(w.engine.Destinations(), destinations) || count != len(destinations):
		w.Fatalf("%d destinations %v, but a rebuild has %v", count, w.destinations, destinations)
	case !reflect.DeepEqual(w.backends, backends):
		w.Fatalf("backends %+v, but a rebuild has %+v", w.backends, backends)
	case !reflect.DeepEqual(w.engine.Views(), fresh.Views()):
		w.Fatalf("views %+v, but a rebuild has %+v", w.engine.Views(), fresh.Views())
	case len(w.engine.addresses) != len(fresh.addresses) || len(w.engine.slicesOf) != len(fresh.slicesOf):
		w.Fatal("the engine keeps addresses or Services to which nothing refers")
	}
	for _, s := range w.services {
		for _, ip := range s.ClusterIPs {
			if d := w.destinations[netip.AddrPortFrom(ip, 0)] + w.destinations[netip.AddrPortFrom(ip, 8080)]; d != model.NotCaptured {
				w.Fatalf("a record captures ClusterIP %s", ip)
			}
		}
	}
	for _, b := range w.backends {
		for _, ep := range b.Endpoints {
			if ep.State == Plaintext && w.protected[listedPod{ep.Pod.Name, ep.Target.Addr()}] {
				w.Fatalf("%+v gets plaintext although no record allowed it", ep)
			}
			if ep.State == MutualTLS && !slices.Contains(b.Identities, ep.Identity) {
				w.Fatalf("%+v is not among the identities %q", ep, b.Identities)
			}
		}
	}
}

// After any sequence of changes and restarts, the reported changes add up to the result of a rebuild in any order,
// no record captures a ClusterIP, and no pod falls back to plaintext.
func TestRandomChanges(t *testing.T) {
	t.Parallel()
	for seed := range uint64(40) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			w := &world{
				T: t, rand: rand.New(rand.NewPCG(seed, 0)), engine: newEngine(), labeled: []string{"shop"}, zone: "east",
				services: map[model.ServiceKey]model.KubeService{}, savedServices: map[model.ServiceKey]model.KubeService{},
				slices: map[model.SliceKey]model.EndpointSlice{}, savedSlices: map[model.SliceKey]model.EndpointSlice{},
				records:      map[string]model.Endpoint{},
				destinations: map[netip.AddrPort]model.Destination{}, backends: map[netip.AddrPort]Backends{},
			}
			for range 500 {
				pick(w, w.changeService, w.changeService, w.changeSlice, w.changeSlice, w.changeRecord, w.changeRecord, w.changeRecord,
					w.changeNode, w.relist, w.save, w.restart)()
				w.updateProtected()
				if w.chance(2) {
					w.check()
				}
			}
		})
	}
}
