package dns

import (
	"context"
	"log/slog"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/dns/table"
	"github.com/portolan-mesh/portolan/registrar/internal/sleep"
)

const (
	// saveInterval is the minimum time between writes of the table, so a burst of changes of any size causes
	// two writes.
	saveInterval = time.Second
	// saveRetryDelay is the delay after a failed write.
	saveRetryDelay = 5 * time.Second
)

// saver writes the table to disk from its own goroutine, so that no acknowledgment waits for the disk. After
// a crash the registrar resends what was not saved.
type saver struct {
	file    table.File
	table   *table.Table
	metrics *metrics
	log     *slog.Logger
	// wake has a buffer of one; a value means that there is something to save.
	wake chan struct{}
	// failed is true if the last write failed. Only run uses it.
	failed bool
}

func newSaver(file table.File, t *table.Table, m *metrics, log *slog.Logger) *saver {
	return &saver{file: file, table: t, metrics: m, log: log, wake: make(chan struct{}, 1)}
}

// markDirty makes run write the table soon. It never blocks.
func (s *saver) markDirty() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// run writes until ctx is canceled, and then once more if there are unsaved changes.
func (s *saver) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			select {
			case <-s.wake:
				s.save()
			default:
			}
			return
		case <-s.wake:
		}
		delay := saveInterval
		if !s.save() {
			s.markDirty()
			delay = saveRetryDelay
		}
		sleep.For(ctx, delay)
	}
}

func (s *saver) save() bool {
	if err := s.file.Save(s.table.Message()); err != nil {
		s.metrics.saveErrors.Inc()
		s.failed = true
		s.log.Error("table not saved", "hint", "after a restart, mesh DNS would serve an older table until the registrar connects", "error", err)
		return false
	}
	s.metrics.saves.Inc()
	if s.failed {
		s.log.Info("table is saved again", "file", s.file.Path)
	}
	s.failed = false
	return true
}
