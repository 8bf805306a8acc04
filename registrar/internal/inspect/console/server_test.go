package console

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"mime"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	pagetext "github.com/portolan-mesh/portolan/scripts/harness/page"
)

// nameService returns the key of a service of largeReading. Each namespace has 50 services, and the first is shop.
func nameService(i int) string {
	if i < 50 {
		return fmt.Sprintf("shop/service-%04d", i)
	}
	return fmt.Sprintf("team-%02d/service-%04d", i/50, i)
}

// largeReading returns the nth reading of a node that knows many services with three ports each, and has refused 1,000
// names.
func largeReading(n, services int) reading.Reading {
	r := reading.Reading{Node: "node1", Time: time.Unix(int64(n*10), 0)}
	for i := range services {
		key := nameService(i)
		s := reading.Service{Key: key, Names: []string{fmt.Sprintf("service-%04d.shop.aether.internal", i)}, Addresses: []string{fmt.Sprintf("198.18.%d.%d", i/256, i%256)}, Default: 8080}
		for j, port := range []uint16{5432, 8080, 9090} {
			protocol := []string{"tcp", "http", "h2"}[j]
			s.Ports = append(s.Ports, reading.Port{Number: port, Protocol: protocol, Pods: 3, Ready: 3 - i%50/48})
			for caller := range 3 {
				call := traffic.Call{
					Caller: nameService((i + caller + 1) % max(services, 3)), Service: key, Port: fmt.Sprint(port), Protocol: protocol,
					Results: map[string]uint64{"200": uint64(n * (i + 1)), "503": uint64(n * (i % 40 / 39))},
				}
				for b := range 20 {
					call.Durations = append(call.Durations, traffic.Bucket{Seconds: float64(b+1) / 1000, Count: uint64(n * (i + 1) * min(b, 12) / 12)})
				}
				r.Calls = append(r.Calls, call)
			}
		}
		for pod := range 3 {
			s.Pods = append(s.Pods, reading.Pod{Name: fmt.Sprintf("service-%04d-%d", i, pod), Node: "node1", Address: "10.1.0.1", Ports: []reading.PodPort{{Number: 5432, Health: "healthy"}, {Number: 8080, Health: "healthy"}, {Number: 9090, Health: "unhealthy"}}})
		}
		r.Services = append(r.Services, s)
	}
	for i := range 1000 {
		r.Refusals = append(r.Refusals, traffic.Refusal{Caller: "shop/service-0001", Dialed: fmt.Sprintf("invented-%d.example", i), Reason: "no such name", Count: uint64(n)})
	}
	return r
}

// newTestServer returns a server that has read a node several times.
func newTestServer(readings ...reading.Reading) *Server {
	s := NewServer(Source{Command: "registrar"})
	var m reading.Mesh
	for _, r := range readings {
		m.Add([]reading.Reading{r}, nil)
	}
	s.updateView(&m)
	return s
}

func getPage(t *testing.T, s *Server, path string, edits ...func(*http.Request)) (status int, body string) {
	t.Helper()
	r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, path, nil)
	r.Host = "127.0.0.1:15074"
	for _, edit := range edits {
		edit(r)
	}
	w := httptest.NewRecorder()
	s.ServeHTTP(w, r)
	text, err := io.ReadAll(w.Result().Body)
	if err != nil {
		t.Fatal(err)
	}
	return w.Code, string(text)
}

// checkText checks that a page's text contains each of the given texts, and returns the text.
func checkText(t *testing.T, s *Server, path string, wants ...string) string {
	t.Helper()
	status, body := getPage(t, s, path)
	text := pagetext.ExtractText(body)
	for _, want := range wants {
		if status != http.StatusOK || !strings.Contains(text, want) {
			t.Errorf("%s has status %d, and lacks %q:\n%.6000s", path, status, want, text)
		}
	}
	return text
}

// A thousand services start from their namespaces. Each map says what it leaves out, keeps the failing edges, and is
// not crowded by refused calls to made-up names.
func TestThousandServices(t *testing.T) {
	t.Parallel()
	s := newTestServer(largeReading(1, 1000), largeReading(2, 1000))
	checkText(t, s, "/", "too large for one map", "shop 50", "team-19 50", " ms 1000 refused team-01", "Show 2900 more ports")
	if _, body := getPage(t, s, "/"); strings.Contains(body, `class="map`) || len(body) > 150<<10 {
		t.Errorf("the overview has a map, or %d bytes", len(body))
	}
	if _, body := getPage(t, s, "/?all=1"); strings.Count(body, "<tr") != 2+20+3000 {
		t.Errorf("all rows: %d", strings.Count(body, "<tr"))
	}
	_, body := getPage(t, s, "/?namespace=shop")
	edges := strings.Count(body, `<a class="edge `)
	checkText(t, s, "/?namespace=shop", fmt.Sprintf("The map leaves out %d edges", 450+18+1000-edges))
	if edges > maxEdges || strings.Count(body, `<a class="card `) > maxCards || strings.Count(body, `<a class="edge failing`) != 18 || strings.Count(body, `<a class="edge refused`) != maxStrays {
		t.Errorf("the map of a namespace has the wrong edges:\n%s", pagetext.ExtractText(body))
	}
	if text := checkText(t, s, "/service?name=team-10/service-0500", "service-0497", "service-0503"); strings.Contains(text, "leaves out") {
		t.Errorf("the map of a service is incomplete:\n%s", text)
	}
	if _, body := getPage(t, s, "/refused"); len(body) > 450*maxTableRows {
		t.Errorf("the refusals have %d bytes", len(body))
	}
	for _, query := range []string{"SERVICE-0039:90", "service-0039.shop.aether.internal:9090", "198.18.0.39:9090"} {
		if text := checkText(t, s, "/?q="+query, "shop/service-0039 9090 h2 3/3 3 12/s 2.4% 7.0 ms 12 ms anyone"); strings.Count(text, "/service-") != 1 {
			t.Errorf("%s is not found alone:\n%s", query, text)
		}
	}
	checkText(t, s, "/?order=failed", "Who may call shop/service-0039")
}

// Names are escaped, wherever they come from.
func TestNamesAreText(t *testing.T) {
	t.Parallel()
	const name = `"><script>alert(1)</script>`
	r := reading.Reading{
		Node: name, Time: time.Unix(1, 0), Problems: []string{name},
		Services:    []reading.Service{{Key: name, Names: []string{name}, Ports: []reading.Port{{Number: 1, Protocol: name}}, Pods: []reading.Pod{{Name: name, Node: name}}}},
		PodProblems: map[string][]string{name: {name}},
		Calls:       []traffic.Call{{Caller: name, Service: name, Port: name, Protocol: name, Results: map[string]uint64{name: 1}}},
		Refusals:    []traffic.Refusal{{Caller: name, Dialed: name, Reason: name}},
	}
	s := newTestServer(r)
	s.source.Check = func(context.Context) ([]check.Result, error) { return []check.Result{check.NewResult(name, name)}, nil }
	s.runChecks(t.Context())
	hostile := model.OutsideKey{Namespace: name, Caller: name, Kind: model.OutsideKind(name), Destination: name, Protocol: name}
	feedOutside(t, s, model.OutsideReport{Node: name, Problems: []string{name}, Calls: []model.OutsideCalls{{OutsideKey: hostile, OtherHosts: []string{name}}}})
	escaped := url.QueryEscape(name)
	for _, path := range []string{"/", "/refused", "/checks", "/plaintext", "/outside", "/outside?caller=" + escaped, "/service?name=" + escaped + "/" + escaped, "/?namespace=" + escaped, "/explain?caller=" + escaped + "&service=" + escaped + "&port=" + escaped, "/service?name=" + escaped, "/service?name=other" + escaped, "/?q=" + escaped + "&order=" + escaped} {
		if _, body := getPage(t, s, path); strings.Contains(body, "<script>") || strings.Contains(body, "ZgotmplZ") || !strings.Contains(body, "&lt;script&gt;") {
			t.Errorf("%s is not safe:\n%s", path, body)
		}
	}
}

// The console serves only its own pages, only under a loopback host, and is read-only.
func TestRequests(t *testing.T) {
	t.Parallel()
	s := newTestServer(largeReading(1, 1))
	host := func(name string) func(*http.Request) { return func(r *http.Request) { r.Host = name } }
	for _, tt := range []struct {
		path string
		edit func(*http.Request)
		want int
	}{
		{"/", host("localhost:15074"), http.StatusOK},
		{"/", host("[::1]:15074"), http.StatusOK},
		{"/", host("rebound.example:15074"), http.StatusForbidden},
		{"/", host("127.0.0.1.example"), http.StatusForbidden},
		{"/", func(r *http.Request) { r.Method = http.MethodPost }, http.StatusMethodNotAllowed},
		{"/style.css", host("127.0.0.1:15074"), http.StatusOK},
		{"/live.js", host("127.0.0.1:15074"), http.StatusOK},
		{"/templates/pages.html", host("127.0.0.1:15074"), http.StatusNotFound},
		{"/service?name=shop/other", host("127.0.0.1:15074"), http.StatusNotFound},
	} {
		if status, body := getPage(t, s, tt.path, tt.edit); status != tt.want {
			t.Errorf("%s: got %d, want %d: %s", tt.path, status, tt.want, body)
		}
	}
	if status, _ := getPage(t, NewServer(Source{}), "/"); status != http.StatusServiceUnavailable {
		t.Errorf("before the first reading: %d", status)
	}
}

// The calls of several nodes are summed, and one node supplies the services. A node that does not respond keeps its
// last state, but adds no rate. A node that has left the cluster is dropped.
func TestNodes(t *testing.T) {
	t.Parallel()
	read := func(node string, n int) reading.Reading {
		r := largeReading(n, 1)
		r.Node = node
		if node != "node1" {
			r.Services, r.Refusals = nil, nil
		}
		return r
	}
	var m reading.Mesh
	m.Add([]reading.Reading{read("node1", 1), read("node2", 1), read("node3", 1)}, nil)
	m.Add([]reading.Reading{read("node1", 2), read("node2", 2), read("node3", 2)}, nil)
	rate := func() float64 { return buildView(&m).services["shop/service-0000"].Ports[0].Rate() }
	if got := rate(); math.Abs(got-0.9) > 1e-9 { // 3 callers on each of 3 nodes, 0.1 calls per second
		t.Errorf("three nodes: %v calls per second", got)
	}
	m.Add([]reading.Reading{{Node: "node1", Problems: []string{"away"}}, read("node2", 3)}, nil)
	v := buildView(&m)
	if got := rate(); math.Abs(got-0.3) > 1e-9 || len(v.nodes) != 2 || v.nodes[0].Problems[0] != "away" || v.services["shop/service-0000"].Ports[0].Pods != 3 {
		t.Errorf("one away, one gone: %v calls per second, nodes %v", got, v.nodes)
	}
	m.Add([]reading.Reading{{Node: "node9", Problems: []string{"starting"}}}, nil)
	m.Add([]reading.Reading{read("node9", 4)}, nil)
	m.Add([]reading.Reading{read("node9", 5)}, nil)
	if got := rate(); math.Abs(got-0.3) > 1e-9 {
		t.Errorf("a node that answers at last: %v calls per second", got)
	}
	m.Add(nil, errors.New("no API server"))
	if v := buildView(&m); v.problem != "no API server" || v.services["shop/service-0000"].Ports[0].Measured {
		t.Errorf("without the Kubernetes API: %+v", v)
	}
}

// The server keeps polling the nodes and running the checks while it serves pages. The health is the verdict of the
// last checks, and is unknown if they have not run or cannot run.
func TestRun(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		readings, checks := 0, make(chan []check.Result)
		s := NewServer(Source{
			Read: func(context.Context) ([]reading.Reading, error) {
				readings++
				return []reading.Reading{largeReading(readings, 1)}, nil
			},
			Outside: func(context.Context) ([]model.OutsideReport, error) { return nil, nil },
			Check: func(context.Context) ([]check.Result, error) {
				if results := <-checks; results != nil {
					return results, nil
				}
				return nil, errors.New("no API server")
			},
		})
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go s.Run(ctx)
		synctest.Wait()
		checkText(t, s, "/", "Checks: unknown running", "Calls unknown Failed unknown Latency, p95 unknown Refused unknown", "8080 http 3/3 3 unknown unknown unknown unknown")
		time.Sleep(firstPollDelay)
		synctest.Wait()
		checkText(t, s, "/", "Calls 0.9/s Failed 0", "8080 http 3/3 3 0.3/s 0")
		for _, tt := range []struct {
			results       []check.Result
			verdict, want string
		}{
			{[]check.Result{{Name: "Envoy"}}, "healthy", "healthy no check found a problem 1 passed ok Envoy"},
			{[]check.Result{{Name: "Envoy"}, check.NewWarning("pods", "a typo")}, "warning", "warning a typo (pods) warning pods a typo 1 passed ok Envoy"},
			{[]check.Result{check.NewWarning("pods", "a typo"), {Name: "network", Problems: []check.Finding{{Cause: "dropped", Fix: "allow it"}}}}, "failing", "failed network dropped Fix allow it warning pods"},
			{nil, "unknown", "could not run: no API server"},
		} {
			checks <- tt.results
			time.Sleep(7 * time.Second)
			checkText(t, s, "/checks", "Checks: "+tt.verdict+" 7 s ago", tt.want)
		}
	})
}

// While a reading hangs, the pages say that their numbers are old.
func TestStaleView(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(largeReading(1, 1), largeReading(2, 1))
		want := "These numbers are from " + time.Now().Format(time.TimeOnly)
		if text := checkText(t, s, "/"); strings.Contains(text, want) {
			t.Errorf("new numbers are marked as old:\n%s", text)
		}
		time.Sleep(staleAfter)
		checkText(t, s, "/", want)
	})
}

// The pods of a node that has never responded may call any port, so all sums are lower bounds.
func TestUnreadNode(t *testing.T) {
	t.Parallel()
	s := NewServer(Source{})
	var m reading.Mesh
	for n := range 2 {
		m.Add([]reading.Reading{largeReading(n+1, 1), {Node: "node2", Problems: []string{"node2 is down"}}}, nil)
	}
	s.view.Store(buildView(&m))
	checkText(t, s, "/", "Calls ≥ 0.9/s", "8080 http 3/3 3 ≥ 0.3/s")
}

// A node's timestamp is displayed in the local time zone.
func TestTimeZone(t *testing.T) {
	t.Parallel()
	at := time.Unix(1000, 0)
	_, offset := at.Zone()
	s := newTestServer(reading.Reading{Node: "node1", Time: at.In(time.FixedZone("", offset+3600))})
	if _, body := getPage(t, s, "/checks"); !strings.Contains(body, "<time>"+at.Format(time.TimeOnly)) {
		t.Errorf("want %s:\n%s", at, body)
	}
}

// A node that does not respond keeps its services, but its rates are unknown, and every page shows the reason.
func TestNodeUnavailable(t *testing.T) {
	t.Parallel()
	s := newTestServer(largeReading(1, 1), largeReading(2, 1), reading.Reading{Node: "node1", Problems: []string{"no registrar answers"}})
	checkText(t, s, "/", "node1 no registrar answers", "Calls unknown Failed unknown", "shop/service-0000 8080 http 3/3 3 unknown unknown")
}

// An empty page says that there are no calls only if a node has reported that.
func TestEmptyOrUnknown(t *testing.T) {
	t.Parallel()
	none := traffic.Counters{Calls: []traffic.Call{}}
	idleNode := newTestServer(reading.Reading{Node: "node1", Time: time.Unix(1, 0), Counters: none}, reading.Reading{Node: "node1", Time: time.Unix(2, 0), Counters: none})
	silentNode := newTestServer(reading.Reading{Node: "node1", Problems: []string{"no response"}})
	for path, want := range map[string]string{"/": "No calls in the last few hours", "/refused": "No calls were refused", "/plaintext": "No pod has made"} {
		checkText(t, idleNode, path, want)
		if text := checkText(t, silentNode, path, "unknown until"); strings.Contains(text, want) {
			t.Errorf("%s says %q without a response", path, want)
		}
	}
}

// Plaintext calls mark their edge and their port, and their caller counts once. A port that is known only from
// successful calls to a pod's address is not shown as lacking pods.
func TestPlaintextCalls(t *testing.T) {
	t.Parallel()
	const from = `reporter="source",source_namespace="shop",source_service="client",destination_namespace="shop",`
	counters, err := traffic.Parse(strings.NewReader(`# TYPE portolan_requests_total counter
portolan_requests_total{` + from + `destination_service="web",port="80",protocol="http",code="200",mtls="false"} 11
portolan_requests_total{` + from + `destination_service="web",port="80",protocol="http",code="200"} 22
# TYPE portolan_connections_total counter
portolan_connections_total{` + from + `destination_service="redis",port="6379",protocol="tcp",code="-"} 3
`))
	if err != nil {
		t.Fatal(err)
	}
	web := reading.Service{Key: "shop/web", Ports: []reading.Port{{Number: 80, Protocol: "http", Pods: 3, Ready: 3}}, Pods: []reading.Pod{{Name: "shop/web-3", Plaintext: true}}}
	s := newTestServer(reading.Reading{Node: "node1", Time: time.Unix(1, 0), Services: []reading.Service{web}, Counters: counters})
	checkText(t, s, "/", "shop/web 80 http plaintext 3/3 1", "shop/redis 6379 tcp undeclared 1")
	checkText(t, s, "/service?name=shop/web", "shop/client shop/web:80 plaintext unknown unknown unknown unknown 33", "shop/web-3 plaintext")
	checkText(t, s, "/plaintext", "shop/client shop/web:80 plaintext unknown unknown unknown unknown 11")
}

// The types of the static files do not depend on the machine's table of suffixes.
func TestStaticTypes(t *testing.T) {
	t.Parallel()
	for file, want := range map[string]string{"/style.css": "text/css", "/live.js": "text/javascript"} {
		if err := mime.AddExtensionType(filepath.Ext(file), "text/plain"); err != nil {
			t.Fatal(err)
		}
		w := httptest.NewRecorder()
		NewServer(Source{}).ServeHTTP(w, httptest.NewRequest(http.MethodGet, "http://127.0.0.1:15074"+file, nil))
		if got := w.Header().Get("Content-Type"); !strings.HasPrefix(got, want) {
			t.Errorf("%s: got %q, want %q", file, got, want)
		}
	}
}
