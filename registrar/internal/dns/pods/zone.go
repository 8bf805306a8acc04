package pods

import (
	"errors"
	"io/fs"
	"log/slog"
	"sync"
	"time"
)

const (
	// zoneInterval is how often a zone that is in use is repaired.
	zoneInterval = time.Minute
	// zoneRetryDelay is the delay after a failure.
	zoneRetryDelay = 2 * time.Second
)

// zone is the conntrack zone of one pod's forwarded queries. Safe for concurrent use.
//
// A query programs it, so it exists before the first query is forwarded, and only in a pod whose capture delivers queries.
// Removing the capture deletes the zone too.
type zone struct {
	// ensure is Config.EnsureZone.
	ensure func(netns string) error
	netns  string
	log    *slog.Logger

	mu     sync.Mutex
	due    time.Time
	failed bool
}

// isReady programs the zone if that is due, and reports whether queries can be forwarded from the pod.
func (z *zone) isReady() bool {
	if z.ensure == nil {
		return true
	}
	z.mu.Lock()
	defer z.mu.Unlock()
	if time.Now().Before(z.due) {
		return !z.failed
	}
	err := z.ensure(z.netns)
	if err != nil && !z.failed && !errors.Is(err, fs.ErrNotExist) {
		z.log.Warn("forwarding a pod's queries from the node", "netns", z.netns, "error", err,
			"hint", "NetworkPolicies do not apply to these queries: use a kernel with CONFIG_NF_CONNTRACK_ZONES")
	}
	z.due, z.failed = time.Now().Add(zoneInterval), err != nil
	if z.failed {
		z.due = time.Now().Add(zoneRetryDelay)
	}
	return !z.failed
}
