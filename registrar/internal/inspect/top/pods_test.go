package top

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

// The table of pods starts with the busiest, and every table names a pod that overloads a node.
func TestPods(t *testing.T) {
	t.Parallel()
	readings := readShop(2)
	readings[0].Usage = []model.PodUsage{
		{Namespace: "shop", Pod: "web-1", Inbound: 3},
		{Namespace: "ops", Pod: "load-1", Requests: new(4200.0), Outbound: 512, Stalled: 1, Exceeds: []model.SharedResource{"cpu-time"}},
	}
	m := newMonitor(readShop(1), readings)
	compareLines(t, `
NAMESPACE  POD     NODE   PORT  CALLS/s  FAILED%  P95(ms)  SENT/s  OUTBOUND  INBOUND
ops        load-1  node1     -        -        -        -  4200.0       512        0
  1 stalled; exceeds cpu-time
shop       web-1   node1     -        -        -        -       ?         0        3`, buildReport(t, m, Query{By: ByPod}).FormatTable())
	compareLines(t, "pod ops/load-1 overloads node1:\n  it exceeds its share of cpu-time, with 4200.0 requests/s and 512 connections: run kubectl portolan check",
		buildReport(t, m, Query{Namespace: "shop"}).FormatWarnings())
	const want = `[{"node":"node1","namespace":"shop","pod":"web-1","requestsPerSecond":null,"outboundConnections":0,"inboundConnections":3,"stalledConnections":0}]`
	if got, err := json.Marshal(buildReport(t, m, Query{By: ByPod, Namespace: "shop"}).Pods); err != nil || string(got) != want {
		t.Errorf("got %s, %v", got, err)
	}
}

// readReplicas returns the nth readings of a Service with a healthy, a slow and a failing pod, a pod on a node that cannot
// count by pod, and an endpoint outside the mesh. Only one of its two clients sends requests. Port 1 is only scanned.
func readReplicas(n uint64) []reading.Reading {
	r := reading.Reading{Node: "node1", Time: time.Unix(int64(10*n), 0), ByPodSince: time.Unix(1, 0), Calls: []traffic.Call{}}
	s := reading.Service{Key: "shop/api", Ports: []reading.Port{{Number: 80, Protocol: "http", Pods: 5, Ready: 5}, {Number: 81, Protocol: "tcp", Pods: 5, Ready: 5}}}
	for _, name := range []string{"api-1", "api-2", "api-3", "api-4", "api-5"} {
		s.Pods = append(s.Pods, reading.Pod{Name: "shop/" + name, Node: "node1", Ports: []reading.PodPort{{Number: 80, Target: 8080}, {Number: 81, Target: 5432}}})
	}
	s.Pods[3].Node, s.Pods[4].Plaintext = "node2", true
	for _, name := range []string{"api-1", "api-2", "api-3", "web-1", "web-2"} {
		r.Workloads = append(r.Workloads, reading.Workload{Pod: "shop/" + name})
		r.Usage = append(r.Usage, model.PodUsage{Namespace: "shop", Pod: name, Requests: new(9.0)})
	}
	r.Usage = r.Usage[:4] // web-2 is too new for the survey
	serve := func(pod, port, result string, fast uint64) traffic.Call {
		return traffic.Call{
			Service: "shop/" + pod, Port: port, Protocol: "http", Results: map[string]uint64{result: 60 * n},
			Durations: []traffic.Bucket{{Seconds: 0.01, Count: fast * n}, {Seconds: 0.9, Count: fast * n}, {Seconds: 1, Count: 60 * n}, {Seconds: 1, Count: 60 * n}},
		}
	}
	r.Services, r.ByPod = []reading.Service{s}, []traffic.Call{
		serve("api-1", "8080", "200", 60), serve("api-1", "9000", "200", 60), serve("api-2", "8080", "200", 0), serve("api-3", "8080", "503", 60),
		{Service: "shop/api-1", Port: "1", Results: map[string]uint64{"503": n}, Failures: failures{outcome.ApplicationNotReached: n}},
		{Caller: "shop/web-2", Results: map[string]uint64{"": 180 * n}},
	}
	return []reading.Reading{r, {
		Node: "node2", Time: r.Time, Problems: []string{"cannot count requests by pod"},
		Workloads: []reading.Workload{{Pod: "shop/api-4"}}, Calls: []traffic.Call{},
	}}
}

// Each pod has its own numbers, and every table of the service names its outliers.
func TestReplicas(t *testing.T) {
	t.Parallel()
	m := newMonitor(readReplicas(1), readReplicas(2))
	compareLines(t, `
POD    NODE      PORT  CALLS/s  FAILED%  P50(ms)  P95(ms)  P99(ms)
api-3  node1  80→8080      6.0    100.0      5.0      9.5      9.9
  the application returned an error (503)
api-2  node1  80→8080      6.0        0    950.0    995.0    999.0
  slow
api-1  node1  80→8080      6.0        0      5.0      9.5      9.9
api-4  node2  80→8080        ?        ?        ?        ?        ?
api-5  node1  80→8080        ?        ?        ?        ?        ?
  outside the mesh`, buildReport(t, m, Query{By: ByPod, Namespace: "shop", Service: "api"}).FormatTable())
	compareLines(t, `
POD    NODE      PORT  CALLS/s  FAILED%  P95(ms)  SENT/s  OUTBOUND  INBOUND
api-3  node1  80→8080      6.0    100.0      9.5       0         0        0
  the application returned an error (503)
api-2  node1  80→8080      6.0        0    995.0       0         0        0
  slow
web-2  node1        -        -        -        -    18.0         ?        ?
api-1  node1  80→8080      6.0        0      9.5       0         0        0
api-1  node1     9000      6.0        0      9.5
api-4  node2  80→8080        ?        ?        ?       ?         ?        ?
web-1  node1        -        -        -        -       0         0        0`, buildReport(t, m, Query{By: ByPod, Namespace: "shop"}).FormatTable())
	if got := buildReport(t, m, Query{By: ByPod, Sort: "p99"}).Pods[0].Pod; got != "api-2" {
		t.Errorf("the slowest pod is %s", got)
	}
	for _, by := range []string{ByService, ByPort, ByCaller} {
		compareLines(t, `
pod shop/api-3 is failing on port 8080:
  100% of its requests fail, but 0% on the other pods of shop/api
pod shop/api-2 is slow on port 8080:
  its p95 is 995 ms, but 10 ms on the other pods of shop/api`, buildReport(t, m, Query{By: by}).FormatWarnings())
	}
	compareLines(t, "calls from node2 are unknown: cannot count requests by pod", buildReport(t, m, Query{By: ByPod}).formatGaps())
	if got := buildReport(t, m, Query{Namespace: "shop", Service: "api", Port: "81"}).Outliers; len(got) > 0 {
		t.Errorf("another port has the outliers %v", got)
	}
}

// The pods of a sticky port name its key, which explains their uneven load.
func TestStickyReplicas(t *testing.T) {
	t.Parallel()
	second := readReplicas(2)
	second[0].Services[0].Ports[0].Settings = setting.Balancing{Algorithm: "header:x-user", Sticky: model.Stickiness{Key: "header x-user"}}.Describe()
	report := buildReport(t, newMonitor(readReplicas(1), second), Query{By: ByPod, Namespace: "shop", Service: "api"})
	compareLines(t, `
api-2  node1  80→8080      6.0        0    950.0    995.0    999.0
  slow; sticky by header x-user
api-1  node1  80→8080      6.0        0      5.0      9.5      9.9
  sticky by header x-user`, report.FormatTable()[3:7])
}

// A pod's row names its active fault. A warning names the fault as the cause only if it explains the pod's numbers.
func TestInjectedFaults(t *testing.T) {
	t.Parallel()
	const delayed = "because of an injected delay of 1s, its p95 is 995 ms"
	const aborted = "because of an injected fault, 100% of its requests fail"
	active, expired := time.Unix(60, 0), time.Unix(5, 0)
	for name, tt := range map[string]struct {
		pod     string
		fault   annotation.Fault
		problem string
		failure outcome.Failure
		isNoted bool
		cause   string
	}{
		"delay":            {pod: "api-2", fault: annotation.Fault{Port: 8080, Delay: time.Second, Until: active}, isNoted: true, cause: delayed},
		"short delay":      {pod: "api-2", fault: annotation.Fault{Port: 8080, Delay: time.Millisecond, Until: active}, isNoted: true},
		"rare delay":       {pod: "api-2", fault: annotation.Fault{Port: 8080, Delay: time.Second, Percent: 1, Until: active}, isNoted: true},
		"expired":          {pod: "api-2", fault: annotation.Fault{Port: 8080, Delay: time.Second, Until: expired}},
		"other port":       {pod: "api-2", fault: annotation.Fault{Port: 80, Delay: time.Second, Until: active}},
		"not applied":      {pod: "api-2", fault: annotation.Fault{Port: 8080, Delay: time.Second, Until: active}, problem: "no room"},
		"abort":            {pod: "api-3", fault: annotation.Fault{Port: 8080, Abort: 503, Until: active}, failure: outcome.InjectedFault, isNoted: true, cause: aborted},
		"own errors":       {pod: "api-3", fault: annotation.Fault{Port: 8080, Abort: 503, Delay: time.Second, Until: active}, isNoted: true},
		"callers time out": {pod: "api-3", fault: annotation.Fault{Port: 8080, Delay: time.Second, Until: active}, failure: outcome.NoResponse, isNoted: true, cause: "probably because of an injected delay of 1s, 100%"},
	} {
		tt.fault.Percent = cmp.Or(tt.fault.Percent, 100)
		read := func(n uint64) []reading.Reading {
			nodes := readReplicas(n)
			nodes[0].Access = map[string]status.Access{"shop/" + tt.pod: {Faults: annotation.Faults{tt.fault}, LimitsProblem: tt.problem}}
			if tt.failure != "" {
				nodes[0].ByPod[3].Failures = failures{tt.failure: 60 * n}
			}
			return nodes
		}
		r := buildReport(t, newMonitor(read(1), read(2)), Query{By: ByPod, Namespace: "shop"})
		text := strings.Join(slices.Concat(r.FormatTable(), r.FormatWarnings()), "\n")
		if strings.Contains(text, "injected fault 8080") != tt.isNoted || !strings.Contains(text, tt.cause) || tt.cause == "" && strings.Contains(text, "because of") {
			t.Errorf("%s:\n%s", name, text)
		}
	}
}
