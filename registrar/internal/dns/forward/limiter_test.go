package forward_test

import (
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/dns/forward"
	"github.com/portolan-mesh/portolan/registrar/internal/fairshare"
)

// Flooding pods together use no more than the shared capacity, and every other pod keeps its reservation.
func TestLimiterFloodStarvesNobody(t *testing.T) {
	t.Parallel()
	l := forward.NewLimiter(forward.Limits{Own: 4, Most: 20, Shared: 32})
	total := 0
	for range 10 {
		s := l.Share()
		taken := 0
		for s.TryAcquire("ops") {
			if taken++; taken > 100 {
				t.Fatal("no limit")
			}
		}
		if taken < 4 || taken > 20 {
			t.Errorf("a flooding pod has %d, want 4 to 20", taken)
		}
		total += taken
	}
	if want := 10*4 + 32; total != want || l.InFlight() != want {
		t.Errorf("all together have %d, %d in flight, want %d", total, l.InFlight(), want)
	}
	quiet := l.Share()
	for i := range 4 {
		if !quiet.TryAcquire("ops") {
			t.Fatalf("a quiet pod was refused its lookup %d", i)
		}
	}
	if quiet.TryAcquire("ops") {
		t.Error("the shared part exceeds its limit")
	}
}

// With any order of acquiring and releasing, the limits hold and the counts are exact.
func TestLimiterAgainstModel(t *testing.T) {
	t.Parallel()
	limits := forward.Limits{Own: 3, Most: 7, Shared: 6}
	rnd := rand.New(rand.NewPCG(3, 4))
	l := forward.NewLimiter(limits)
	shares := make([]*forward.Share, 5)
	used := make([]int, len(shares))
	for i := range shares {
		shares[i] = l.Share()
	}
	for range 20000 {
		i := rnd.IntN(len(shares))
		if rnd.IntN(2) == 0 && used[i] > 0 {
			shares[i].Release()
			used[i]--
		} else {
			shared, all := 0, 0
			for _, u := range used {
				shared += max(0, u-limits.Own)
				all += u
			}
			want := used[i] < limits.Own || used[i] < limits.Most && shared < limits.Shared
			if got := shares[i].TryAcquire("ops"); got != want {
				t.Fatalf("pod %d of %v: %t, want %t", i, used, got, want)
			}
			if want {
				used[i]++
				all++
			}
			if l.InFlight() != all || shares[i].InUse() != used[i] {
				t.Fatalf("%d in flight and %d of pod %d, want %v", l.InFlight(), shares[i].InUse(), i, used)
			}
		}
	}
}

// After two namespaces have taken the shared capacity, a third still gets its equal part, at their expense.
func TestLimiterIsShared(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := forward.NewLimiter(forward.Limits{Own: 4, Most: 34, Shared: 60})
		ops, batch, shop := l.Share(), l.Share(), l.Share()
		acquire := func(s *forward.Share, namespace string, tries, want int) {
			t.Helper()
			for range tries {
				s.TryAcquire(namespace)
			}
			if s.InUse() != want {
				t.Errorf("%s has %d lookups, want %d", namespace, s.InUse(), want)
			}
		}
		acquire(ops, "ops", 100, 34)
		acquire(batch, "batch", 100, 34)
		acquire(shop, "shop", 24, 24)
		if !ops.WasRefused() || shop.WasRefused() {
			t.Errorf("ops was refused: %t, shop: %t", ops.WasRefused(), shop.WasRefused())
		}
		acquire(shop, "shop", 1, 24)
		ops.Release()
		acquire(ops, "ops", 1, 33)
		if time.Sleep(fairshare.ReportPeriod); ops.WasRefused() {
			t.Error("an old refusal is still reported")
		}
	})
}
