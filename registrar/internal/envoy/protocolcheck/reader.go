// Package protocolcheck finds applications that do not speak the protocol of their port. It reads
// the counters of this node's Envoy and sends no request to an application.
package protocolcheck

import (
	"context"
	"fmt"
	"strings"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/admin"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// counterFilter selects the counters that counts.add uses.
const counterFilter = `^cluster\.app\|[^.]*\.upstream_(cx_(http[12]_total|protocol_error|destroy_remote_with_active_rq)|rq_(tx_reset|pending_failure_eject|[234]xx))$`

// Reader reads from the admin interface of this node's Envoy. It is safe for concurrent use.
type Reader struct{ findEnvoy func() admin.Socket }

// NewReader returns a Reader of the Envoy whose admin interface findEnvoy returns.
func NewReader(findEnvoy func() admin.Socket) *Reader {
	return &Reader{findEnvoy: findEnvoy}
}

// Mismatches returns, by attachment, the ports whose application has never responded in the port's protocol. Each
// call takes a few milliseconds on Envoy's main thread.
func (r *Reader) Mismatches(ctx context.Context, pods []model.Pod) (map[model.AttachmentKey][]model.Mismatch, error) {
	counters, err := r.findEnvoy().UsedCounters(ctx, counterFilter)
	if err != nil {
		return nil, fmt.Errorf("statistics of Envoy: %w", err)
	}
	counted := groupByCluster(counters)
	out := map[model.AttachmentKey][]model.Mismatch{}
	for _, pod := range pods {
		for _, p := range pod.Ports {
			c := counted[resource.AppStatistics(pod.Key.String(), p.Number)]
			if speaks, wrong := c.detectMismatch(p.Protocol); wrong {
				out[pod.Key] = append(out[pod.Key], model.Mismatch{Port: p, Speaks: speaks})
			}
		}
	}
	return out, nil
}

// counts are Envoy's counters of the connections to one port of an application.
type counts struct {
	// http1 and http2 are connections by protocol.
	http1, http2 uint64
	// errors counts connections that failed because the application sent another protocol. closed counts
	// connections that the application closed during a request. If it does both together, either may be counted.
	errors, closed uint64
	// failed counts HTTP/2 requests that failed with their connection or were canceled.
	failed uint64
	// responses counts the application's responses in either protocol.
	responses uint64
}

// add adds the value of an Envoy counter; ok is false for a counter that is not used.
func (c *counts) add(name string, n uint64) (ok bool) {
	switch name {
	case "upstream_cx_http1_total":
		c.http1 += n
	case "upstream_cx_http2_total":
		c.http2 += n
	case "upstream_cx_protocol_error":
		c.errors += n
	case "upstream_cx_destroy_remote_with_active_rq":
		c.closed += n
	case "upstream_rq_tx_reset", "upstream_rq_pending_failure_eject":
		c.failed += n
	case "upstream_rq_2xx", "upstream_rq_3xx", "upstream_rq_4xx": // 5xx can be Envoy's own
		c.responses += n
	default:
		return false
	}
	return true
}

// A restarting application also closes connections during requests, so up to this many closed connections do not
// indicate a mismatch. The threshold is higher once the application has sent a response.
const (
	closeThreshold              = 2
	closeThresholdAfterResponse = 10
)

// detectMismatch reports whether the application has never responded in the port's protocol. speaks is the protocol
// in which it did respond, or Unknown. Envoy does not count errors by protocol, and an http port receives both
// protocols, so errors that a failed HTTP/2 request explains do not count against HTTP/1.1.
func (c counts) detectMismatch(declared port.Protocol) (speaks port.Protocol, wrong bool) {
	lost := c.errors + c.closed
	threshold := uint64(closeThreshold)
	if c.responses > 0 {
		threshold = closeThresholdAfterResponse
	}
	certain := c.errors > 0 || lost > threshold
	switch declared {
	case port.HTTP:
		switch {
		case c.http1 == 0 || lost < c.http1+c.failed || !certain:
		case c.responses == 0:
			return port.Unknown, true
		case c.http2 > 0:
			return port.H2, true
		}
	case port.H2:
		return port.Unknown, c.http2 > 0 && lost >= c.http1+c.http2 && certain && c.responses == 0
	case port.TCP, port.Unknown:
	}
	return port.Unknown, false
}

// groupByCluster groups counters named PREFIX.COUNTER by prefix, and drops those that are not used.
func groupByCluster(counters map[string]int) map[string]counts {
	out := map[string]counts{}
	for name, n := range counters {
		prefix, counter, ok := strings.CutLast(name, ".")
		if !ok {
			continue
		}
		c := out[prefix]
		if c.add(counter, uint64(n)) {
			out[prefix] = c
		}
	}
	return out
}
