package top

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// randomMesh generates one round of readings. The same seed gives the same mesh in each round, with higher counts.
type randomMesh struct {
	*rand.Rand

	round uint64
	pods  []reading.Pod
	rules []string
}

const randomNamespaces, randomServices, randomNodes = 8, 2, 4

func (m *randomMesh) pickService() string {
	return fmt.Sprintf("ns%d/app%d", m.IntN(randomNamespaces), m.IntN(randomServices))
}

// pickName also returns the names of ServiceAccounts, and the given name from outside the mesh.
func (m *randomMesh) pickName(foreign string) string {
	name := m.pickService()
	return []string{name, name, name, name + "-account", foreign}[m.IntN(5)]
}

func (m *randomMesh) pickFlow() traffic.Flow {
	return traffic.Flow{
		Caller: m.pickName("spiffe://peer/ns/a/sa/b"), Service: m.pickName("imported"), Port: []string{"80", "8080"}[m.IntN(2)],
		Protocol: []string{"http", "tcp"}[m.IntN(2)], Plaintext: m.IntN(8) == 0,
	}
}

// appendCall lets some flows start only after the first reading.
func (m *randomMesh) appendCall(calls []traffic.Call, f traffic.Flow) []traffic.Call {
	n, passed, failed := m.round-m.Uint64N(2), m.Uint64N(100), m.Uint64N(2)*m.Uint64N(100)
	if n == 0 {
		return calls
	}
	return append(calls, traffic.Call{
		Flow: f, Results: map[string]uint64{"200": n * passed, "503": n * failed}, Failures: failures{outcome.ServerError: n * failed},
		Durations: []traffic.Bucket{{Seconds: 0.01, Count: n * passed}, {Seconds: 0.1, Count: n * (passed + failed)}},
	})
}

func (m *randomMesh) buildServices() (services []reading.Service) {
	for i := range randomNamespaces * randomServices {
		key := fmt.Sprintf("ns%d/app%d", i/randomServices, i%randomServices)
		s := reading.Service{Key: key, Names: []string{fmt.Sprint("host", i)}, Default: 80, Ports: []reading.Port{{Number: 80, Protocol: "http", Pods: 2, Ready: m.IntN(3)}}}
		for j := range 2 {
			pod := reading.Pod{Name: fmt.Sprint(key, "-", j), Node: fmt.Sprint("node", m.IntN(randomNodes)), Ports: []reading.PodPort{{Number: 80, Target: 8080}}}
			s.Pods, m.pods = append(s.Pods, pod), append(m.pods, pod)
		}
		if m.IntN(8) == 0 { // a handwritten EndpointSlice can name a pod of another namespace
			s.Pods = append(s.Pods, m.pods[m.IntN(len(m.pods))])
		}
		if m.IntN(4) == 0 {
			route, backend := []string{key, m.pickService()}[m.IntN(2)]+fmt.Sprint("-route", i), m.pickService()
			rule := status.RouteRule{Port: 80, Route: "HTTPRoute " + route, Name: "0", Backends: []status.RouteBackend{{Service: backend}}}
			s.Routes, m.rules = []status.RouteParent{{Service: key, Rules: []status.RouteRule{rule}}}, append(m.rules, route+"/0 "+backend)
		}
		services = append(services, s)
	}
	return append(services, reading.Service{Key: "imported@peer", Names: []string{"imported.peer"}})
}

func (m *randomMesh) addPod(r *reading.Reading, pod string) {
	workload := pod[:strings.LastIndex(pod, "-")]
	r.Workloads = append(r.Workloads, reading.Workload{Pod: pod, ReportedName: workload, Names: []string{workload, workload + "-account"}})
	namespace, name := splitKey(pod)
	usage := model.PodUsage{Namespace: namespace, Pod: name, Outbound: m.IntN(9)}
	if m.IntN(16) == 0 && m.round > 1 {
		usage.Exceeds = []model.SharedResource{"connections"}
	}
	r.Usage = append(r.Usage, usage)
	r.ByPod = m.appendCall(m.appendCall(r.ByPod, traffic.Flow{Caller: pod}), traffic.Flow{Service: pod, Port: "8080"})
	r.OpenByPod = append(r.OpenByPod, traffic.Call{Service: pod, Port: "5432", Protocol: "tcp", Open: m.IntN(3)})
	r.LimitedByPod = append(r.LimitedByPod, traffic.Refusal{Service: pod, Port: "8080", Count: m.round * m.Uint64N(2)})
	r.Routes.Calls = m.appendCall(r.Routes.Calls, traffic.Flow{Caller: m.pickName(""), Service: workload, Port: "8080", Route: "/pkg.API/Get", Inbound: true})
	if m.IntN(16) == 0 {
		r.Plaintext = append(r.Plaintext, status.PlaintextCount{Service: workload, Port: 8080, Open: 1})
	}
	if m.IntN(32) == 0 {
		r.Uncounted = append(r.Uncounted, pod)
	}
}

func (m *randomMesh) addCalls(r *reading.Reading) {
	for range m.IntN(12) {
		f := m.pickFlow()
		r.Calls = m.appendCall(r.Calls, f)
		switch refusal := (traffic.Refusal{Caller: f.Caller, Reason: outcome.ReasonNotAllowed, Count: m.round}); m.IntN(8) {
		case 0:
			refusal.Service, refusal.Port = f.Service, f.Port
			r.Refusals = append(r.Refusals, refusal)
		case 1:
			refusal.Dialed = fmt.Sprint("host", m.IntN(2*randomNamespaces*randomServices))
			r.Refusals = append(r.Refusals, refusal)
		case 2:
			r.Bypasses = append(r.Bypasses, status.Bypass{Caller: f.Caller, Service: f.Service, Address: netip.MustParseAddrPort("10.0.0.1:80"), Connections: 1})
		case 3:
			r.Unreachable = append(r.Unreachable, status.Unreachable{Caller: f.Caller, Service: f.Service})
		}
	}
	for _, rule := range m.rules {
		f := m.pickFlow()
		route, backend, _ := strings.Cut(rule, " ")
		f.Service, f.Protocol = backend, "http"
		r.Calls = m.appendCall(r.Calls, f)
		f.Route = route
		r.Routes.Calls, r.Routes.Retried = m.appendCall(r.Routes.Calls, f), m.appendCall(r.Routes.Retried, f)
	}
}

func readRandomMesh(seed, round uint64) (readings []reading.Reading) {
	m := randomMesh{Rand: rand.New(rand.NewPCG(seed, 0)), round: round}
	services := m.buildServices()
	for i := range randomNodes {
		r := reading.Reading{Node: fmt.Sprint("node", i), Time: time.Unix(int64(10*round), 0), ByPodSince: time.Unix(1, 0)}
		r.Calls, r.Routes = []traffic.Call{}, &traffic.RouteCounters{Retried: []traffic.Call{}}
		for _, pod := range m.pods {
			if pod.Node == r.Node {
				m.addPod(&r, pod.Name)
			}
		}
		m.addCalls(&r)
		if m.IntN(16) == 0 {
			r.Counters = traffic.Counters{} // Envoy did not respond
		}
		readings = append(readings, r)
	}
	readings[0].Services = services
	return readings
}

// renderAnswer returns all that top prints for a query, in both formats.
func renderAnswer(t *testing.T, m *Monitor, q Query) []string {
	t.Helper()
	q, err := m.Resolve(q)
	if err != nil {
		problem, _, _ := strings.Cut(err.Error(), ": ") // the suggestions lack names that only other namespaces' calls have
		return []string{problem}
	}
	r := m.BuildReport(q, time.Now())
	r.Time = time.Time{}
	doc, err := json.Marshal(r)
	if err != nil {
		t.Fatal(err)
	}
	return slices.Concat(r.FormatTable(), r.FormatWarnings(), r.FormatEncryption(), []string{string(doc)})
}

// Readings that the nodes have filtered give the same answer as complete readings.
func TestScopeKeepsAnswer(t *testing.T) {
	t.Parallel()
	queries := []Query{
		{},
		{By: ByCaller},
		{By: ByCaller, KeepsAccounts: true},
		{By: ByService},
		{By: ByPod},
		{Routes: true},
		{Routes: true, By: ByCaller},
		{Service: "app0"},
		{Service: "app1", Port: "8080"},
		{Service: "app0", Routes: true},
		{Service: "app1", By: ByPod},
		{Service: "host5"},
		{Service: "host6", Port: "8080"},
		{Service: "imported"},
		{Service: "imported.peer"},
	}
	var kept, all int
	for seed := range uint64(16) {
		rounds := [][]reading.Reading{readRandomMesh(seed, 1), readRandomMesh(seed, 2)}
		complete := newMonitor(rounds...)
		for _, q := range queries {
			q.Namespace, q.Sort = fmt.Sprint("ns", seed%randomNamespaces), "name"
			if err := q.Complete(); err != nil {
				t.Fatal(err)
			}
			var filtered *Monitor
			for scope, isWider := (reading.Scope{q.Namespace}), true; isWider; scope, isWider = filtered.WidenScope(q, scope) {
				filtered = new(Monitor)
				for _, round := range rounds {
					readings := slices.Clone(round)
					for i, r := range readings {
						readings[i] = scope.Filter(r)
						kept, all = kept+len(readings[i].Calls), all+len(r.Calls)
					}
					filtered.Add(readings)
				}
			}
			if diff := cmp.Diff(renderAnswer(t, complete, q), renderAnswer(t, filtered, q)); diff != "" {
				t.Fatalf("seed %d, %+v: -complete +filtered:\n%s", seed, q, diff)
			}
		}
	}
	if 2*kept > all {
		t.Errorf("the filter has kept %d of %d flows", kept, all)
	}
}
