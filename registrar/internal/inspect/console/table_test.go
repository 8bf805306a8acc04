package console

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// readMostlyIdle returns the nth reading of a node whose ports, callers, routes and refusals each have one healthy or current
// row, and the given number of idle rows. Except among the refusals, a failing row is the last by name.
func readMostlyIdle(n uint64, idleRows int) reading.Reading {
	r := reading.Reading{
		Node: "node1", Time: time.Unix(int64(10*n), 0),
		Routes: &traffic.RouteCounters{},
	}
	addService := func(name string) {
		r.Services = append(r.Services, reading.Service{Key: "shop/" + name, Ports: []reading.Port{{Number: 80, Protocol: "http", Pods: 1, Ready: 1}}})
	}
	addCalls := func(name, result string, count uint64) {
		addService(name)
		in := traffic.Call{Caller: "shop/" + name, Service: "shop/api", Port: "80", Protocol: "http", Results: map[string]uint64{result: count}}
		out, route := in, in
		out.Caller, out.Service = in.Service, in.Caller
		route.Route = "/" + name
		r.Calls = append(r.Calls, in, out)
		r.Routes.Calls = append(r.Routes.Calls, route)
	}
	addRefusals := func(name string, count uint64) {
		r.Refusals = append(r.Refusals, traffic.Refusal{Caller: "jobs/" + name, Service: "shop/api", Port: "80", Reason: outcome.ReasonNotAllowed, Count: count})
	}
	addService("api")
	for i := range idleRows {
		addCalls(fmt.Sprint("old-", i), "200", 1000)
		addRefusals(fmt.Sprint("old-", i), 1000)
	}
	addCalls("well", "200", 20*n)
	addCalls("wrong", "503", 20*n)
	addRefusals("denied", 20*n)
	return r
}

// Tables start with their failing rows, and count their idle rows unless the user searches or asks for all rows.
func TestIdleRowsAreCounted(t *testing.T) {
	t.Parallel()
	s := newTestServer(readMostlyIdle(1, 58), readMostlyIdle(2, 58))
	for path, wants := range map[string][]string{
		"/":        {"Who may call shop/wrong 80 http 1/1 1 2.0/s 100% shop/api 80 http refused 1/1 119 4.0/s 50% shop/well 80 http 1/1 1 2.0/s 0 Show 58 idle ports"},
		"/refused": {"Total jobs/denied", "Show 58 earlier refusals"},
		"/service?name=shop/api": {
			"2.0/s from well", // idle edges do not crowd it out of the map
			"Retried 80 /wrong", "80 /well 2.0/s 0 0 Show 58 idle routes",
			"Total shop/wrong shop/api:80", "Show 58 idle callers",
			"Total shop/api shop/wrong:80", "Show 58 idle ports",
			"Total jobs/denied", "Show 58 earlier refusals",
		},
	} {
		if _, tables, _ := strings.Cut(checkText(t, s, path, wants...), "Who may call"); strings.Contains(tables, "old-") {
			t.Errorf("%s lists idle rows:\n%s", path, tables)
		}
	}
	for _, path := range []string{"/?all=1", "/?q=old"} {
		checkText(t, s, path, "shop/old-57 80 http")
	}
	checkText(t, s, "/refused?all=1", "jobs/old-57")
	checkText(t, s, "/?order=name", "Who may call shop/api")
	checkText(t, s, "/service?name=shop/api&all=1", "80 /old-57", "shop/old-57 shop/api:80", "shop/api shop/old-57:80", "jobs/old-57 shop/api:80")
}

// A few idle rows are not worth a click. Rows whose rate is unknown are not idle, and neither is a port without a ready pod.
func TestRowsThatStayVisible(t *testing.T) {
	t.Parallel()
	checkText(t, newTestServer(readMostlyIdle(1, 5), readMostlyIdle(2, 5)), "/service?name=shop/api", "80 /old-0 0/s", "80 /old-4 0/s")
	checkText(t, newTestServer(readMostlyIdle(1, 58)), "/service?name=shop/api", "80 /old-57 unknown")
	down := readMostlyIdle(2, 58)
	down.Services[1].Ports[0].Ready = 0
	checkText(t, newTestServer(readMostlyIdle(1, 58), down), "/", "shop/old-0 80 http 0/1", "Show 57 idle ports")
}

// The tile, the map and the tables have the same p95, and streams count in no percentile.
func TestSamePercentiles(t *testing.T) {
	t.Parallel()
	read := func(n uint64) reading.Reading {
		r := shopReading(n)
		r.Calls, r.Refusals = r.Calls[4:5], nil
		r.Calls[0].Durations = []traffic.Bucket{{Seconds: 0.1, Count: 5 * n}, {Seconds: 60, Count: 5 * n}, {Seconds: 600, Count: 20 * n}, {Seconds: 600, Count: 20 * n}}
		return r
	}
	checkText(t, newTestServer(read(1), read(2)), "/", "Latency, p95 95 ms", "2.0/s · 95 ms", "Failed p50 p95", "2.0/s 0 50 ms 95 ms")
}
