// Package handover lets an Envoy of this node replace another one without an outage.
//
// Both Envoys listen on the same addresses in each pod, and the kernel distributes new connections between them.
// Once the newer Envoy is fully configured, the older one closes its listening sockets and serves its existing
// connections until they are closed. The registrar resets them gradually if the node may not keep that old Envoy.
package handover

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/admin"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Envoys are the connected Envoys of this node. *cache.Cache implements it.
type Envoys interface {
	Envoys() []cache.Envoy
	SetLeaving(path string)
	SetDraining(path string)
}

// Config configures a Manager. All fields are required.
type Config struct {
	Envoys Envoys
	// Pods returns the pods in which every Envoy must listen.
	Pods func() []model.Pod
	// Link is the path of a symbolic link to the newest Envoy's admin socket, unless that socket is at this path
	// itself.
	Link string
	// MigrationDir holds an empty file for each pod in which a registrar has turned migration on.
	MigrationDir string
	// Node is the node's name, and Release this program's version.
	Node, Release string
	// Cut resets connections in a pod.
	Cut CutFunc
	// CloseTime is the longest time over which an old Envoy's connections are reset.
	CloseTime time.Duration
	Log       *slog.Logger
}

// Manager decides when an Envoy may exit. It is safe for concurrent use.
type Manager struct {
	cfg Config

	// closing is held while an Envoy closes its listening sockets.
	closing sync.Mutex
	link    linkState

	mu sync.Mutex
	// drains has the Envoys that have closed their listening sockets, by the path of the admin socket. Guarded by mu.
	drains map[string]*drain
}

// New returns a Manager.
func New(cfg Config) *Manager { return &Manager{cfg: cfg, drains: map[string]*drain{}} }

// Ready returns nil if the Envoy with this admin socket serves every pod, and otherwise an error that says what is
// missing. The Envoy must have acknowledged its configuration, and each pod must have a listening socket for every
// thread of every Envoy, because a smaller count could be another Envoy's sockets. Envoys that are behind are not
// counted.
func (m *Manager) Ready(ctx context.Context, path string) error {
	this, err := m.findEnvoy(path)
	switch {
	case err != nil:
		return err
	case this.Draining:
		return fmt.Errorf("the Envoy with the admin interface %s is draining", path)
	case this.Missing != "":
		return fmt.Errorf("the Envoy with the admin interface %s: %s", path, this.Missing)
	}
	sockets := 0
	for _, e := range m.cfg.Envoys.Envoys() {
		if e.Draining || e.Behind {
			continue
		}
		n, err := countSockets(ctx, admin.Socket(e.Admin))
		if err != nil {
			return err
		}
		sockets += n
	}
	if err := checkListening(m.cfg.Pods(), sockets); err != nil {
		return err
	}
	m.updateLink(ctx) // a user who has waited for this Envoy expects the link to lead to it
	return nil
}

// checkSuccessor returns nil if another Envoy serves every pod.
func (m *Manager) checkSuccessor(ctx context.Context, path string) error {
	err := errors.New("no other Envoy is connected")
	for _, e := range slices.Backward(m.cfg.Envoys.Envoys()) {
		if e.Admin == path || e.Admin == "" || e.Draining {
			continue
		}
		if err = m.Ready(ctx, e.Admin); err == nil {
			return nil
		}
	}
	return err
}

// Progress is the state of an Envoy's drain.
type Progress struct {
	// Waiting says why the drain has not begun; empty once it has.
	Waiting string `json:"waiting,omitempty"`
	// Since is when it began.
	Since time.Time `json:"since,omitzero"`
	// Left lists the requests and connections that are still in progress.
	Left []model.EnvoyUse `json:"left,omitempty"`
	// Supervised is true in each answer about a drain that has begun: the registrar keeps control of the Envoy for as long
	// as it runs. A registrar of v0.6.0 does not, and omits the field.
	Supervised bool `json:"supervised,omitempty"`
}

// Drain starts draining the Envoy with this admin socket as soon as another Envoy serves every pod, and returns the
// progress. Call it repeatedly until nothing is left.
func (m *Manager) Drain(ctx context.Context, path string) (Progress, error) {
	m.closing.Lock()
	defer m.closing.Unlock()
	e, err := m.findEnvoy(path)
	if err != nil {
		return Progress{Waiting: err.Error()}, nil
	}
	if e.Draining {
		return m.readProgress(ctx, path)
	}
	open, err := countSockets(ctx, admin.Socket(path))
	if err != nil {
		return Progress{}, err
	}
	if open > 0 { // otherwise an earlier registrar has done this
		m.cfg.Envoys.SetLeaving(path)
		if err := m.checkSuccessor(ctx, path); err != nil {
			return Progress{Waiting: err.Error()}, nil
		}
		if err := m.stopListening(ctx, path); err != nil {
			return Progress{}, err
		}
	}
	m.beginDrain(path)
	return m.readProgress(ctx, path)
}

// findEnvoy returns the connected Envoy with this admin interface.
func (m *Manager) findEnvoy(path string) (cache.Envoy, error) {
	for _, e := range m.cfg.Envoys.Envoys() {
		if e.Admin == path && path != "" {
			return e, nil
		}
	}
	return cache.Envoy{}, fmt.Errorf("no Envoy with the admin interface %q is connected", path)
}

// readProgress returns the progress of an Envoy that has closed its listening sockets.
func (m *Manager) readProgress(ctx context.Context, path string) (Progress, error) {
	p := Progress{Supervised: true}
	m.mu.Lock()
	if d := m.drains[path]; d != nil {
		p.Since = d.since
	}
	m.mu.Unlock()
	var err error
	p.Left, err = Left(ctx, path)
	return p, err
}

// Left returns the requests and connections in progress in the Envoy with this admin socket.
func Left(ctx context.Context, path string) ([]model.EnvoyUse, error) {
	return listUses(ctx, admin.Socket(path))
}

// stopListening makes the Envoy close its listening sockets. The kernel migrates their queued connections to the
// other Envoy's sockets.
func (m *Manager) stopListening(ctx context.Context, path string) error {
	if err := CheckMigration(os.DirFS("/")); err != nil {
		m.cfg.Log.Warn("new connections may be reset while Envoy is replaced", "error", err)
	}
	m.setMigration(enableMigration)
	defer m.resetMigration()
	m.cfg.Log.Info("draining Envoy because its successor serves every pod", "envoy", path)
	return stopListening(ctx, admin.Socket(path))
}

// Status returns the progress of the drains of connected Envoys, by the path of the admin
// interface.
func (m *Manager) Status(ctx context.Context) map[string]Progress {
	out := map[string]Progress{}
	for _, e := range m.cfg.Envoys.Envoys() {
		if e.Draining {
			p, err := m.readProgress(ctx, e.Admin)
			if err != nil {
				m.cfg.Log.Warn("draining Envoy does not respond", "envoy", e.Admin, "error", err)
			}
			out[e.Admin] = p
		}
	}
	return out
}
