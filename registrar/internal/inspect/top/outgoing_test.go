package top

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
)

// A namespace without services shows its own part of the calls to other namespaces, and none of their idle ports. JSON has
// these calls apart from the rows.
func TestOutgoing(t *testing.T) {
	t.Parallel()
	read := func(n uint64) []reading.Reading {
		nodes := readRoutes(n)
		nodes[0].Calls[0].Caller, nodes[0].Routes.Calls[0].Caller = "clients/load", "clients/load"
		return nodes
	}
	m := newMonitor(read(1), read(2))
	r := buildReport(t, m, Query{Namespace: "clients"})
	compareLines(t, `
Calls from clients to other namespaces:
NAMESPACE  SERVICE   PORT  PROTOCOL  READY  CALLS/s  FAILED%  REFUSED/s  P50(ms)  P95(ms)  P99(ms)  OPEN
shop       payments  8080  http        2/2     10.0     10.0          0      5.0      9.5      9.9     -
  failed: the application returned an error (503)`,
		append(r.FormatTable(), r.FormatWarnings()...))
	if text, err := json.Marshal(r); err != nil || !strings.Contains(string(text), `"rows":[],"outgoing":[{"namespace":"shop",`) {
		t.Errorf("got %s, %v", text, err)
	}
	for q, want := range map[Query]int{
		{Namespace: "clients", By: ByService}: 1, {Namespace: "clients", By: ByCaller}: 1, {Namespace: "clients", Routes: true}: 1,
		{}: 0, {Namespace: "shop", Service: "payments"}: 0, {Namespace: "depot"}: 0,
	} {
		if got := buildReport(t, m, q).Outgoing; len(got) != want {
			t.Errorf("%+v: got %+v, want %d rows", q, got, want)
		}
	}
}
