package pods

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// timedAlive records the time of each successful Refresh. Refresh fails before rulesAt.
type timedAlive struct {
	rulesAt   time.Time
	refreshes []time.Time
}

func (a *timedAlive) Refresh() error {
	if time.Now().Before(a.rulesAt) {
		return errors.New("no rules")
	}
	a.refreshes = append(a.refreshes, time.Now())
	return nil
}

func (*timedAlive) Withdraw() error { return nil }
func (*timedAlive) Close() error    { return nil }

// The capture starts soon after the pod's rules exist, and is then refreshed three times
// within the 5 s after which it expires, at times that it shares with other pods. The clock is fake.
func TestRefreshSchedule(t *testing.T) {
	t.Parallel()
	const netns, maxInterval = "/proc/thread-self/ns/net", 5 * time.Second / 3
	for _, tc := range []struct {
		name                 string
		rulesAfter, maxDelay time.Duration
	}{
		{name: "rules exist"},
		{name: "rules follow during ADD", rulesAfter: 205 * time.Millisecond, maxDelay: 50 * time.Millisecond},
		{name: "rules are repaired later", rulesAfter: 20100 * time.Millisecond, maxDelay: time.Second},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				alive := &timedAlive{rulesAt: time.Now().Add(tc.rulesAfter)}
				p := &pod{set: New(Config{
					Metrics:   NewMetrics(prometheus.NewRegistry()),
					OpenAlive: func(string) (Alive, error) { return alive, nil },
					OnChange:  func(model.AttachmentKey) {},
				})}
				id, err := netnsIDAt(netns)
				if err != nil {
					t.Fatal(err)
				}
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				if err := p.keepAlive(ctx, watch{service: newTestService(echo{}), netns: netns, id: id}); err != nil {
					t.Fatal(err)
				}
				for _, at := range alive.refreshes[1:] {
					if !at.Equal(at.Truncate(aliveSlot)) {
						t.Errorf("refresh at %v, want a multiple of %v", at, aliveSlot)
					}
				}
				previous, limit := alive.rulesAt, tc.maxDelay
				for i, at := range append(alive.refreshes, time.Now()) {
					if gap := at.Sub(previous); gap > limit {
						t.Errorf("refresh %d came after %v, want at most %v", i, gap, limit)
					}
					previous, limit = at, maxInterval
				}
			})
		})
	}
}
