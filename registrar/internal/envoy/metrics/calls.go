package metrics

import (
	"context"
	"io"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
)

// WriteCalls writes only the metrics of calls.
func (h *Handler) WriteCalls(ctx context.Context, w io.Writer) error {
	return h.copyEnvoy(ctx, w, "^"+stats.Prefix, nil)
}

// WriteCallCounts writes only the metrics that count calls, and the bytes that raw TCP servers have sent.
func (h *Handler) WriteCallCounts(ctx context.Context, w io.Writer) error {
	return h.copyEnvoy(ctx, w, "^"+stats.Prefix+`\.(requests|connections|connection_sent_bytes|open_connections|failed_|forwarded_|refused_|rate_limited_|stopped_|access_refused)`, nil)
}

// WriteRouteCounts writes only the counter of requests by route.
func (h *Handler) WriteRouteCounts(ctx context.Context, w io.Writer) error {
	return h.copyEnvoy(ctx, w, "^"+stats.Prefix+`\.`+stats.RouteRequests+`\.`, nil)
}
