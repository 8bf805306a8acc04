package collect

import (
	"strconv"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/metrics"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/audit"
)

// newScan returns the facts after the caller a was refused total times, of which Envoy has listed ports from first on.
func newScan(t *testing.T, first, listed int, total uint64) Facts {
	t.Helper()
	f := newFacts("", newPod(t, "one", "*=none", ""))
	for i := range listed {
		f.Calls[callFrom("a", strconv.Itoa(first+i))] = metrics.InboundCount{Refused: 1, ByService: 1}
	}
	f.Calls[callFrom("a", "")] = metrics.InboundCount{ByService: total}
	return f
}

// The metric counts each refusal once, whether or not Envoy had room for its port.
func TestMeterCountsUnlisted(t *testing.T) {
	t.Parallel()
	m, limit := NewMeter(), stats.DeniedPortSeries.Limit().Counters
	const series = "access_refused_total protocol=http source_service=a via=mesh "
	wantSeries(t, m, newScan(t, 1, 10, 11), series+"10") // a call was counted during the read
	wantSeries(t, m, newScan(t, 1, 11, 11), series+"11")
	wantSeries(t, m, newScan(t, 1, limit, 1000), series+"1000")
	ahead := newScan(t, 1, limit, 1000)
	ahead.Calls[callFrom("a", "1")] = metrics.InboundCount{Refused: 2, ByService: 2}
	wantSeries(t, m, ahead, series+"1001")
	caughtUp := newScan(t, 1, limit, 1001)
	caughtUp.Calls[callFrom("a", "1")] = ahead.Calls[callFrom("a", "1")]
	wantSeries(t, m, caughtUp, series+"1001")
	wantSeries(t, m, newScan(t, 1000, limit, 2001), series+"2001") // Envoy has evicted the ports of the first scan
}

// The report lists the refusals without a port, summed over the nodes, but only if the service's table is full.
func TestReportListsUnlisted(t *testing.T) {
	t.Parallel()
	limit := stats.DeniedPortSeries.Limit().Counters
	full, notFull := newScan(t, 1, limit, uint64(limit)+7).BuildReport("shop"), newScan(t, 1, 1, 2).BuildReport("shop")
	var text strings.Builder
	if err := audit.Merge(full, full, notFull).Print(&text); err != nil || !strings.HasSuffix(text.String(), "\n  port not recorded: ns/shop/sa/a, 14 refused\n") {
		t.Errorf("got %v and\n%s", err, &text)
	}
}
