// Package source feeds package routes from the Kubernetes API. It keeps a copy of the routes and ReferenceGrants in state.db,
// for a registrar that starts while the API server is down.
package source

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"go.etcd.io/bbolt"

	"github.com/portolan-mesh/portolan/registrar/internal/kube/gatewayapi"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/kick"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes"
	"github.com/portolan-mesh/portolan/registrar/internal/sleep"
)

// Watcher is implemented by gatewayapi.Watcher.
type Watcher interface {
	Run(ctx context.Context, known bool, sink func(gatewayapi.Event))
	Health() error
}

// Config holds the parameters of Open.
type Config struct {
	Watcher Watcher
	DB      *bbolt.DB
	// ListTimeout is how long startup waits for a failing API server before it uses the copy.
	ListTimeout time.Duration
	Log         *slog.Logger
}

// saveInterval is the minimum time between two saves, which each sync the disk.
const saveInterval = time.Second

// Source watches and stores the routes and grants.
type Source struct {
	cfg      Config
	store    store
	kickSave kick.Signal

	// mu guards the other fields, and orders the calls of the sink.
	mu      sync.Mutex
	objects Objects
	listed  map[gatewayapi.Resource]bool
	// started is set once the sink has received the first batch.
	started bool
	unsaved map[string]struct{}
}

// Open returns a Source that has loaded the copy.
func Open(cfg Config) (*Source, error) {
	s := &Source{
		cfg: cfg, store: newStore(cfg.DB, cfg.Log), kickSave: kick.New(), listed: map[gatewayapi.Resource]bool{}, unsaved: map[string]struct{}{},
	}
	var err error
	if s.objects, err = s.store.load(); err != nil {
		return nil, err
	}
	return s, nil
}

// Run passes all routes and grants to sink in one batch, and then every change, until ctx is canceled. Call it once.
func (s *Source) Run(ctx context.Context, sink func(routes.Batch)) {
	defer s.save()
	var wg sync.WaitGroup
	defer wg.Wait()
	known := len(s.objects) > 0
	wg.Go(func() { s.fallBackToCopy(ctx, sink) })
	wg.Go(func() {
		s.kickSave.Run(ctx, func() {
			s.save()
			sleep.For(ctx, saveInterval)
		})
	})
	s.cfg.Watcher.Run(ctx, known, func(e gatewayapi.Event) { s.applyEvent(e, sink) })
}

// Health returns why the watch is failing, or nil.
func (s *Source) Health() error { return s.cfg.Watcher.Health() }

func (s *Source) applyEvent(e gatewayapi.Event, sink func(routes.Batch)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	b, changed := s.objects.applyEvent(e, s.cfg.Log)
	for _, key := range changed {
		s.unsaved[key] = struct{}{}
		s.kickSave.Send()
	}
	if e.Complete {
		s.listed[e.Resource] = true
	}
	switch {
	case s.started && len(changed) > 0:
		sink(b)
	case len(s.listed) == len(gatewayapi.ListResources()):
		s.start(sink)
	}
}

// start passes the first batch to sink, unless it has received it. The caller holds mu.
func (s *Source) start(sink func(routes.Batch)) {
	if s.started {
		return
	}
	s.started = true
	sink(s.objects.ListAll())
}

// fallBackToCopy starts with the copy once the API server has failed for ListTimeout. A list that is merely slow is awaited,
// because the copy can be days old. If only some lists fail, it waits longer, because a new node has no copy.
func (s *Source) fallBackToCopy(ctx context.Context, sink func(routes.Batch)) {
	const partialListTimeouts = 6
	for timeouts, started := 1, false; !started && sleep.For(ctx, s.cfg.ListTimeout); timeouts++ {
		s.mu.Lock()
		if s.Health() != nil && (len(s.listed) == 0 || timeouts >= partialListTimeouts) {
			s.start(sink)
		}
		started = s.started
		s.mu.Unlock()
	}
}

// save brings the copy up to date. After a failure, the next call saves everything that is missing.
func (s *Source) save() {
	s.mu.Lock()
	changes := Objects{}
	for key := range s.unsaved {
		changes[key] = s.objects[key]
	}
	s.unsaved = map[string]struct{}{}
	s.mu.Unlock()
	if len(changes) == 0 {
		return
	}
	if err := s.store.save(changes); err != nil {
		s.cfg.Log.Error("cannot save the routes", "error", err, "hint", "routing continues, but a restart without the API server would use older routes")
		s.mu.Lock()
		defer s.mu.Unlock()
		for key := range changes {
			s.unsaved[key] = struct{}{}
		}
	}
}
