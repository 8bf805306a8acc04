package identity

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	// signTimeout limits one call to the source for a renewal.
	signTimeout = 10 * time.Second
	// storedFallbackTimeout is how long Ensure waits for a new certificate before it falls back to a stored
	// certificate that is still valid. This lets a registrar start while the signer is unavailable.
	storedFallbackTimeout = 2 * time.Second
	// firstSignTimeout limits a request to the signer that Ensure has stopped waiting for.
	firstSignTimeout = 2 * time.Minute
	// maxSigning limits concurrent calls to the source.
	maxSigning = 16
)

// ManagerConfig configures a Manager.
type ManagerConfig struct {
	// Source provides the certificates; nil if Signer is set.
	Source Source
	// Signer certifies keys that the Manager creates; nil if Source is set.
	Signer Signer
	// Node is the name of this node, for the signer.
	Node string
	// Store persists SVIDs across restarts; nil keeps them in memory only.
	Store Store
	// Linger is how long an SVID stays in memory after its last user is released. A recreated pod, or the
	// next pod of a job, then gets the SVID immediately, and Envoy needs no new secret. 0 disables lingering.
	Linger time.Duration
	// Clock is the wall clock; nil is time.Now.
	Clock Clock
	// Log receives errors that are not returned to a caller.
	Log *slog.Logger
	// Metrics registers the metrics; nil registers none.
	Metrics prometheus.Registerer

	// OnBundle is called with the first bundle and with every change, before the SVIDs that need it. OnUpdate
	// is called with every new SVID, OnRelease when an identity is no longer in use. Each may be nil. Calls
	// are in order and do not overlap, and no lock is held. If several changes of one identity are waiting,
	// only the last change is delivered. The callbacks must return quickly and must not call Ensure.
	OnBundle  func(Bundle)
	OnUpdate  func(SVID)
	OnRelease func(model.Identity)
}

// Manager holds one SVID for each identity in use on this node, plus the lingering SVIDs. Its methods are
// safe for concurrent use. It delivers and renews only while Run is running.
type Manager struct {
	cfg    ManagerConfig
	source Source
	// pusher is source if that is a Pusher, else nil.
	pusher  Pusher
	out     *outbox
	metrics metrics
	// running is canceled by stop when Run returns.
	running context.Context //nolint:containedctx // requests outlast their callers
	stop    context.CancelFunc
	// signing holds a token for each running call to the source.
	signing chan struct{}
	// fetching holds a token while the bundle is fetched.
	fetching chan struct{}
	// wake makes Run check earlier than planned.
	wake chan struct{}
	// newRoots is true if the pusher reported new roots that Run has not read yet.
	newRoots atomic.Bool

	// storeMu makes checking whether an identity is in use and changing the store one atomic step. It is
	// locked before mu.
	storeMu sync.Mutex

	// mu guards the fields below and the entries' fields. It is never held during a blocking call to the
	// source, a call to the store, or a callback.
	mu      sync.Mutex
	entries map[model.Identity]*entry
	bundle  Bundle // no roots until the first fetch
	// wakeAt is when Run next checks for due entries.
	wakeAt time.Time
	outage outage
}

// NewManager returns a Manager without entries.
func NewManager(cfg ManagerConfig) (*Manager, error) {
	if (cfg.Signer == nil) == (cfg.Source == nil) || cfg.Log == nil {
		return nil, errors.New("identity manager: Log and one of Signer and Source must be set")
	}
	if cfg.Clock == nil {
		cfg.Clock = time.Now
	}
	m := &Manager{
		cfg:      cfg,
		source:   cfg.Source,
		out:      newOutbox(),
		signing:  make(chan struct{}, maxSigning),
		fetching: make(chan struct{}, 1),
		wake:     make(chan struct{}, 1),
		entries:  map[model.Identity]*entry{},
	}
	m.running, m.stop = context.WithCancel(context.Background())
	if cfg.Signer != nil {
		m.source = signerSource{Signer: cfg.Signer, node: cfg.Node}
	}
	m.pusher, _ = m.source.(Pusher)
	if err := m.metrics.register(cfg.Metrics, m); err != nil {
		return nil, err
	}
	return m, nil
}

// Run delivers and renews SVIDs until ctx is canceled or the source fails. It returns nil after cancellation.
// Call it once.
func (m *Manager) Run(ctx context.Context) error {
	defer m.stop()
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { m.out.run(ctx); return nil })
	g.Go(func() error { m.renewLoop(ctx); return nil })
	if m.pusher != nil {
		g.Go(func() error { return m.pusher.Run(ctx, m.handlePushedSVID, m.handlePushedRoots) })
	}
	return g.Wait()
}

// handlePushedSVID is called by the pusher when it has an update for the SVID of id.
func (m *Manager) handlePushedSVID(id model.Identity) {
	m.mu.Lock()
	if e, ok := m.entries[id]; ok {
		e.changePending, e.retryAt = true, time.Time{}
	}
	m.outage = outage{} // the source is responding
	m.mu.Unlock()
	m.wakeRun()
}

// handlePushedRoots is called by the pusher when it has new roots.
func (m *Manager) handlePushedRoots() {
	m.newRoots.Store(true)
	m.wakeRun()
}

// Ensure adds a user of id and returns its SVID, after OnUpdate has been called with it. Each successful
// Ensure needs one Release. Ensure reuses a stored SVID in the first half of its lifetime, and otherwise has
// a new SVID signed. If the signer is unavailable, it falls back to a stored SVID that is still valid. It
// does not wait for a Pusher if a valid SVID is stored. The error is ErrRefused if retrying cannot help.
func (m *Manager) Ensure(ctx context.Context, id model.Identity) (SVID, error) {
	if _, err := spiffeID(id); err != nil {
		return SVID{}, err
	}
	e, again := m.addUser(id)
	s, ticket, err := m.awaitSVID(ctx, e)
	if err == nil && again {
		m.storeSVID(e, s)
	}
	if err == nil {
		err = m.out.awaitDelivery(ctx, ticket)
	}
	if err != nil {
		m.Release(id)
		if _, ok := errors.AsType[model.Problem](err); !ok {
			err = fmt.Errorf("no certificate for %s: %w", id.SPIFFE(), err)
		}
		return SVID{}, err
	}
	return s, nil
}

// awaitSVID is like obtainSVID, but a request to the signer outlasts ctx's deadline, and its SVID then lingers for the next call.
// Otherwise a pod would never start while the signer needs longer than one ADD may take.
//
//nolint:contextcheck // the request must outlast ctx
func (m *Manager) awaitSVID(ctx context.Context, e *entry) (SVID, uint64, error) {
	if m.cfg.Signer == nil || m.running.Err() != nil {
		return m.obtainSVID(ctx, e)
	}
	type result struct {
		svid   SVID
		ticket uint64
		err    error
	}
	done := make(chan result, 1)
	asking, cancel := context.WithTimeout(m.running, firstSignTimeout)
	m.addUser(e.id)
	go func() {
		defer cancel()
		s, ticket, err := m.obtainSVID(asking, e)
		m.Release(e.id)
		done <- result{s, ticket, err}
	}()
	select {
	case r := <-done:
		return r.svid, r.ticket, r.err
	case <-ctx.Done():
	}
	if errors.Is(ctx.Err(), context.Canceled) {
		cancel()
		return SVID{}, 0, cmp.Or((<-done).err, ctx.Err())
	}
	return SVID{}, 0, model.Problem{
		Cause: "the signer has not issued a certificate for " + e.id.SPIFFE(), Fix: "check that the Deployment portolan-signer has a ready pod",
	}
}

// Release removes one user of id. After the last user, the SVID and its key are deleted from the store
// immediately, and from memory after the linger period. Do not call Release when the registrar stops.
func (m *Manager) Release(id model.Identity) {
	if m.removeUser(id) {
		m.deleteStored(id)
	}
}

// removeUser removes one user of id and reports whether that was the last user.
func (m *Manager) removeUser(id model.Identity) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	e, ok := m.entries[id]
	if !ok || e.isLingering() {
		return false
	}
	if e.users--; e.users > 0 {
		return false
	}
	if m.cfg.Linger <= 0 || !e.hasSVID() {
		m.dropLocked(e)
		return true
	}
	e.lingersUntil = m.cfg.Clock().Add(m.cfg.Linger)
	if e.lingersUntil.Before(m.wakeAt) || m.bundle.supersedes(e.svid) {
		m.wakeRun()
	}
	return true
}

// dropLocked deletes an entry. The caller holds mu.
func (m *Manager) dropLocked(e *entry) {
	delete(m.entries, e.id)
	if m.pusher != nil {
		m.pusher.Release(e.id)
	}
	if e.hasSVID() && m.cfg.OnRelease != nil {
		m.out.put(e.id, func() { m.cfg.OnRelease(e.id) })
	}
}

// addUser adds a user of id; again reports that its SVID had lingered and is valid.
func (m *Manager) addUser(id model.Identity) (e *entry, again bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	e, ok := m.entries[id]
	if ok && e.isLingering() {
		again = m.cfg.Clock().Before(e.svid.NotAfter) && !e.untrusted
		if again {
			m.wakeRun() // the SVID may be due for renewal
		} else {
			m.dropLocked(e)
			ok = false
		}
	}
	if !ok {
		e = &entry{id: id, issuing: make(chan struct{}, 1), pushed: m.pusher != nil, created: m.cfg.Clock()}
		m.entries[id] = e
		if e.pushed {
			m.pusher.Follow(id)
		}
	}
	e.users++
	return e, again
}

// obtainSVID returns the entry's SVID and the ticket of its delivery. Callers for the same entry are
// serialized, so that the SVID is signed once.
func (m *Manager) obtainSVID(ctx context.Context, e *entry) (SVID, uint64, error) {
	select {
	case e.issuing <- struct{}{}:
		defer func() { <-e.issuing }()
	case <-ctx.Done():
		return SVID{}, 0, ctx.Err()
	}
	m.mu.Lock()
	s, ticket := e.svid, e.ticket
	m.mu.Unlock()
	if len(s.ChainPEM) > 0 && m.cfg.Clock().Before(s.NotAfter) {
		return s, ticket, nil
	}
	bundle, err := m.ensureBundle(ctx)
	if err != nil {
		return SVID{}, 0, err
	}
	stored, ok := m.loadStored(e, bundle)
	if ok && (e.pushed || m.cfg.Clock().Before(stored.renewAt) && !bundle.supersedes(stored) || m.isUnavailable()) {
		m.metrics.reused.Inc()
		return stored, m.installSVID(e, stored), nil
	}
	asking := ctx
	if ok {
		var cancel context.CancelFunc
		asking, cancel = context.WithTimeout(ctx, storedFallbackTimeout)
		defer cancel()
	}
	s, err = m.issueSVID(asking, e)
	if err == nil || ok {
		m.recordResult(err, signTimeout)
	}
	switch {
	case err == nil:
		m.storeSVID(e, s)
		return s, m.installSVID(e, s), nil
	case ok:
		m.cfg.Log.Warn("cannot get a new certificate; using the stored certificate until it expires", "svid", stored, "error", err)
		m.metrics.reused.Inc()
		return stored, m.installSVID(e, stored), nil
	}
	return SVID{}, 0, err
}

// issueSVID gets an SVID from the source.
func (m *Manager) issueSVID(ctx context.Context, e *entry) (SVID, error) {
	select {
	case m.signing <- struct{}{}:
		defer func() { <-m.signing }()
	case <-ctx.Done():
		return SVID{}, ctx.Err()
	}
	m.mu.Lock()
	e.changePending = false // a change reported from now on may be newer than the response
	m.mu.Unlock()
	s, err := m.issueOnce(ctx, e.id)
	m.metrics.countSignature(err)
	return s, err
}

// issueOnce asks the source once. If the known bundle does not trust the chain, or names another
// issuer, it reads the source's bundle again.
func (m *Manager) issueOnce(ctx context.Context, id model.Identity) (SVID, error) {
	got, err := m.source.Issue(ctx, id)
	if err != nil {
		return SVID{}, err
	}
	s, err := newSVID(id, got.Chain, got.Key, m.Bundle(), m.cfg.Clock())
	if err == nil && !m.Bundle().supersedes(s) {
		return s, nil
	}
	if failure := m.Refresh(ctx); failure != nil && err != nil {
		return SVID{}, failure
	}
	return newSVID(id, got.Chain, got.Key, m.Bundle(), m.cfg.Clock())
}

// installSVID makes s the entry's SVID and queues its delivery.
func (m *Manager) installSVID(e *entry, s SVID) uint64 {
	now := m.cfg.Clock()
	m.mu.Lock()
	defer m.mu.Unlock()
	e.svid, e.failures = s, 0
	// A root may have been removed since s was verified.
	e.untrusted = !m.bundle.contains(s.verifiedBy)
	e.retryAt = now.Add(delayAfter(s, now))
	if s.verifiedBy.CA.Signing.ID != m.bundle.CA.Signing.ID { // the issuer has changed since s was verified
		e.retryAt = now
	}
	if m.entries[e.id] == e {
		e.ticket = m.out.put(e.id, func() {
			if m.cfg.OnUpdate != nil {
				m.cfg.OnUpdate(s)
			}
		})
	}
	if e.renewAt(now, m.bundle).Before(m.wakeAt) {
		m.wakeRun()
	}
	return e.ticket
}

// inUse reports whether the identity is in use and, unless e is nil, whether
// e is its entry.
func (m *Manager) inUse(id model.Identity, e *entry) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	cur, ok := m.entries[id]
	return ok && !cur.isLingering() && (e == nil || cur == e)
}
