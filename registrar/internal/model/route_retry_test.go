package model

import (
	"testing"
	"time"
)

// The total is the shorter of the rule's timeout and the longest time that its attempts can take.
func TestTotalTimeout(t *testing.T) {
	t.Parallel()
	twice, longest := &RouteRetry{Attempts: 2}, MaxRouteDuration
	for i, tt := range []struct {
		rule RouteRule
		want time.Duration
	}{
		{RouteRule{Retry: twice}, 0},
		{RouteRule{Retry: twice, Timeout: time.Minute}, time.Minute},
		{RouteRule{Timeout: time.Minute, AttemptTimeout: time.Second}, time.Second},
		{RouteRule{Retry: &RouteRetry{}, AttemptTimeout: time.Second}, time.Second},
		{RouteRule{Retry: twice, AttemptTimeout: time.Second}, 9100 * time.Millisecond},
		{RouteRule{Retry: twice, Timeout: 5 * time.Second, AttemptTimeout: time.Second}, 5 * time.Second},
		{RouteRule{Retry: &RouteRetry{Attempts: 1, Backoff: time.Second}, Timeout: time.Minute, AttemptTimeout: time.Second}, 15 * time.Second},
		{RouteRule{Retry: &RouteRetry{Attempts: 10, Backoff: longest}, AttemptTimeout: longest}, longest},
	} {
		if got := tt.rule.TotalTimeout(); got != tt.want {
			t.Errorf("case %d: got %v, want %v", i, got, tt.want)
		}
	}
}
