package top

import (
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
)

// Only the raw TCP rows of the affected caller say that they lack the connections to an unreachable pod IP.
func TestUnreachablePodIP(t *testing.T) {
	t.Parallel()
	second := readShop(2)
	second[1].Unreachable = []status.Unreachable{{Caller: "shop/orders", Service: "shop/payments"}}
	report := newMonitor(readShop(1), second).BuildReport(Query{By: ByCaller, Sort: "failed"}, time.Time{})
	table := strings.Join(report.FormatTable(), "\n")
	if strings.Count(table, "not measured: connections to an address that does not respond") != 1 {
		t.Errorf("want one note:\n%s", table)
	}
	for _, row := range report.Rows {
		if row.Unreachable != (row.Port == "5432") {
			t.Errorf("got the row %+v", row)
		}
	}
}
