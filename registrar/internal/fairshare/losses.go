package fairshare

import (
	"maps"
	"sync"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// ReportPeriod is how long an excess is reported after its last loss. It is longer than a usual scrape interval.
const ReportPeriod = time.Minute

// Losses remembers which namespaces have recently lost something. The zero value is empty. It is safe for concurrent
// use.
type Losses struct {
	mu sync.Mutex
	// latest is keyed by namespace.
	latest map[string]loss
}

type loss struct {
	excess model.Excess
	at     time.Time
}

// Record replaces the excess of its namespace.
func (l *Losses) Record(e model.Excess) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.latest == nil {
		l.latest = map[string]loss{}
	}
	l.expireLocked()
	l.latest[e.Namespace] = loss{excess: e, at: time.Now()}
}

// ListExcesses returns the excesses of the last ReportPeriod, in any order.
func (l *Losses) ListExcesses() (out []model.Excess) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.expireLocked()
	for _, lost := range l.latest {
		out = append(out, lost.excess)
	}
	return out
}

func (l *Losses) expireLocked() {
	maps.DeleteFunc(l.latest, func(_ string, lost loss) bool { return time.Since(lost.at) >= ReportPeriod })
}
