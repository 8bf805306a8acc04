package identity

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	// bundleInterval is the interval between reads of the signer's bundle. It also limits every sleep,
	// because a machine that was suspended, or whose clock was set, must not sleep past the time of a
	// renewal.
	bundleInterval = time.Minute
	// renewDelay is the minimum time between two renewals of one SVID. For a short-lived SVID it is
	// 1/renewDelayShare of the remaining lifetime, but at least minRenewDelay.
	renewDelay      = 30 * time.Second
	renewDelayShare = 8
	minRenewDelay   = time.Second
	// The delay after a failed renewal doubles from minRetryDelay to maxRetryDelay.
	minRetryDelay = time.Second
	maxRetryDelay = time.Minute
	// After this many consecutive failures the signer counts as unavailable. It is then asked for one
	// identity at a time, with backoff, until it responds.
	maxFailuresInRow = 8
	// firstSVIDTimeout is how long a starting pod's first SVID may take before it counts as late.
	firstSVIDTimeout = 3 * time.Second
)

// renewLoop renews due SVIDs until ctx is canceled.
func (m *Manager) renewLoop(ctx context.Context) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	var bundleAt time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		case <-m.wake:
		}
		now := m.cfg.Clock()
		if m.newRoots.Swap(false) || deadlineReached(bundleAt, now, bundleInterval) {
			bundleAt = now.Add(bundleInterval)
			if err := m.Refresh(ctx); err != nil && ctx.Err() == nil {
				m.cfg.Log.Warn("cannot read the signer's roots; the known ones stay in use", "error", err)
				bundleAt = now.Add(minRetryDelay * 5)
			}
		}
		m.dropLingering()
		if !m.isUnavailable() {
			m.renewDue(ctx)
		}
		timer.Reset(m.nextWakeDelay(bundleAt))
	}
}

// renewAt returns when to renew an issued entry: at half of its lifetime, or immediately if the SVID is not
// trusted, from a former issuer, or not valid yet (the clock was ahead when it was signed). A Pusher is asked when
// it reports a change, or else when the SVID expires. The caller holds Manager.mu.
func (e *entry) renewAt(now time.Time, bundle Bundle) time.Time {
	t := e.svid.renewAt
	if e.pushed {
		t = e.svid.NotAfter
	}
	if e.changePending || e.untrusted || bundle.supersedes(e.svid) || now.Before(e.svid.notBefore) {
		t = now
	}
	if t.Before(e.retryAt) && !deadlineReached(e.retryAt, now, maxRetryDelay) {
		t = e.retryAt
	}
	return t
}

// deadlineReached reports whether t has passed. If t is more than longest (the maximum possible delay) in the
// future, the clock was stepped back after t was computed, so t also counts as reached.
func deadlineReached(t, now time.Time, longest time.Duration) bool {
	return !now.Before(t) || t.Sub(now) > longest
}

// nextWakeDelay returns the time until the next task is due, or until the outage backoff expires if that is
// later.
func (m *Manager) nextWakeDelay(bundleAt time.Time) time.Duration {
	now := m.cfg.Clock()
	m.mu.Lock()
	defer m.mu.Unlock()
	next := bundleAt
	for _, e := range m.entries {
		var t time.Time
		switch {
		case e.isLingering():
			t = e.lingersUntil
		case e.hasSVID():
			t = e.renewAt(now, m.bundle)
		default:
			continue
		}
		if t.Before(next) {
			next = t
		}
	}
	if next.Before(m.outage.until) {
		next = m.outage.until
	}
	d := min(max(next.Sub(now), 0), bundleInterval)
	m.wakeAt = now.Add(d)
	return d
}

// dropLingering deletes entries that have lingered long enough. It also deletes those from a former issuer, which
// are never renewed and would hold up a rotation.
func (m *Manager) dropLingering() {
	now := m.cfg.Clock()
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, e := range m.entries {
		if e.isLingering() && (deadlineReached(e.lingersUntil, now, m.cfg.Linger) || m.bundle.supersedes(e.svid)) {
			m.dropLocked(e)
		}
	}
}

// outage is the backoff state of an unresponsive source. Until the backoff expires, nothing is renewed, and
// Ensure does not wait for the source if there is a stored SVID.
type outage struct {
	inRow int
	until time.Time // when the backoff expires
}

// isUnavailable reports whether the source counts as unavailable.
func (m *Manager) isUnavailable() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return !deadlineReached(m.outage.until, m.cfg.Clock(), maxRetryDelay)
}

// recordResult records the result of a request to the source. After a failure the source counts as
// unavailable for the duration pause, or longer after many consecutive failures. Further failures during that
// time are ignored.
func (m *Manager) recordResult(err error, pause time.Duration) {
	now := m.cfg.Clock()
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case err == nil || errors.Is(err, ErrRefused):
		m.outage = outage{}
	case deadlineReached(m.outage.until, now, maxRetryDelay):
		if m.outage.inRow++; m.outage.inRow >= maxFailuresInRow {
			pause = max(pause, retryDelay(m.outage.inRow-maxFailuresInRow+1))
		}
		m.outage.until = now.Add(pause)
	}
}

// retryDelay returns the delay after a number of consecutive failures.
func retryDelay(failures int) time.Duration {
	return min(minRetryDelay<<min(failures-1, 10), maxRetryDelay)
}

// renewDue renews due SVIDs, the most urgent first, until the signer seems to
// be unavailable.
func (m *Manager) renewDue(ctx context.Context) {
	var failed int
	var last error
	for _, e := range m.dueEntries() {
		err := m.renewEntry(ctx, e)
		if isStopping(ctx) {
			return
		}
		if err != nil {
			failed, last = failed+1, err
		}
		if m.recordResult(err, 0); m.isUnavailable() {
			break
		}
	}
	if failed > 0 {
		m.cfg.Log.Warn("certificates cannot be renewed; the old ones stay in use until they expire", "failed", failed, "soonest_expiry", m.soonestExpiry(), "error", last)
	}
}

// delayAfter returns the minimum time from receiving s to requesting the next SVID. It keeps a signer with a
// skewed clock from being called in a tight loop, but is short enough to renew short-lived SVIDs in time.
func delayAfter(s SVID, now time.Time) time.Duration {
	return min(renewDelay, max(minRenewDelay, s.NotAfter.Sub(now)/renewDelayShare))
}

// isStopping reports whether Run is about to return.
func isStopping(ctx context.Context) bool { return ctx.Err() != nil }

// dueEntries returns the entries to renew now, soonest expiry first.
func (m *Manager) dueEntries() []*entry {
	now := m.cfg.Clock()
	type item struct {
		e        *entry
		notAfter time.Time
	}
	var list []item
	m.mu.Lock()
	for _, e := range m.entries {
		if e.hasSVID() && !e.isLingering() && !now.Before(e.renewAt(now, m.bundle)) {
			list = append(list, item{e, e.svid.NotAfter})
		}
	}
	m.mu.Unlock()
	slices.SortFunc(list, func(a, b item) int { return a.notAfter.Compare(b.notAfter) })
	out := make([]*entry, len(list))
	for i, it := range list {
		out[i] = it.e
	}
	return out
}

// Renew replaces the SVID of an identity in use immediately, unless it is already being renewed. After an
// error the old SVID stays.
func (m *Manager) Renew(ctx context.Context, id model.Identity) error {
	m.mu.Lock()
	e := m.entries[id]
	m.mu.Unlock()
	if e == nil {
		return nil
	}
	return m.renewEntry(ctx, e)
}

// renewEntry replaces the SVID of an entry; if it fails, the old SVID stays.
func (m *Manager) renewEntry(ctx context.Context, e *entry) error {
	select {
	case e.issuing <- struct{}{}:
		defer func() { <-e.issuing }()
	default:
		return nil // another goroutine is renewing it
	}
	if !m.inUse(e.id, e) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, signTimeout)
	defer cancel()
	s, err := m.issueSVID(ctx, e)
	if err != nil {
		now := m.cfg.Clock()
		m.mu.Lock()
		e.failures++
		if !e.changePending {
			e.retryAt = now.Add(retryDelay(e.failures))
		}
		e.changePending = e.pushed // not read yet
		m.mu.Unlock()
		return fmt.Errorf("renew %s: %w", e.id.SPIFFE(), err)
	}
	if m.keepIfUnchanged(e, s) {
		return nil // the source had nothing new
	}
	m.storeSVID(e, s)
	m.installSVID(e, s)
	return nil
}

// keepIfUnchanged reports whether the entry already holds s. If so, it resets the entry's retry state.
func (m *Manager) keepIfUnchanged(e *entry, s SVID) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !bytes.Equal(e.svid.ChainPEM, s.ChainPEM) {
		return false
	}
	e.untrusted, e.failures, e.retryAt = !m.bundle.contains(s.verifiedBy), 0, m.cfg.Clock().Add(minRenewDelay)
	return true
}

// Expiry returns the NotAfter of an identity's SVID, zero if it has none.
func (m *Manager) Expiry(id model.Identity) time.Time {
	m.mu.Lock()
	defer m.mu.Unlock()
	if e := m.entries[id]; e != nil {
		return e.svid.NotAfter
	}
	return time.Time{}
}

// Late returns the sorted SPIFFE IDs in use on this node whose first certificate is overdue, or whose
// renewal is overdue because less than a quarter of the lifetime is left.
func (m *Manager) Late() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := m.cfg.Clock()
	var out []string
	for id, e := range m.entries {
		due := e.svid.NotAfter.Add(-e.svid.NotAfter.Sub(e.svid.notBefore) / 4)
		if !e.hasSVID() {
			due = e.created.Add(firstSVIDTimeout)
		}
		if !e.isLingering() && !now.Before(due) {
			out = append(out, id.SPIFFE())
		}
	}
	slices.Sort(out)
	return out
}

// soonestExpiry returns the earliest NotAfter of all SVIDs in use, zero if there is none.
func (m *Manager) soonestExpiry() time.Time {
	m.mu.Lock()
	defer m.mu.Unlock()
	var out time.Time
	for _, e := range m.entries {
		if t := e.svid.NotAfter; !e.isLingering() && !t.IsZero() && (out.IsZero() || t.Before(out)) {
			out = t
		}
	}
	return out
}

// wakeRun makes Run check what is due.
func (m *Manager) wakeRun() {
	select {
	case m.wake <- struct{}{}:
	default:
	}
}
