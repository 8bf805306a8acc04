package top

import (
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// readNames returns the nth reading of a node on which web has the Service front and the ServiceAccount site, and db has the
// ServiceAccount store. The workloads cron and mail share the ServiceAccount jobs.
func readNames(n uint64) []reading.Reading {
	r := reading.Reading{Node: "node1", Time: time.Unix(int64(10*n), 0)}
	for name, account := range map[string]string{"web": "site", "db": "store", "cron": "jobs", "mail": "jobs"} {
		r.Workloads = append(r.Workloads, reading.Workload{Pod: "shop/" + name + "-1", ReportedName: "shop/" + name, Names: []string{"shop/" + name, "shop/" + account}})
	}
	r.Services = []reading.Service{{Key: "shop/front", Ports: []reading.Port{{Number: 80, Protocol: "tcp", Pods: 1, Ready: 1}}, Pods: []reading.Pod{{Name: "shop/web-1"}}}}
	r.Calls = []traffic.Call{{Caller: "shop/web", Service: "shop/store", Port: "5432", Protocol: "tcp", Failures: failures{}, Open: 1}}
	for _, caller := range []string{"shop/site", "shop/jobs"} {
		r.Refusals = append(r.Refusals, traffic.Refusal{Caller: caller, Service: "shop/db", Port: "5432", Reason: outcome.ReasonNotAllowed, Count: 10 * n})
	}
	return []reading.Reading{r}
}

// A table has one name for a workload, although the metrics also count it under its ServiceAccount and its Service. A denied
// caller has the identity that a rule needs.
func TestOneName(t *testing.T) {
	t.Parallel()
	m := newMonitor(readNames(1), readNames(2))
	compareLines(t, `
SERVICE  WORKLOAD  PORT  PROTOCOL  CALLER     CALLS/s  FAILED%  REFUSED/s  P50(ms)  P95(ms)  P99(ms)  OPEN
db       -         5432  tcp       shop/web         -        -        1.0        -        -        -     1
  refused: not allowed by the access rule; the caller is ns/shop/sa/site
db       -         5432  -         shop/jobs        0        -        1.0        -        -        -     -
  refused: not allowed by the access rule
front    web         80  tcp       -                0        -          0        -        -        -     0
`, buildReport(t, m, Query{Namespace: "shop", By: ByCaller}).FormatTable())
	for _, q := range []Query{{Service: "store"}, {Service: "store", KeepsAccounts: true}} {
		rows := buildReport(t, m, q).Rows
		if len(rows) != 1 || (rows[0].Service == "store") != q.KeepsAccounts {
			t.Errorf("%+v selects %+v", q, rows)
		}
	}
}

// Unrelated pods are named after the default ServiceAccount, so that name does not stand for a Service's workload.
func TestDefaultIsNoWorkload(t *testing.T) {
	t.Parallel()
	readings := readNames(1)
	readings[0].Workloads = []reading.Workload{{Pod: "shop/web-1", ReportedName: "shop/default", Names: []string{"shop/default"}}}
	if r := buildReport(t, newMonitor(readings), Query{}); r.hasOtherWorkloads() {
		t.Errorf("got %q", r.FormatTable())
	}
}

// The ServiceAccount stays in the table while a node is silent, because a workload on that node may share it.
func TestOneNameNeedsAllNodes(t *testing.T) {
	t.Parallel()
	silent := reading.Reading{Node: "node2"}
	m := newMonitor(append(readNames(1), silent), append(readNames(2), silent))
	if rows := buildReport(t, m, Query{Service: "store"}).Rows; len(rows) != 1 || rows[0].Service != "store" {
		t.Errorf("got %+v", rows)
	}
}

// A workload's rows are those of its Services and of its pod IPs.
func TestSelectPods(t *testing.T) {
	t.Parallel()
	m := newMonitor(readNames(1), readNames(2))
	for pod, want := range map[string]string{"shop/web-1": "front", "shop/db-1": "db", "shop/cron-1": ""} {
		q, ok := m.SelectPods(Query{}, []string{pod})
		if ok != (want != "") || ok && buildReport(t, m, q).Rows[0].Service != want {
			t.Errorf("%s: got %+v, %t; want the rows of %q", pod, q, ok, want)
		}
	}
}
