package check

import (
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/audit"
)

// A caller with a long history cannot hide that a newer caller keeps being refused.
func TestIsMostlyRefused(t *testing.T) {
	t.Parallel()
	now := time.Unix(1_000_000, 0)
	for _, tt := range []struct {
		passed, refused uint64
		want            bool
	}{{10, 11, true}, {10, 10, false}, {100_000, 100, false}, {100_000, 101, true}} {
		p := audit.Port{Callers: []audit.Seen{
			{Verdict: audit.Allowed, Passed: tt.passed, LastPassed: now},
			{Verdict: audit.Refused, Refused: tt.refused, LastRefused: now},
		}}
		if got := isMostlyRefused(p, now); got != tt.want {
			t.Errorf("%d passed and %d refused: got %t", tt.passed, tt.refused, got)
		}
	}
}
