package sleep_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/sleep"
)

// For waits for the duration or the context, whichever is shorter, and reports whether the context is still live.
func TestFor(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		duration, timeout time.Duration
		want              bool
	}{
		{time.Second, time.Minute, true},
		{time.Minute, time.Second, false},
		{0, time.Minute, true},
		{0, 0, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), tt.timeout)
			defer cancel()
			begin := time.Now()
			if got := sleep.For(ctx, tt.duration); got != tt.want || time.Since(begin) != min(tt.duration, tt.timeout) {
				t.Errorf("%+v: got %v after %v", tt, got, time.Since(begin))
			}
		})
	}
}
