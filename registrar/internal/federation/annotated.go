package federation

import (
	"context"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/projection"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Annotated tracks the services that pods export by annotation, and to which peers. withAnnotated decides
// whether a peer's configuration allows each export. It is safe for concurrent use.
type Annotated struct {
	mu sync.Mutex
	// complete is true once all pods are known.
	complete bool
	pods     map[string]annotatedPod // by the UID of the record
	services map[model.ServiceKey]*annotatedService
	// changed is signaled after each change.
	changed chan struct{}
}

// annotatedPod is a pod of the mesh, with or without the annotation.
type annotatedPod struct {
	service model.ServiceKey
	// peers is a comma-separated list.
	peers string
}

type annotatedService struct {
	pods int
	// peers counts the pods by their list of peers. The last pod's list is kept after that pod is deleted, so
	// that a peer does not lose a service while all its pods are being replaced.
	peers map[string]int
	// idle is when the last pod was deleted.
	idle time.Time
}

// NewAnnotated returns an empty Annotated.
func NewAnnotated() *Annotated {
	return &Annotated{pods: map[string]annotatedPod{}, services: map[model.ServiceKey]*annotatedService{}, changed: make(chan struct{}, 1)}
}

// Restore loads the exports from before this process started. The map lists the peers by service.namespace.
func (a *Annotated) Restore(services map[string][]string) { a.restoreExports(services, time.Now()) }

// restoreExports loads what listExports returned before a restart. The restored services have no pods until
// setPod is called. Services that are already known do not change.
func (a *Annotated) restoreExports(services map[string][]string, now time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for text, peers := range services {
		if (federationv1alpha1.Export{Service: text}).IsKubernetes() {
			continue // a peer's status lists it too, but only an entry in exports can export it
		}
		name, namespace, _ := strings.Cut(text, ".")
		if key := (model.ServiceKey{Namespace: namespace, Name: name}); a.services[key] == nil {
			a.services[key] = &annotatedService{peers: map[string]int{strings.Join(peers, ","): 1}, idle: now}
		}
	}
}

// setPod records a new or changed pod.
func (a *Annotated) setPod(ep model.Endpoint, now time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	pod := annotatedPod{service: ep.Service, peers: ep.Metadata[model.ExportKey]}
	former, known := a.pods[ep.UID]
	if known && former == pod {
		return
	}
	a.pods[ep.UID] = pod
	s := a.services[pod.service]
	if s == nil {
		s = &annotatedService{}
		a.services[pod.service] = s
	}
	renewed := s.pods == 0 && len(s.peers) > 0
	if renewed {
		s.peers = nil
	}
	s.pods++
	if pod.peers != "" {
		if s.peers == nil {
			s.peers = map[string]int{}
		}
		s.peers[pod.peers]++
	}
	if known {
		a.releasePod(former, now)
	}
	if renewed || pod.peers != "" || former.peers != "" {
		a.signalChange()
	}
}

// removePod records the deletion of a pod.
func (a *Annotated) removePod(uid string, now time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if former, known := a.pods[uid]; known {
		delete(a.pods, uid)
		a.releasePod(former, now)
		if s := a.services[former.service]; s != nil && s.pods == 0 {
			a.expireServicesLocked(now) // a process that runs no sessions never calls expireServices
		}
		if former.peers != "" {
			a.signalChange()
		}
	}
}

// releasePod removes a pod from its service's counts. The caller holds mu.
func (a *Annotated) releasePod(pod annotatedPod, now time.Time) {
	s := a.services[pod.service]
	s.pods--
	switch {
	case s.pods == 0 && len(s.peers) == 0:
		delete(a.services, pod.service)
	case s.pods == 0:
		s.idle = now
	case pod.peers != "":
		if s.peers[pod.peers]--; s.peers[pod.peers] == 0 {
			delete(s.peers, pod.peers)
		}
	}
}

// expireServices removes the services that have had no pods for the projection's retention period.
func (a *Annotated) expireServices(now time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.expireServicesLocked(now)
}

// expireServicesLocked is expireServices for a caller that holds mu.
func (a *Annotated) expireServicesLocked(now time.Time) {
	for key, s := range a.services {
		if s.pods == 0 && now.Sub(s.idle) >= projection.DefaultRetention {
			delete(a.services, key)
			a.signalChange()
		}
	}
}

func (a *Annotated) signalChange() {
	select {
	case a.changed <- struct{}{}:
	default:
	}
}

// listExports returns the sorted peers of each service, by service.namespace. ok is false until all pods are
// known, because an incomplete list would withdraw exports.
func (a *Annotated) listExports() (services map[string][]string, ok bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	services = map[string][]string{}
	for key, s := range a.services {
		var peers []string
		for text := range s.peers {
			peers = append(peers, strings.Split(text, ",")...)
		}
		if len(peers) > 0 {
			slices.Sort(peers)
			services[key.Name+"."+key.Namespace] = slices.Compact(peers)
		}
	}
	return services, a.complete
}

// withAnnotated adds the services that pods export by annotation to each peer that allows their namespace. An
// explicit export of the same service takes precedence.
func withAnnotated(c federationv1alpha1.Config, services map[string][]string) federationv1alpha1.Config {
	c.Peers = slices.Clone(c.Peers)
	for i, p := range c.Peers {
		exports := slices.Clip(p.Exports)
		for _, name := range slices.Sorted(maps.Keys(services)) {
			configured := slices.ContainsFunc(p.Exports, func(e federationv1alpha1.Export) bool { return e.Service == name })
			if _, namespace, _ := strings.Cut(name, "."); !configured && p.LetsExport(namespace) && slices.Contains(services[name], p.Name) {
				exports = append(exports, federationv1alpha1.Export{Service: name})
			}
		}
		c.Peers[i].Exports = exports
	}
	return c
}

// PodChanged records a new or changed pod of this mesh, whose annotation may export its service.
func (a *Annotated) PodChanged(ep model.Endpoint) { a.setPod(ep, time.Now()) }

// PodGone records the deletion of the pod with this record UID.
func (a *Annotated) PodGone(uid string) { a.removePod(uid, time.Now()) }

// PodsKnown signals that PodChanged has been called for every existing pod. Until then, annotation exports are
// not updated, and the catalogs of peers that allow them stay incomplete.
func (a *Annotated) PodsKnown() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.complete = true
	a.signalChange()
}

// followAnnotated keeps the exports in sync with the pods' annotations until ctx is canceled.
func (f *Federation) followAnnotated(ctx context.Context) {
	expire := time.NewTicker(time.Minute)
	defer expire.Stop()
	f.annotated.expireServices(time.Now())
	f.annotated.signalChange() // the pods may already be known
	for {
		select {
		case <-ctx.Done():
			return
		case <-expire.C:
			f.annotated.expireServices(time.Now())
		case <-f.annotated.changed:
			if services, ok := f.annotated.listExports(); ok {
				f.setAnnotated(services)
			}
		}
	}
}

func (f *Federation) setAnnotated(services map[string][]string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.annotatedKnown && reflect.DeepEqual(f.saved.Annotated, services) {
		return
	}
	f.annotatedKnown, f.saved.Annotated = true, services
	f.imports.publisher.SetExports(f.setExports())
	if err := f.saveState(); err != nil {
		f.cfg.Log.Error("failed to store annotation exports; they remain in effect", "error", err)
	}
}
