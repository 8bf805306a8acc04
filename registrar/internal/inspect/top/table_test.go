package top

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/outside"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

const (
	longNamespace = "shop-production"
	longService   = longNamespace + "/recommendation-service"
	longMethod    = "/shop.recommendation.v1.RecommendationService/ListRecommendations"
)

// readLongNames returns the nth reading of a cloud provider's node, on which one of a Deployment's pods fails.
func readLongNames(n uint64) []reading.Reading {
	r := reading.Reading{Node: "ip-10-120-34-156.eu-central-1.compute.internal", Time: time.Unix(int64(10*n), 0), ByPodSince: time.Unix(1, 0)}
	call := func(f traffic.Flow, failed uint64) traffic.Call {
		return traffic.Call{
			Flow: f, Results: map[string]uint64{"200": 20000 * n, "gRPC 4": failed * n}, Failures: failures{outcome.ServerError: failed * n},
			Durations: []traffic.Bucket{{Seconds: 2, Count: 20000 * n}, {Seconds: 2, Count: 20000 * n}},
		}
	}
	s := reading.Service{Key: longService, Ports: []reading.Port{{Number: 8080, Protocol: "h2", Pods: 12, Ready: 12}}}
	for suffix, failed := range map[string]uint64{"xg8dp": 9000, "2bsfp": 0} {
		name := "recommendation-server-6b67d9d66c-" + suffix
		pod := longNamespace + "/" + name
		s.Pods = append(s.Pods, reading.Pod{Name: pod, Node: r.Node, Ports: []reading.PodPort{{Number: 8080, Target: 50051}}})
		r.Workloads = append(r.Workloads, reading.Workload{Pod: pod, ReportedName: longNamespace + "/recommendation-server"})
		r.Usage = append(r.Usage, model.PodUsage{Namespace: longNamespace, Pod: name, Outbound: 512, Exceeds: []model.SharedResource{"cpu-time"}})
		r.ByPod = append(r.ByPod, call(traffic.Flow{Service: pod, Port: "50051", Protocol: "h2"}, failed))
	}
	flow := traffic.Flow{Caller: "storefront-production/checkout-frontend", Service: longService, Port: "8080", Protocol: "h2", Plaintext: true}
	rule, method := flow, flow
	rule.Route = longNamespace + "/recommendation-service-canary/list-recommendations"
	method.Route = longMethod
	r.Services = []reading.Service{s}
	r.Calls = []traffic.Call{call(flow, 9000)}
	r.Refusals = []traffic.Refusal{{Caller: flow.Caller, Service: flow.Service, Port: flow.Port, Reason: outcome.ReasonNotAllowed, Count: n}}
	r.Routes = &traffic.RouteCounters{Calls: []traffic.Call{call(rule, 9000), call(method, 9000)}, Retried: []traffic.Call{call(rule, 90)}}
	r.Plaintext = []status.PlaintextCount{{Service: longNamespace + "/recommendation-server", Port: 50051, Admitted: n, Refused: n}}
	return []reading.Reading{r}
}

// Every view fits 120 columns with the names of a real cluster, and keeps what tells its rows apart.
func TestWidth(t *testing.T) {
	t.Parallel()
	m := newMonitor(readLongNames(1), readLongNames(2))
	for n := range uint64(2) {
		key := model.OutsideKey{Namespace: longNamespace, Caller: "recommendation-server", Protocol: model.OutsideTCP, Port: 5432}
		key.Destination = "recommendations-production.cluster-ro-c9akciq32xyz.eu-central-1.rds.example.com"
		m.AddOutside([]model.OutsideReport{{Node: "node1", Time: time.Unix(int64(n+1), 0), Pods: 1, Calls: []model.OutsideCalls{{OutsideKey: key, Opened: n + 1}}}})
	}
	queries := map[Query]string{{Outside: &outside.Query{}}: "rds.example.com"}
	for _, q := range []Query{{}, {Namespace: longNamespace}, {Namespace: longNamespace, Service: "recommendation-service"}, {Namespace: "storefront-production"}} {
		for _, q.By = range []string{ByService, ByPort, ByCaller} {
			queries[q] = "(gRPC DeadlineExceeded)"
			routes := q
			routes.Routes = true
			queries[routes] = "ListRecommendations"
		}
	}
	queries[Query{By: ByPod}] = "-6b67d9d66c-xg8dp "
	queries[Query{By: ByPod, Namespace: longNamespace}] = "recommendation-server-6b67d9d66c-xg8dp "
	queries[Query{By: ByPod, Namespace: longNamespace, Service: "recommendation-service"}] = "recommendation-server-6b67d9d66c-xg8dp "
	for q, want := range queries {
		for _, q.Sort = range []string{"failed", "p99"} {
			r := buildReport(t, m, q)
			table := strings.Join(r.FormatTable(), "\n")
			lines := r.FormatScreen(120, 100)
			isTooWide := slices.ContainsFunc(lines, func(line string) bool { return utf8.RuneCountInString(line) > 120 })
			lacksOrder := q.Sort == "p99" && q.Outside == nil && !strings.Contains(table, "P99(ms)")
			if isTooWide || lacksOrder || !strings.Contains(table, want) {
				t.Errorf("%+v is too wide, or lacks %q or its sorted column:\n%s", q, want, strings.Join(lines, "\n"))
			}
		}
	}
	if screen := strings.Join(buildReport(t, m, Query{Routes: true}).FormatScreen(250, 100), "\n"); !strings.Contains(screen, longMethod) {
		t.Errorf("a wide terminal lacks the whole method:\n%s", screen)
	}
}

// readIdle is readRoutes with 12 idle ports, routes and pods, and with three ports that are not idle although they have no calls.
func readIdle(n uint64) []reading.Reading {
	nodes := readRoutes(n)
	first := &nodes[0]
	first.ByPodSince = time.Unix(1, 0)
	for i := range 12 {
		name := fmt.Sprint("idle-", i)
		first.Services = append(first.Services, reading.Service{Key: "shop/" + name, Ports: []reading.Port{{Number: 80, Protocol: "http", Pods: 1, Ready: 1}}})
		first.Workloads = append(first.Workloads, reading.Workload{Pod: "shop/" + name})
		first.Usage = append(first.Usage, model.PodUsage{Namespace: "shop", Pod: name})
		flow := traffic.Flow{Caller: "shop/" + name, Service: "shop/payments", Port: "8080", Protocol: "http"}
		first.Calls = append(first.Calls, traffic.Call{Flow: flow, Results: map[string]uint64{"200": 1}})
		flow.Route = "/" + name
		first.Routes.Calls = append(first.Routes.Calls, traffic.Call{Flow: flow, Results: map[string]uint64{"200": 1}})
	}
	first.Usage = append(first.Usage, model.PodUsage{Namespace: "shop", Pod: "connected", Outbound: 1})
	first.Services = append(first.Services,
		reading.Service{Key: "shop/down", Ports: []reading.Port{{Number: 80, Protocol: "tcp", Pods: 1}}},
		reading.Service{Key: "shop/podless", Ports: []reading.Port{{Number: 80, Protocol: "tcp"}}})
	first.Plaintext = []status.PlaintextCount{{Service: "shop/orders", Port: 8080, Open: 1}}
	return nodes
}

// A long table only counts its idle rows, unless the user has named them or sorts by name. The report keeps every row.
func TestIdleRows(t *testing.T) {
	t.Parallel()
	m := newMonitor(readIdle(1), readIdle(2))
	for q, want := range map[Query][]string{
		{Namespace: "shop"}:                               {"\ndown ", "\npodless ", " 5432 ", "\norders ", "\n12 idle rows hidden: --sort name shows all"},
		{Namespace: "shop", By: ByService}:                {"\ndown ", "\npodless ", "\norders ", "\n12 idle rows hidden"},
		{Namespace: "shop", By: ByCaller}:                 {"\ndown ", "\npodless ", " 5432 ", "\norders ", "\n24 idle rows hidden"},
		{Namespace: "shop", By: ByPod}:                    {"\nconnected ", "\n12 idle rows hidden"},
		{Service: "payments", Routes: true}:               {"/admin", "\n12 idle rows hidden"},
		{Service: "payments", Port: "8080", Routes: true}: nil,
		{Namespace: "shop", Sort: "name"}:                 nil,
		{Namespace: "shop", Service: "payments"}:          nil,
		{Namespace: "shop", Service: "idle-1"}:            nil,
	} {
		r := buildReport(t, m, q)
		table := "\n" + strings.Join(r.FormatTable(), "\n")
		lacks := func(text string) bool { return !strings.Contains(table, text) }
		if slices.ContainsFunc(want, lacks) || lacks("idle-1 ") != (want != nil) || want != nil && len(r.Rows)+len(r.Pods) <= 12 {
			t.Errorf("%+v: want %q in:%s", q, want, table)
		}
	}
}

// A port that only refuses calls comes before the healthy ports.
func TestRefusalsComeFirst(t *testing.T) {
	t.Parallel()
	rows := buildReport(t, newMonitor(readShop(1), readShop(2)), Query{}).Rows
	if got := rows[2].Service + " " + rows[3].Service; got != "paymnts.aether.internal stock" {
		t.Errorf("the failing ports are followed by %s", got)
	}
}
