package reading

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
)

// served describes a pod's requests during one interval. Its fast requests take up to 5 ms, and its slow requests about 1 s.
type served struct{ fast, slow, failed uint64 }

func readPods(second int64, pods ...served) Reading {
	r := Reading{Node: "node1", Time: time.Unix(second, 0), ByPodSince: time.Unix(1, 0), Calls: []traffic.Call{}}
	s := Service{Key: "shop/web", Ports: []Port{{Number: 80, Protocol: "http"}}}
	for i, p := range pods {
		name, all := fmt.Sprint("shop/web-", i), p.fast+p.slow
		s.Pods, r.Workloads = append(s.Pods, Pod{Name: name, Ports: []PodPort{{Number: 80, Target: 8080}}}), append(r.Workloads, Workload{Pod: name})
		r.ByPod = append(r.ByPod, traffic.Call{
			Service: name, Port: "8080", Protocol: "http", Results: map[string]uint64{"200": all - p.failed, "500": p.failed},
			Durations: []traffic.Bucket{{Seconds: 0.005, Count: p.fast}, {Seconds: 0.85, Count: p.fast}, {Seconds: 1, Count: all}, {Seconds: 1, Count: all}},
		})
	}
	r.Services = []Service{s}
	return r
}

func formatOutliers(pods ...served) string {
	var m Mesh
	m.Add([]Reading{readPods(10, make([]served, len(pods))...)}, nil)
	m.Add([]Reading{readPods(20, pods...)}, nil)
	var out []string
	for _, o := range m.MeasurePods().Outliers {
		out = append(out, o.Pod+" "+string(o.Kind))
	}
	return strings.Join(out, ", ")
}

// A pod is an outlier only if it differs much from its replicas, in enough requests.
func TestOutliers(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		pods []served
		want string
	}{
		"slow":                 {[]served{{fast: 10}, {slow: 10}}, "shop/web-1 slow"},
		"sometimes slow":       {[]served{{fast: 200}, {fast: 160, slow: 40}}, "shop/web-1 slow"},
		"slow with few calls":  {[]served{{fast: 300}, {slow: 6}}, "shop/web-1 slow"},
		"failing":              {[]served{{fast: 60, failed: 20}, {fast: 60}}, "shop/web-0 failing"},
		"failing fast":         {[]served{{fast: 60, failed: 60}, {slow: 60}}, "shop/web-0 failing"},
		"one of each":          {[]served{{fast: 60}, {slow: 60}, {fast: 60, failed: 60}}, "shop/web-2 failing, shop/web-1 slow"},
		"all slow":             {[]served{{slow: 60}, {slow: 60}}, ""},
		"all failing":          {[]served{{fast: 6000, failed: 2000}, {fast: 6000, failed: 3000}}, ""},
		"rare failures":        {[]served{{fast: 6000, failed: 100}, {fast: 6000}}, ""},
		"few calls":            {[]served{{fast: 1000}, {slow: 4, failed: 4}}, ""},
		"few calls of replica": {[]served{{fast: 2}, {slow: 1000}}, ""},
		"idle replica":         {[]served{{}, {slow: 60, failed: 60}}, ""},
	} {
		if got := formatOutliers(tt.pods...); got != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}

// Equal replicas whose requests are slow or fail at random are not outliers.
func TestOutliersIgnoreNoise(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		pods, calls, share := make([]served, 2+random.IntN(3)), 1+random.IntN(100), random.Float64()/2
		for i := range pods {
			for range calls {
				if pods[i].fast++; random.Float64() < share {
					pods[i].fast, pods[i].slow = pods[i].fast-1, pods[i].slow+1
				}
				if random.Float64() < share {
					pods[i].failed++
				}
			}
		}
		if got := formatOutliers(pods...); got != "" {
			t.Errorf("%+v has the outliers %s", pods, got)
		}
	}
}

// A pod's rate is unknown unless Envoy has counted it during the whole interval, and under its own name.
func TestUnknownPodRates(t *testing.T) {
	t.Parallel()
	for name, edit := range map[string]func(*Reading){
		"not started":  func(r *Reading) { r.ByPodSince, r.ByPod = time.Time{}, nil },
		"paused":       func(r *Reading) { r.ByPodSince = r.Time },
		"silent Envoy": func(r *Reading) { r.Counters = traffic.Counters{} },
		"no name": func(r *Reading) {
			r.Services[0].Pods[0].Name, r.Workloads[0].Pod, r.ByPod[0].Service = "shop/", "shop/", "shop/"
		},
	} {
		var m Mesh
		for _, r := range []Reading{readPods(10, served{}), readPods(20, served{fast: 10})} {
			edit(&r)
			m.Add([]Reading{r}, nil)
		}
		stats, pod := m.MeasurePods(), m.Services[0].Pods[0]
		received, _ := stats.FindReceived(&m.Services[0], pod, pod.Ports[0])
		if _, isKnown := stats.FindSent(pod.Name); isKnown || received.Measured {
			t.Errorf("%s: a rate is known", name)
		}
	}
}

// A pod that has two records, such as a StatefulSet's pod and its successor, is not compared with itself.
func TestOutlierWithTwoRecords(t *testing.T) {
	t.Parallel()
	var m Mesh
	for _, r := range []Reading{readPods(10, served{}, served{}), readPods(20, served{fast: 60}, served{slow: 60})} {
		r.Services[0].Pods = append(r.Services[0].Pods, r.Services[0].Pods[1])
		m.Add([]Reading{r}, nil)
	}
	if got := m.MeasurePods().Outliers; len(got) != 1 {
		t.Errorf("got the outliers %v, want shop/web-1", got)
	}
}
