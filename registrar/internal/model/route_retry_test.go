package model_test

import (
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// The total is the shorter of the rule's timeout and the longest time that its attempts can take.
func TestTotalTimeout(t *testing.T) {
	t.Parallel()
	twice, longest := &model.RouteRetry{Attempts: 2}, model.MaxRouteDuration
	for i, tt := range []struct {
		rule model.RouteRule
		want time.Duration
	}{
		{model.RouteRule{Retry: twice}, 0},
		{model.RouteRule{Retry: twice, Timeout: time.Minute}, time.Minute},
		{model.RouteRule{Timeout: time.Minute, AttemptTimeout: time.Second}, time.Second},
		{model.RouteRule{Retry: &model.RouteRetry{}, AttemptTimeout: time.Second}, time.Second},
		{model.RouteRule{Retry: twice, AttemptTimeout: time.Second}, 9100 * time.Millisecond},
		{model.RouteRule{Retry: twice, Timeout: 5 * time.Second, AttemptTimeout: time.Second}, 5 * time.Second},
		{model.RouteRule{Retry: &model.RouteRetry{Attempts: 1, Backoff: time.Second}, Timeout: time.Minute, AttemptTimeout: time.Second}, 15 * time.Second},
		{model.RouteRule{Retry: &model.RouteRetry{Attempts: 10, Backoff: longest}, AttemptTimeout: longest}, longest},
	} {
		if got := tt.rule.TotalTimeout(); got != tt.want {
			t.Errorf("case %d: got %v, want %v", i, got, tt.want)
		}
	}
}
