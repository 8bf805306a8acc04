package top

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
)

// Open raw TCP connections have no rate of calls, but a number and a rate of bytes, by port and by pod. A registrar of v0.6.0
// reports no bytes.
func TestOpenRawTCP(t *testing.T) {
	t.Parallel()
	read := func(n uint64) []reading.Reading {
		return []reading.Reading{{
			Node: "node1", Time: time.Unix(int64(10*n), 0), ByPodSince: time.Unix(1, 0), Workloads: []reading.Workload{{Pod: "shop/db-1"}, {Pod: "shop/db-2"}},
			Services: []reading.Service{{
				Key: "shop/db", Ports: []reading.Port{{Number: 5432, Protocol: "tcp", Pods: 2, Ready: 2}},
				Pods: []reading.Pod{{Name: "shop/db-1", Node: "node1", Ports: []reading.PodPort{{Number: 5432}}}, {Name: "shop/db-2", Node: "node1", Ports: []reading.PodPort{{Number: 5432}}}},
			}},
			Calls: []traffic.Call{
				{Caller: "shop/api", Service: "shop/db", Port: "5432", Protocol: "tcp", Open: 3, Bytes: new(25_000_000 * n)},
				{Caller: "shop/job", Service: "shop/db", Port: "5432", Protocol: "tcp", Results: map[string]uint64{"-": 20 * n}, Bytes: new(400 * n)},
				{Caller: "shop/old", Service: "shop/db", Port: "5432", Protocol: "tcp", Open: 1},
			},
			OpenByPod: []traffic.Call{{Service: "shop/db-1", Port: "5432", Protocol: "tcp", Open: 4, Bytes: new(25_000_000 * n)}},
		}}
	}
	m := newMonitor(read(1), read(2))
	r := buildReport(t, m, Query{Namespace: "shop", Service: "db", Sort: "name"})
	compareLines(t, `
SERVICE  PORT  PROTOCOL  CALLER    CALLS/s  FAILED%  REFUSED/s  P50(ms)  P95(ms)  P99(ms)  OPEN  BYTES/s
db       5432  tcp       shop/api        -        -          0        -        -        -     3     2.5M
db       5432  tcp       shop/job      2.0        -          0        -        -        -     0       40
db       5432  tcp       shop/old        -        -          0        -        -        -     1        ?`, r.FormatTable())
	if got, err := json.Marshal(r.Rows[0]); err != nil || !strings.HasSuffix(string(got), `"shop/api","refusedPerSecond":0,"openConnections":3,"bytesPerSecond":2500000}`) {
		t.Errorf("got %s, %v", got, err)
	}
	compareLines(t, `
POD   NODE   PORT  CALLS/s  FAILED%  P50(ms)  P95(ms)  P99(ms)  OPEN  BYTES/s
db-1  node1  5432        -        -        -        -        -     4     2.5M
db-2  node1  5432        -        -        -        -        -     0        -`, buildReport(t, m, Query{Namespace: "shop", Service: "db", By: ByPod}).FormatTable())
}

// Raw TCP calls to the pods of a headless Service count under its port, although components share the ServiceAccount. JSON keeps
// the ServiceAccount, and has no row that makes the port look idle.
func TestHeadlessRawTCP(t *testing.T) {
	t.Parallel()
	read := func(n int64) []reading.Reading {
		return []reading.Reading{{
			Node: "node1", Time: time.Unix(10*n, 0),
			Workloads: []reading.Workload{
				{Pod: "sw/master-0", ReportedName: "sw/fs_master", Names: []string{"sw/fs_master", "sw/fs"}},
				{Pod: "sw/filer-0", ReportedName: "sw/fs_filer", Names: []string{"sw/fs_filer", "sw/fs"}, Ports: []uint16{18888}},
			},
			Services: []reading.Service{{
				Key: "sw/peers", Ports: []reading.Port{{Number: 19333, Protocol: "tcp", Pods: 1, Ready: 1, Headless: true}},
				Pods: []reading.Pod{{Name: "sw/master-0", Ports: []reading.PodPort{{Number: 19333, Target: 19333}}}},
			}},
			Calls: []traffic.Call{
				{Caller: "sw/fs_filer", Service: "sw/fs", Port: "19333", Protocol: "tcp", Open: 2},
				{Caller: "sw/fs_master", Service: "sw/fs", Port: "18888", Protocol: "tcp", Open: 1},
			},
		}}
	}
	m := newMonitor(read(1), read(2))
	compareLines(t, `
SERVICE   WORKLOAD    PORT  PROTOCOL  READY  CALLS/s  FAILED%  REFUSED/s  P50(ms)  P95(ms)  P99(ms)  OPEN
peers     fs_master  19333  tcp         1/1        -        -          0        -        -        -     2
fs_filer  -          18888  tcp           -        -        -          0        -        -        -     1`, buildReport(t, m, Query{Namespace: "sw"}).FormatTable())
	if rows := buildReport(t, m, Query{Namespace: "sw", KeepsAccounts: true}).Rows; len(rows) != 2 || rows[0].Service != "fs" || rows[1].Service != "fs" {
		t.Errorf("JSON has the rows %+v", rows)
	}
}
