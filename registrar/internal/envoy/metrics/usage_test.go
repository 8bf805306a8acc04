package metrics

import (
	"fmt"
	"strings"
	"testing"
)

// A table is full at its own limit, whatever other owners have, and its excess names the namespace that filled it.
func TestFullTables(t *testing.T) {
	t.Parallel()
	const fromOps, fromShop = `{call="destination|spiffe://td/ns/ops/sa/a|tcp://shop/db:%d"`, `{call="source|shop/a|tcp://x/y:%d"`
	for _, tt := range []struct {
		series string
		limit  int
		want   string
	}{
		{"requests" + fromShop, 20_000, "shop: it has the 20000 series for the calls of namespace shop, so new ones are omitted; spread"},
		{"request_duration_count" + fromShop, 4000, "shop: it has the 4000 histograms for the calls of namespace shop"},
		{"open_connections" + fromShop, 4000, "shop: it has the 4000 series for the open connections of"},
		{"refused_requests" + fromShop, 1000, "shop: it has the 1000 series for the refused calls of"},
		{"route_requests" + fromShop, 4000, "shop: it has the 4000 series for the routes"},
		{"access_dry_run_requests" + fromOps, 4000, "ops: its calls have most of the 4000 series for the dry runs of namespace shop"},
		{"access_refused" + fromOps, 2000, "ops: its calls have most of the 2000 series for the calls denied"},
		{"access_refused" + fromOps + `,by_service="true"`, 256, "ops: its calls have most of the 256 series for the ports denied by the access rule of shop/db,"},
		{"refused_connections" + fromOps, 256, "ops: its calls have most of the 256 series for the calls that reached no application of shop/db,"},
		{`requests{call="destination|spiffe://b/|tcp://ops/x:%d|http://shop/db:80"`, 20_000, "shop: it has the 20000 series"},
	} {
		used := usage{}
		add := func(series string, i int) { used.add("envoy_portolan_"+fmt.Sprintf(series, i)+"} 1", "td") }
		add(strings.ReplaceAll(tt.series, "shop/", "other/"), 0)
		for i := range tt.limit - 1 {
			add(tt.series, i)
		}
		if full := used.listFull(); len(full) > 0 {
			t.Errorf("%s: below the limit, got %v", tt.series, full)
		}
		add(tt.series, tt.limit)
		full := used.listFull()
		if len(full) != 1 {
			t.Fatalf("%s: got %v", tt.series, full)
		}
		if e := full[0].ToExcess(); !strings.HasPrefix(e.Namespace+": "+e.Message, tt.want) {
			t.Errorf("got %+v, want %q", e, tt.want)
		}
	}
}
