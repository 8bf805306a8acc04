package source

import (
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/rest"
	clienttesting "k8s.io/client-go/testing"

	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/recheck"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Nodes that see a change at the same moment list its pods at different times, each once, and never from a stale cache.
func TestLookupsAreSpread(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := make([]changingSource, 100)
		for i := range nodes {
			nodes[i] = newChangingSource(t)
			nodes[i].set(fmt.Sprintf(ingressPolicy, "a"), true)
		}
		for second, listed := 1, 0; second <= int(model.MaxPolicyLookupDelay/time.Second); second++ {
			time.Sleep(time.Second) // fake time
			before := listed
			listed = 0
			for _, s := range nodes {
				s.FindChangedServers(t.Context(), "shop", []model.PodRef{{Namespace: "shop", Name: "a"}, {Namespace: "shop", Name: "b"}})
				listed += len(s.api.Actions())
			}
			if listed-before > 60 { // eight standard deviations above a quarter
				t.Errorf("%d of %d nodes listed the pods in second %d", listed-before, len(nodes), second)
			}
		}
		for _, s := range nodes {
			s.wantServers("ab", "a", 1)
			if options := s.api.Actions()[0].(clienttesting.ListActionImpl).ListOptions; options.ResourceVersion != "" {
				t.Fatalf("the list accepts stale pods: %+v", options)
			}
		}
	})
}

// silentServer is an API server that never responds.
type silentServer struct{}

func (silentServer) RoundTrip(r *http.Request) (*http.Response, error) {
	<-r.Context().Done()
	return nil, r.Context().Err()
}

// A deny applies within the documented 10 seconds, with one second left for the watch and for Envoy. That holds on every node, even
// if the policy keeps changing and the API server does not respond. It also holds for a failed-over port, to which only an
// egress policy applies.
func TestDenyAppliesInTime(t *testing.T) {
	t.Parallel()
	// Each node has its own bubble. The race detector can crash when two goroutines of one bubble receive from expired
	// tickers at the same time (https://go.dev/issue/78156).
	for node := range 200 {
		synctest.Test(t, func(t *testing.T) {
			s := newChangingSource(t)
			readChosen := s.startRecheck()
			time.Sleep(time.Duration(node) * 10 * time.Millisecond) // fake time; the change comes at any point of a round
			s.setPolicy("other", readPolicy(parsePolicies(t, "["+fmt.Sprintf(ingressPolicy, "a")+"]")[0]), true)
			for range 9 {
				s.set("{policyTypes: [Ingress, Egress], podSelector: {matchLabels: {app: a}}}", true)
				time.Sleep(time.Second)
			}
			if got, want := readChosen(), "failed-over other shop"; got != want {
				t.Errorf("node %d chose the clusters %q, want %q", node, got, want)
			}
		})
	}
}

// startRecheck runs the rounds of a node whose pod a has called both namespaces and a peer's ingress. The result returns the names
// of the chosen clusters.
func (s changingSource) startRecheck() (readChosen func() string) {
	s.t.Helper()
	var err error
	if s.cfg.Namespaces, err = metadata.NewForConfig(&rest.Config{Host: "api.invalid", Transport: silentServer{}, QPS: -1}); err != nil {
		s.t.Fatal(err)
	}
	s.onPod(&corev1.Pod{Namespace: "shop", Name: "a", Labels: map[string]string{"app": "a"}})
	ingress := []netip.AddrPort{netip.MustParseAddrPort("203.0.113.10:15443")}
	clusters := []model.PooledCluster{{Name: "failed-over", Namespace: "shop", Targets: ingress}}
	for _, namespace := range []string{"shop", "other"} {
		clusters = append(clusters, model.PooledCluster{Name: namespace, Namespace: namespace, Pods: []model.PodRef{{Namespace: namespace, Name: "a"}}})
	}
	var mu sync.Mutex
	var chosen map[string]bool
	go recheck.Run(s.t.Context(), recheck.Config{
		Source: s.Source, Relabels: &recheck.Relabels{}, Log: slog.New(slog.DiscardHandler),
		ListPods: func() []model.Pod {
			return []model.Pod{{Namespace: "shop", Name: "a", Services: model.PodServices{State: model.ServicesOn}}}
		},
		ListPeers: func(model.Pod) ([]netip.AddrPort, error) { return ingress, nil },
		Apply: func(choose func([]model.PooledCluster) map[string]bool) {
			names := choose(clusters)
			mu.Lock()
			defer mu.Unlock()
			chosen = names
		},
	})
	return func() string {
		mu.Lock()
		defer mu.Unlock()
		return strings.Join(slices.Sorted(maps.Keys(chosen)), " ")
	}
}
