package handover

import (
	"context"
	"errors"
	"hash/crc32"
	"math/rand/v2"
	"time"

	"github.com/portolan-mesh/portolan/plugins/connection"
)

const (
	// closeInterval is the time between two rounds of resets.
	closeInterval = 250 * time.Millisecond
	// retryDelay is the time between a failed round and the next.
	retryDelay = 5 * time.Second
	// deadlineMargin is how long before its deadline an Envoy has lost its last connection, at most.
	deadlineMargin = 5 * time.Second
)

// Window is the time over which an old Envoy's connections are reset, one after the other.
type Window struct {
	Start, End time.Time
	Reason     Reason
}

// planClosing returns the earlier window of the drain's deadline and of the reason, which may be empty. The caller holds mu.
func (m *Manager) planClosing(d *drain, reason Reason, now time.Time) (w Window) {
	if !d.deadline.IsZero() {
		// A rollout gives each node another deadline. Most of a short grace period is left for connections to end by themselves.
		length := max(0, min(m.cfg.CloseTime, d.deadline.Sub(d.since)/4))
		w = Window{Start: d.deadline.Add(-length), End: d.deadline.Add(-min(deadlineMargin, length/5)), Reason: HasDeadline}
	}
	if reason == "" {
		d.exceeds = time.Time{}
		return w
	}
	if d.exceeds.IsZero() {
		d.exceeds = now
	}
	// The first tenth lets an Envoy without connections exit, which makes room. The rest of the delay differs between nodes.
	tenth := m.cfg.CloseTime / 10
	start := d.exceeds.Add(tenth + time.Duration(float64(7*tenth)*hashToFraction(m.cfg.Node)))
	if end := start.Add(2 * tenth); w.Reason == "" || end.Before(w.End) {
		return Window{Start: start, End: end, Reason: reason}
	}
	return w
}

// hashToFraction returns a number from 0 to 1, which differs widely between names that differ little.
func hashToFraction(name string) float64 {
	return rand.New(rand.NewPCG(uint64(crc32.ChecksumIEEE([]byte(name))), 0)).Float64() //nolint:gosec // G404: it only spreads the nodes
}

// pace spreads the resets of one Envoy evenly over its window. It lists the connections only when one is due.
type pace struct {
	// left is the number of connections after the last round, and due how many of them should have been reset since.
	left int
	due  float64
	// last is zero before the first round. No round runs before pause.
	last, pause time.Time
	hasFailed   bool
}

// advance reports whether a round is due.
func (p *pace) advance(now, end time.Time) bool {
	if now.Before(p.pause) {
		return false
	}
	last := p.last
	p.last = now
	if last.IsZero() || !now.Before(end) {
		return true
	}
	p.due += float64(p.left) * now.Sub(last).Seconds() / end.Sub(last).Seconds()
	return p.due >= 1
}

// take returns how many of the open connections a round resets.
func (p *pace) take(open int) int {
	count := min(int(p.due), open)
	p.left, p.due = open-count, p.due-float64(int(p.due))
	return count
}

// closeOld resets the connections that old Envoys may not keep, until ctx is canceled.
func (m *Manager) closeOld(ctx context.Context) {
	tick := time.NewTicker(closeInterval)
	defer tick.Stop()
	for paces := map[string]pace{}; ; {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		next, now := map[string]pace{}, time.Now()
		for _, e := range m.listOldAt(now) {
			if e.Closing.Reason == "" || now.Before(e.Closing.Start) {
				continue
			}
			p, hasBegun := paces[e.Admin]
			if !hasBegun {
				m.cfg.Log.Info("resetting an old Envoy's connections gradually", "envoy", e.Admin, "why", e.Closing.Reason, "until", e.Closing.End)
			}
			if p.advance(now, e.Closing.End) {
				m.runRound(ctx, e, &p, now)
			}
			next[e.Admin] = p
		}
		paces = next
	}
}

func (m *Manager) runRound(ctx context.Context, e OldEnvoy, p *pace, now time.Time) {
	all, err := m.ListConnections(ctx, e.Admin)
	if now.Before(e.Closing.End) {
		err = errors.Join(err, resetSome(all, p))
	} else {
		for _, c := range all {
			err = errors.Join(err, c.ResetAll())
		}
		p.pause = now.Add(retryDelay) // Envoy normally exits now
	}
	if err == nil {
		return
	}
	if !p.hasFailed {
		m.cfg.Log.Warn("cannot reset an old Envoy's connections", "envoy", e.Admin, "error", err)
	}
	p.hasFailed = true
	if len(all) == 0 {
		p.last, p.pause = time.Time{}, now.Add(retryDelay)
	}
}

// resetSome resets the connections that are due. It picks them at random, so that a pod loses its connections gradually too.
func resetSome(all []Connections, p *pace) (err error) {
	open := 0
	for _, c := range all {
		open += len(c.ListStreams())
	}
	wanted := p.take(open)
	for _, c := range all {
		var selected []connection.Open
		for _, stream := range c.ListStreams() {
			if rand.N(open) < wanted { //nolint:gosec // G404: the order is no secret
				selected, wanted = append(selected, stream), wanted-1
			}
			open--
		}
		if len(selected) > 0 {
			_, resetErr := c.Reset(selected)
			err = errors.Join(err, resetErr)
		}
	}
	return err
}
