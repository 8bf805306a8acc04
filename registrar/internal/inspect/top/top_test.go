package top

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

type failures = map[outcome.Failure]uint64

// readShop returns the nth readings of two nodes, which are ten seconds apart.
func readShop(n uint64) []reading.Reading {
	flow := func(caller, service, port, protocol string) traffic.Flow {
		return traffic.Flow{Caller: caller, Service: service, Port: port, Protocol: protocol}
	}
	latencies := func(count uint64) []traffic.Bucket {
		return []traffic.Bucket{{Seconds: 0.01, Count: count}, {Seconds: 0.01, Count: count}}
	}
	stock := flow("shop/orders", "depot/stock", "80", "http")
	stock.Plaintext = true
	at := time.Unix(int64(10*n), 0)
	return []reading.Reading{{
		Node: "node1", Time: at,
		Services: []reading.Service{
			{Key: "shop/payments", Names: []string{"payments.aether.internal"}, Default: 8080, Ports: []reading.Port{
				{Number: 5432, Protocol: "tcp", Pods: 2, Ready: 2}, {Number: 8080, Protocol: "http", Pods: 2, Ready: 2}, {Number: 9090, Protocol: "h2", Pods: 2},
			}},
			{Key: "shop/orders", Ports: []reading.Port{{Number: 8080, Protocol: "http", Pods: 1, Ready: 1}}},
		},
		Calls: []traffic.Call{
			{Flow: flow("shop/web", "shop/payments", "8080", "http"), Results: map[string]uint64{"200": 90 * n, "503": 10 * n}, Failures: failures{outcome.ServerError: 10 * n}, Durations: latencies(100 * n)},
			{Flow: flow("shop/web", "shop/payments", "9090", "h2"), Results: map[string]uint64{"gRPC 14": 5 * n}, Failures: failures{outcome.NoReadyPod: 5 * n}},
		},
		Refusals: []traffic.Refusal{
			{Caller: "shop/web", Dialed: "payments:9090", Reason: outcome.ReasonNoReadyPod, Count: 5 * n, Service: "shop/payments", Port: "9090", Failed: true},
			{Caller: "shop/web", Dialed: "paymnts.aether.internal:80", Reason: outcome.ReasonUnknownName, Count: 3 * n},
			{Caller: "shop/web", Dialed: "old.aether.internal", Reason: outcome.ReasonUnknownName, Count: 7},
		},
	}, {
		Node: "node2", Time: at,
		Calls: []traffic.Call{
			{Flow: flow("shop/orders", "shop/payments", "8080", "http"), Results: map[string]uint64{"200": 80 * n, "403": 20 * n}, Failures: failures{}, Durations: latencies(100 * n)},
			{Flow: flow("shop/orders", "shop/payments", "5432", "tcp"), Failures: failures{}, Open: 4},
			{Flow: stock, Results: map[string]uint64{"200": 10 * n}, Failures: failures{}, Durations: latencies(10 * n)},
		},
		// A refusal may have only the dialed name.
		Refusals: []traffic.Refusal{{Caller: "shop/orders", Dialed: "Payments.aether.internal", Reason: outcome.ReasonNotAllowed, Count: 20 * n}},
	}}
}

func newMonitor(rounds ...[]reading.Reading) *Monitor {
	var m Monitor
	for _, readings := range rounds {
		m.Add(readings)
	}
	return &m
}

func buildReport(t *testing.T, m *Monitor, q Query) Report {
	t.Helper()
	if q.Sort == "" {
		q.Sort = "failed"
	}
	if err := q.Complete(); err != nil {
		t.Fatal(err)
	}
	q, err := m.Resolve(q)
	if err != nil {
		t.Fatal(err)
	}
	return m.BuildReport(q, time.Unix(0, 0).UTC())
}

func compareLines(t *testing.T, want string, got []string) {
	t.Helper()
	if diff := cmp.Diff(strings.Split(strings.TrimSpace(want), "\n"), got); diff != "" {
		t.Errorf("-want +got:\n%s\n%s", diff, strings.Join(got, "\n"))
	}
}

// Each grouping sums the nodes' calls and lists failures first. A failure is not repeated as a refusal, an idle port
// has a row, and an unknown name has a row while it is dialed.
func TestTable(t *testing.T) {
	t.Parallel()
	m := newMonitor(readShop(1), readShop(2))
	for _, tt := range []struct {
		query Query
		want  string
	}{
		{Query{Namespace: "shop"}, `
SERVICE                  PORT  PROTOCOL  READY  CALLS/s  FAILED%  REFUSED/s  P50(ms)  P95(ms)  P99(ms)  OPEN
payments                 9090  h2          0/2      0.5    100.0          0        -        -        -     -
  failed: no ready pod
payments                 8080  http        2/2     20.0      5.0        2.0      5.0      9.5      9.9     -
  failed: the application returned an error (503); refused: not allowed by the access rule
paymnts.aether.internal    80  -             -        0        -        0.3        -        -        -     -
  refused: no such name
payments                 5432  tcp         2/2        -        -          0        -        -        -     4
orders                   8080  http        1/1        0        -          0        -        -        -     -

Calls from shop to other namespaces:
NAMESPACE  SERVICE  PORT  PROTOCOL  READY  CALLS/s  FAILED%  REFUSED/s  P50(ms)  P95(ms)  P99(ms)  OPEN
depot      stock      80  http          -      1.0        0          0      5.0      9.5      9.9     -`},
		{Query{By: ByService, Sort: "name"}, `
NAMESPACE  SERVICE                  CALLS/s  FAILED%  REFUSED/s  P50(ms)  P95(ms)  P99(ms)  OPEN
depot      stock                        1.0        0          0      5.0      9.5      9.9     -
-          paymnts.aether.internal        0        -        0.3        -        -        -     -
  refused: no such name
shop       orders                         0        -          0        -        -        -     -
shop       payments                    20.5      7.3        2.0      5.0      9.5      9.9     4
  failed: the application returned an error, no ready pod; refused: not allowed by the access rule; errors inside raw
  TCP are not visible`},
		{Query{Namespace: "default", Service: "payments.aether.internal", Port: "8080", Sort: "refused"}, `
SERVICE   PORT  PROTOCOL  CALLER       CALLS/s  FAILED%  REFUSED/s  P50(ms)  P95(ms)  P99(ms)  OPEN
payments  8080  http      shop/orders     10.0        0        2.0      5.0      9.5      9.9     -
  refused: not allowed by the access rule
payments  8080  http      shop/web        10.0     10.0          0      5.0      9.5      9.9     -
  failed: the application returned an error (503)`},
		{Query{Namespace: "shop", Service: "orders"}, `
SERVICE  PORT  PROTOCOL  CALLER  CALLS/s  FAILED%  REFUSED/s  P50(ms)  P95(ms)  P99(ms)  OPEN
orders   8080  http      -             0        -          0        -        -        -     -`},
	} {
		r := buildReport(t, m, tt.query)
		compareLines(t, tt.want, r.FormatTable())
		if warnings := r.FormatWarnings(); len(warnings) > 0 {
			t.Errorf("%+v: %q", tt.query, warnings)
		}
	}
	compareLines(t, "no services or calls in the namespace other: -A lists all namespaces", buildReport(t, m, Query{Namespace: "other"}).FormatWarnings())
}

// Raw TCP has a share of failures only if connections fail.
func TestRawTCPFailures(t *testing.T) {
	t.Parallel()
	for failed, want := range map[uint64]string{0: "-", 5: "50.0"} {
		read := func(n uint64) []reading.Reading {
			return []reading.Reading{{Node: "node1", Time: time.Unix(int64(10*n), 0), Calls: []traffic.Call{{
				Caller: "shop/web", Service: "shop/api", Port: "80", Protocol: "tcp",
				Results: map[string]uint64{"-": (10 - failed) * n, "UH": failed * n}, Failures: failures{outcome.NoReadyPod: failed * n},
			}}}}
		}
		if got := buildReport(t, newMonitor(read(1), read(2)), Query{}).Rows[0].formatFailed(); got != want {
			t.Errorf("%d of 10 connections failed: got %q, want %q", failed, got, want)
		}
	}
}

// A tcp port without a ready pod is listed first, with the reason, even without calls.
func TestPortDown(t *testing.T) {
	t.Parallel()
	second := readShop(2)
	second[0].Services[0].Ports[0].Ready, second[0].Services[0].Ports[2].Ready = 0, 2
	second[0].Calls = second[0].Calls[:1]
	m := newMonitor(readShop(1), second)
	for _, by := range []string{ByPort, ByCaller} {
		table := buildReport(t, m, Query{Namespace: "shop", By: by}).FormatTable()
		if !strings.Contains(table[1], " 5432 ") || table[2] != "  no ready pod" {
			t.Errorf("by %s:\n%s", by, strings.Join(table, "\n"))
		}
	}
}

// The calls that only a silent node counts are unknown, not zero, and the node is named with its problem.
func TestMissingNodes(t *testing.T) {
	t.Parallel()
	third := append(readShop(3), reading.Reading{Node: "node3", Time: time.Unix(30, 0), Calls: []traffic.Call{}})
	third[1] = reading.Reading{Node: "node2", Problems: []string{"node2 is down"}}
	m := newMonitor(readShop(1), readShop(2), third)
	q := Query{Namespace: "shop", Service: "payments", Sort: "name"}
	r := buildReport(t, m, q)
	compareLines(t, `
SERVICE   PORT  PROTOCOL  CALLER       CALLS/s  FAILED%  REFUSED/s  P50(ms)  P95(ms)  P99(ms)  OPEN
payments  5432  tcp       shop/orders        ?        ?          ?        -        -        -     ?
payments  8080  http      shop/orders        ?        ?          ?        ?        ?        ?     -
payments  8080  http      shop/web        10.0     10.0          0      5.0      9.5      9.9     -
  failed: the application returned an error (503)
payments  9090  h2        shop/web         0.5    100.0          0        -        -        -     -
  failed: no ready pod
calls from node2 are unknown: node2 is down
calls from node3 are unknown: rates need a second reading`, append(r.FormatTable(), r.FormatWarnings()...))

	m.AddError(errors.New("no API server"))
	r = buildReport(t, m, Query{Namespace: "shop", Service: "orders"})
	compareLines(t, `
SERVICE  PORT  PROTOCOL  CALLER  CALLS/s  FAILED%  REFUSED/s  P50(ms)  P95(ms)  P99(ms)  OPEN
orders   8080  http      ?             ?        ?          ?        ?        ?        ?     -
calls from node1, node2 and node3 are unknown: no API server`, append(r.FormatTable(), r.FormatWarnings()...))
}

// JSON omits a number that does not apply, and has null for an unknown number.
func TestJSON(t *testing.T) {
	t.Parallel()
	got, err := json.Marshal(buildReport(t, newMonitor(readShop(1), readShop(2)), Query{Service: "payments", Port: "9090", By: ByPort}))
	const want = `{"time":"1970-01-01T00:00:00Z","rows":[{"namespace":"shop","service":"payments","port":"9090","protocol":"h2",` +
		`"pods":{"ready":0,"total":2},"down":true,"callsPerSecond":0.5,"failedPercent":100,"refusedPerSecond":0,` +
		`"failures":[{"reason":"no ready pod","description":"no ready pod","perSecond":0.5}]}],"missingNodes":[]}`
	if err != nil || string(got) != want {
		t.Errorf("got %s, %v", got, err)
	}
	got, err = json.Marshal(buildReport(t, newMonitor(readShop(1)), Query{Service: "payments", Port: "9090", By: ByPort}))
	if err != nil || !strings.Contains(string(got), `"p50Milliseconds":null`) {
		t.Errorf("after one reading, got %s, %v", got, err)
	}
}

// A service or port that does not exist is an error that lists the alternatives.
func TestResolve(t *testing.T) {
	t.Parallel()
	m := newMonitor(readShop(1), readShop(2))
	for q, want := range map[Query]string{
		{Namespace: "shop", Service: "payments", Port: "81"}: "payments has no port 81: choose one of 5432, 8080 and 9090",
		{Namespace: "default", Service: "payments"}:          `no service "payments" in the namespace default: choose one of shop/payments`,
		{Namespace: "depot", Service: "stok"}:                `no service "stok" in the namespace depot: choose one of depot/stock`,
		{Namespace: "default", Service: "stok"}:              `no service "stok" in the namespace default: -A lists the services of all namespaces`,
	} {
		if _, err := m.Resolve(q); err == nil || err.Error() != want {
			t.Errorf("%+v: %v", q, err)
		}
	}
}

// A screen holds as many lines as fit, even if they wrap, and says how many are left out. A dialed name cannot add lines.
func TestScreen(t *testing.T) {
	t.Parallel()
	read := func(n uint64) []reading.Reading {
		r := reading.Reading{Node: "node1", Time: time.Unix(int64(n), 0), Calls: []traffic.Call{}}
		for i := range 1000 {
			r.Refusals = append(r.Refusals, traffic.Refusal{Caller: "shop/web", Dialed: fmt.Sprint(i, "\n\x1b[2J", strings.Repeat("x", 200)), Reason: "no such name", Count: n})
		}
		return []reading.Reading{r}
	}
	r := buildReport(t, newMonitor(read(1), read(2)), Query{Namespace: "shop"})
	for width, shown := range map[int]int{200: 19, 100: 12} {
		lines := r.FormatScreen(width, 24)
		if text := strings.Join(lines, " "); len(lines) != shown+4 || !strings.HasPrefix(lines[shown], fmt.Sprint(2001-shown, " more lines")) || strings.ContainsAny(text, "\n\x1b") {
			t.Errorf("width %d:\n%s", width, strings.Join(lines, "\n"))
		}
	}
}

// Rounding never hides a rare failure or a rare success.
func TestRounding(t *testing.T) {
	t.Parallel()
	for percent, want := range map[float64]string{0: "0", 0.001: "<0.1", 0.1: "0.1", 99.99: ">99.9", 100: "100.0"} {
		if got := (Row{Failed: newNumber(percent)}).formatFailed(); got != want {
			t.Errorf("%v: got %s, want %s", percent, got, want)
		}
	}
}

// A target that SetTarget accepts means the same when it is written out again.
func FuzzSetTarget(f *testing.F) {
	for _, seed := range []string{"payments", "shop/Payments:09090", "a/b/c", ":80", "http://payments:80", "payments:65536", "/"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, target string) {
		var q, again Query
		if q.SetTarget(target) != nil {
			return
		}
		written := strings.TrimSuffix(strings.TrimPrefix(q.Namespace+"/"+q.Service+":"+q.Port, "/"), ":")
		if err := again.SetTarget(written); err != nil || again != q {
			t.Errorf("%q is %+v, but %q is %+v, %v", target, q, written, again, err)
		}
	})
}

// After a port is marked as HTTP, the row says that the connections that are still raw TCP hide their errors.
func TestRawTCPOnHTTPPort(t *testing.T) {
	t.Parallel()
	read := func(n uint64) []reading.Reading {
		r := readShop(n)[0]
		r.Calls = []traffic.Call{{Caller: "shop/web", Service: "shop/orders", Port: "8080", Protocol: "tcp", Open: 1}}
		return []reading.Reading{r}
	}
	row := buildReport(t, newMonitor(read(1), read(2)), Query{Namespace: "shop", Service: "orders", By: ByPort}).Rows[0]
	if got := row.formatNotes(); row.Protocol != "http,tcp" || got != "errors inside raw TCP are not visible" {
		t.Errorf("the row for %s has the notes %q", row.Protocol, got)
	}
}
