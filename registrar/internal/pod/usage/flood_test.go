package usage

import (
	"slices"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Only a pod with many connections that dominates a busy Envoy is reported as a flood.
func TestFlood(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		connections int
		ops, shop   uint64
		want        []string
	}{
		"flood":           {512, 4000, 100, []string{"warned cpu-time ops/load-1"}},
		"quiet Envoy":     {512, 3000, 100, nil},
		"few connections": {16, 4000, 100, nil},
		"minority":        {512, 2000, 3000, nil},
	} {
		t.Run(name, func(t *testing.T) {
			runOnNode(t, model.SharesWarn, func(n *testNode) {
				n.addPod("ops/load-0", 0)
				n.addPod("ops/load-1", 0, buildHTTP(tt.connections))
				n.addPod("shop/web", 0, buildHTTP(2))
				n.edit(func() { n.rates[n.pods[0].Service], n.rates[n.pods[2].Service] = tt.ops, tt.shop })
				n.setHeap(10, surveyInterval)
				if got := n.ListUsage()[0]; got.Pod != "load-1" || got.Requests != nil {
					n.t.Errorf("after one survey, the busiest pod is %+v", got)
				}
				n.setHeap(10, surveyInterval)
				n.want(tt.want...)
				got := n.ListUsage()
				load := got[slices.IndexFunc(got, func(u model.PodUsage) bool { return u.Pod == "load-1" })]
				if *load.Requests != float64(tt.ops) || load.Outbound != tt.connections || len(load.Exceeds) != len(tt.want) || got[2].Pod != "load-0" {
					n.t.Errorf("the usage is %+v", got)
				}
			})
		})
	}
}

// Envoy is busy at a rate for each worker, or at a lower rate if requests wait. Even with enforced shares, the pod is only
// named, because a busy ingress controller looks the same.
func TestBusyEnvoy(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		workers, unread int
		rate            uint64
		isBusy          bool
	}{
		"one worker":                {1, 0, 2500, true},
		"four workers":              {4, 0, 7500, false},
		"four busy workers":         {4, 0, 8500, true},
		"ingress controller":        {2, minFloodQueue, 2000, true},
		"short queue":               {2, minFloodQueue - 1, 2000, false},
		"workers that lack the CPU": {4, 300, 1500, false},
	} {
		t.Run(name, func(t *testing.T) {
			runOnNode(t, model.SharesEnforce, func(n *testNode) {
				sockets := buildHTTP(512)
				for i := range tt.unread {
					sockets[i].HasUnread = true
				}
				n.addPod("ops/ingress", 0, sockets)
				n.addPod("shop/web", 0)
				n.edit(func() { n.workers, n.rates[n.pods[0].Service] = tt.workers, tt.rate })
				n.setHeap(10, 5*time.Minute)
				if tt.isBusy {
					n.want("warned cpu-time ops/ingress")
				} else {
					n.want()
				}
			})
		})
	}
}
