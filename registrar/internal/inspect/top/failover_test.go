package top

import (
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// A port that has failed over names its peer instead of being down, even without calls or pods. After it has returned, it
// names the peer only while that has calls or open connections.
func TestFailover(t *testing.T) {
	t.Parallel()
	read := func(n uint64) []reading.Reading {
		call := func(port, protocol, peer string, count uint64, open int) traffic.Call {
			flow := traffic.Flow{Caller: "shop/web", Service: "shop/payments", Port: port, Protocol: protocol, Peer: peer}
			return traffic.Call{Flow: flow, Results: map[string]uint64{"200": count}, Open: open}
		}
		return []reading.Reading{{
			Node: "node1", Time: time.Unix(int64(10*n), 0),
			Services: []reading.Service{
				{Key: "shop/payments", Ports: []reading.Port{
					{Number: 80, Protocol: "http", Pods: 2, Peer: "mesh-a"}, {Number: 81, Protocol: "http", Pods: 2, Ready: 2}, {Number: 5432, Protocol: "tcp", Pods: 2, Ready: 2},
				}},
				{Key: "shop/payments-a", Ports: []reading.Port{{Number: 80, Protocol: "http", Peer: "mesh-a", Imported: true}}},
			},
			Calls: []traffic.Call{
				call("80", "http", "", 10*n, 0), call("80", "http", "mesh-a", 30*n, 0), call("81", "http", "mesh-a", 7, 0), call("5432", "tcp", "mesh-a", 0, 1),
			},
		}}
	}
	m := newMonitor(read(1), read(2))
	compareLines(t, `
SERVICE     PORT  PROTOCOL  READY  CALLS/s  FAILED%  REFUSED/s  P50(ms)  P95(ms)  P99(ms)  OPEN
payments      80  http        0/2      4.0        0          0        ?        ?        ?     -
  failed over to mesh-a
payments    5432  tcp         2/2        -        -          0        -        -        -     1
  includes calls to mesh-a
payments      81  http        2/2        0        -          0        -        -        -     -
payments-a    80  http        0/0        0        -          0        -        -        -     -
  failed over to mesh-a
`, buildReport(t, m, Query{Namespace: "shop"}).FormatTable())
	compareLines(t, `
SERVICE   PORT  PROTOCOL  CALLER    CALLS/s  FAILED%  REFUSED/s  P50(ms)  P95(ms)  P99(ms)  OPEN
payments    80  http      shop/web      4.0        0          0        ?        ?        ?     -
  failed over to mesh-a
`, buildReport(t, m, Query{Namespace: "shop", Service: "payments", Port: "80"}).FormatTable())
}

// The calls and refusals of another mesh appear at the Service's port that leads to the pod's port, unless several do, or
// the pod's port is a service's port itself.
func TestCallsFromPeer(t *testing.T) {
	t.Parallel()
	const caller = "spiffe://b/ns/shop/sa/web"
	read := func(n uint64) []reading.Reading {
		r := reading.Reading{Node: "node1", Time: time.Unix(int64(10*n), 0), Workloads: []reading.Workload{{Pod: "shop/app-1", ReportedName: "shop/app"}}}
		for key, ports := range map[string][]reading.PodPort{
			"shop/payments": {{Number: 80, Target: 8080}, {Number: 81, Target: 8081}, {Number: 82, Target: 8082}, {Number: 83, Target: 8083}},
			"shop/admin":    {{Number: 81, Target: 8081}},
			"shop/app":      {{Number: 82, Target: 8082}, {Number: 8083, Target: 8083}},
		} {
			s := reading.Service{Key: key, Pods: []reading.Pod{{Name: "shop/app-1", Ports: ports}}}
			for _, p := range ports {
				s.Ports = append(s.Ports, reading.Port{Number: p.Number, Protocol: "http", Pods: 1, Ready: 1})
			}
			r.Services = append(r.Services, s)
		}
		for _, port := range []string{"8080", "8081", "8082", "8083"} {
			flow := traffic.Flow{Caller: caller, Service: "shop/app", Port: port, Protocol: "http"}
			r.Calls = append(r.Calls, traffic.Call{Flow: flow, Results: map[string]uint64{"200": 10 * n}})
		}
		r.Refusals = []traffic.Refusal{{Caller: caller, Service: "shop/app", Port: "8080", Reason: outcome.ReasonNotAllowed, Count: 20 * n}}
		return []reading.Reading{r}
	}
	var got []string
	for _, row := range buildReport(t, newMonitor(read(1), read(2)), Query{Namespace: "shop", By: ByCaller, Sort: "name"}).Rows {
		if row.Caller == caller {
			got = append(got, row.Service+":"+row.Port+" "+row.Rate.format(0)+" "+row.Refused.format(0))
		}
	}
	compareLines(t, "app:82 1 0\napp:8081 1 0\napp:8083 1 0\npayments:80 1 2", got)
}
