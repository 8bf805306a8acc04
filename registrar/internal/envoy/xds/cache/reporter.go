package cache

import "log/slog"

// maxLogs limits the number of log records queued for a slow handler.
const maxLogs = 256

// reporter collects counters and log records. Guarded by Cache.mu.
type reporter struct {
	counters [numKinds]Counters
	log      *slog.Logger
	logs     callbackQueue
}

// warn queues a warning. It is logged without the lock, because a log handler may block on a file.
func (r *reporter) warn(msg string, args ...any) {
	r.logs.add(func() { r.log.Warn(msg, args...) }) //nolint:sloglint // every caller passes a constant
}
