package model

import (
	"cmp"
	"net/http"
	"time"
)

const (
	// ConnectTimeout limits one connection attempt, including the TLS handshake. A thousand clients that
	// connect concurrently, for example after an Envoy restart, keep two CPUs busy for more than a second. If
	// their attempts timed out by then, the work would be wasted and repeated on each retry.
	ConnectTimeout = 3 * time.Second
	// DefaultBackoff is the base of the delays between attempts.
	DefaultBackoff = 5 * time.Millisecond
	// MaxBackoffFactor is the ratio of Envoy's longest delay to the base.
	MaxBackoffFactor = 10
	// MaxRouteDuration is more than the CRDs can express.
	MaxRouteDuration = 400_000 * time.Hour
)

// IdempotentMethods returns the methods whose requests may be repeated after the application may have processed them (RFC 9110,
// section 9.2.2).
func IdempotentMethods() []string {
	return []string{http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodPut, http.MethodDelete, http.MethodTrace}
}

// HasRetries reports whether the rule lets a request be delivered more than once.
func (r *RouteRule) HasRetries() bool { return r.Retry != nil && r.Retry.Attempts > 0 }

// TotalTimeout returns the limit for a request with all of its attempts, or 0. Envoy cannot limit the whole response of a single
// attempt, so AttemptTimeout also implies a total. An attempt's timeout starts when it has a connection, so each retry adds the
// time for which the attempt before it may have been connecting.
func (r *RouteRule) TotalTimeout() time.Duration {
	if r.AttemptTimeout == 0 {
		return r.Timeout
	}
	total := r.AttemptTimeout.Milliseconds() // nanoseconds could overflow
	if r.Retry != nil {
		backoff := MaxBackoffFactor * cmp.Or(r.Retry.Backoff, DefaultBackoff).Milliseconds()
		total += int64(r.Retry.Attempts) * (backoff + (ConnectTimeout + r.AttemptTimeout).Milliseconds())
	}
	return time.Duration(min(total, cmp.Or(r.Timeout, MaxRouteDuration).Milliseconds())) * time.Millisecond
}
