package console

import (
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

// readReplicas returns the nth reading of two Services with the same healthy, slow and failing pod. Only the second is called.
func readReplicas(n uint64) reading.Reading {
	r := reading.Reading{Node: "node1", Time: time.Unix(int64(10*n), 0), ByPodSince: time.Unix(1, 0)}
	s := reading.Service{Key: "shop/all", Ports: []reading.Port{{Number: 80, Protocol: "http", Pods: 4, Ready: 4}, {Number: 81, Protocol: "tcp", Pods: 4, Ready: 4}}}
	for _, name := range []string{"shop/api-1", "shop/api-2", "shop/api-3", "shop/api-4"} {
		ports := []reading.PodPort{{Number: 80, Target: 8080, Health: "healthy"}, {Number: 81, Target: 5432, Health: "healthy"}}
		s.Pods = append(s.Pods, reading.Pod{Name: name, Node: "node1", Address: "10.0.0.1", Ports: ports})
	}
	serve := func(pod, result string, fast uint64) {
		r.Workloads = append(r.Workloads, reading.Workload{Pod: pod})
		r.ByPod = append(r.ByPod, traffic.Call{
			Service: pod, Port: "8080", Protocol: "http", Results: map[string]uint64{result: 60 * n},
			Durations: []traffic.Bucket{{Seconds: 0.01, Count: fast * n}, {Seconds: 0.9, Count: fast * n}, {Seconds: 1, Count: 60 * n}, {Seconds: 1, Count: 60 * n}},
		})
	}
	serve("shop/api-1", "200", 60)
	serve("shop/api-2", "200", 0)
	serve("shop/api-3", "503", 60)
	r.PodProblems = map[string][]string{"shop/api-1": {"its annotation is misspelled"}}
	r.Services = []reading.Service{s, s}
	r.Services[1].Key = "shop/api"
	r.Calls = []traffic.Call{{
		Caller: "shop/web", Service: "shop/api", Port: "80", Protocol: "http",
		Results: map[string]uint64{"200": 120 * n, "503": 60 * n}, Failures: map[outcome.Failure]uint64{outcome.ServerError: 60 * n},
	}}
	return r
}

// A port that one slow pod has slowed down has only that pod's row.
func TestSlowPodExplainsPort(t *testing.T) {
	t.Parallel()
	s, mesh := NewServer(Source{}), reading.Mesh{}
	for n := range uint64(30) {
		r := readReplicas(n + 1)
		all, fast := 180*(n+1), 180*min(n+1, 20)+120*(max(n+1, 20)-20)
		r.Calls[0].Results = map[string]uint64{"200": all}
		r.Calls[0].Durations = []traffic.Bucket{{Seconds: 0.01, Count: fast}, {Seconds: 0.9, Count: fast}, {Seconds: 1, Count: all}, {Seconds: 1, Count: all}}
		mesh.Add([]reading.Reading{r}, nil)
		s.updateView(&mesh)
	}
	if text := checkText(t, s, "/", "slow pod shop/api-2", "The port's p95 rose from"); strings.Contains(text, "slow shop/api:80") {
		t.Errorf("the port has another row:\n%s", text)
	}
}

// The overview names a slow and a failing pod once, and the service's page has each pod's numbers.
func TestPodOutliers(t *testing.T) {
	t.Parallel()
	s := newTestServer(readReplicas(1), readReplicas(2))
	text := checkText(t, s, "/", "failing pod shop/api-3 100% of its requests fail, but 0% on the other pods of shop/api:80",
		"slow pod shop/api-2 its p95 is 995 ms, but 10 ms on the other pods of shop/api:80")
	if strings.Count(text, "on the other pods") != 2 || strings.Contains(text, "note") {
		t.Errorf("a pod is listed twice:\n%s", text)
	}
	checkText(t, s, "/service?name=shop/all",
		"p95 shop/api-2 node1 10.0.0.1 80→8080 slow 6.0/s 0 950 ms 995 ms 81→5432 healthy - shop/api-3 node1 10.0.0.1 80→8080 failing 6.0/s 100%",
		"shop/api-1 node1 10.0.0.1 80→8080 healthy 6.0/s 0 5.0 ms 9.5 ms 81→5432 healthy - its annotation is misspelled",
		"shop/api-4 node1 10.0.0.1 80→8080 healthy unknown unknown unknown unknown")
}

// A card's tooltip does not attribute one pod's failures to the service.
func TestCardNamesOutlier(t *testing.T) {
	t.Parallel()
	if _, body := getPage(t, newTestServer(readReplicas(1), readReplicas(2)), "/"); !strings.Contains(body, "<title>shop/api-3: 100% of its requests fail") {
		t.Errorf("the card does not name the pod:\n%s", body)
	}
}

// A service's page explains the uneven load of a sticky port.
func TestStickyPort(t *testing.T) {
	t.Parallel()
	second := readReplicas(2)
	second.Services[0].Ports[0].Settings = setting.Balancing{Algorithm: "cookie:Route", Sticky: model.Stickiness{Key: "cookie Route"}}.Describe()
	checkText(t, newTestServer(readReplicas(1), second), "/service?name=shop/all", "Port 80: sticky by cookie Route; each value keeps its pod, so uneven load is expected; requests without it go to random pods.")
}

// The map and the tables have both numbers of a port, and the filter finds either.
func TestBothPortNumbers(t *testing.T) {
	t.Parallel()
	s := newTestServer(shopReading(1), shopReading(2))
	checkText(t, s, "/service?name=shop/cart", "80→8080 http 1/1 ready", "80→8080 http refused 1/1 1", "shop/cart-1 node1 80→8080")
	for _, query := range []string{"cart:80", "cart:8080"} {
		checkText(t, s, "/?q="+query, "shop/cart 80→8080 http")
	}
}

// A few errors of a dependency, which are only a note, do not hide a pod that fails all of its requests.
func TestNoteHidesNoFailingPod(t *testing.T) {
	t.Parallel()
	read := func(n uint64) reading.Reading {
		r := readReplicas(n)
		flow := traffic.Flow{Caller: "shop/api", Service: "shop/votes", Port: "80"}
		r.Calls = append(r.Calls, countCalls(n, flow, 0.01, map[string]uint64{"200": 970, "500": 30}))
		return r
	}
	s := newTestServer(read(1), read(2))
	checkText(t, s, "/", "failing pod shop/api-3", "note shop/api → shop/votes:80")
	if _, body := getPage(t, s, "/service?name=shop/api"); !strings.Contains(body, `class="tile failing"`) {
		t.Error("the pod's failures look like a note")
	}
}

// The table counts the pods that are healthy and have no requests.
func TestIdlePodsAreCounted(t *testing.T) {
	t.Parallel()
	read := func(n uint64) reading.Reading {
		r := readReplicas(n)
		for suffix := range strings.FieldsSeq("a b c d e f unhealthy misspelled") {
			pod := reading.Pod{Name: "shop/idle-" + suffix, Node: r.Node, Ports: []reading.PodPort{{Number: 80, Target: 8080, Health: "healthy"}}}
			if suffix == "unhealthy" {
				pod.Ports[0].Health = suffix
			}
			r.Services[1].Pods = append(r.Services[1].Pods, pod)
			r.Workloads = append(r.Workloads, reading.Workload{Pod: pod.Name})
		}
		r.PodProblems["shop/idle-misspelled"] = []string{"its annotation is misspelled"}
		return r
	}
	s := newTestServer(read(1), read(2))
	checkText(t, s, "/service?name=shop/api", "shop/api-4", "shop/idle-unhealthy", "shop/idle-misspelled", "Show 6 idle pods")
	checkText(t, s, "/service?name=shop/api&all=1", "shop/idle-f")
}
