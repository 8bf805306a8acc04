package recheck

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// round is the node's state during one round, and the clusters that must be chosen.
type round struct {
	name    string
	changes model.PolicyChanges
	// server is the pod that a changed policy selects, and peer the connection of every local pod.
	server, peer, want string
}

type script struct{ atomic.Pointer[round] }

func (s *script) ListPolicyChanges() model.PolicyChanges { return s.Load().changes }

func (s *script) FindChangedServers(_ context.Context, namespace string, _ []model.PodRef) map[model.PodRef]bool {
	return map[model.PodRef]bool{{Namespace: namespace, Name: s.Load().server}: true}
}

func (s *script) listPeers(model.Pod) ([]netip.AddrPort, error) {
	peer, err := netip.ParseAddrPort(s.Load().peer)
	if err != nil {
		return nil, errors.New("no access to the pod")
	}
	return []netip.AddrPort{peer}, nil
}

// A cluster is chosen only if a change selects one of its pods or a client that is connected to it, or if that is unknown.
func TestChoice(t *testing.T) {
	t.Parallel()
	newCluster := func(namespace, name, pod string, targets ...netip.AddrPort) model.PooledCluster {
		return model.PooledCluster{Name: name, Namespace: namespace, Pods: []model.PodRef{{Namespace: namespace, Name: pod}}, Targets: targets}
	}
	clusters := []model.PooledCluster{
		newCluster("shop", "pay", "pay-1", netip.MustParseAddrPort("10.1.0.1:8080")), newCluster("shop", "hostname", "pay-1"),
		newCluster("shop", "stock", "stock-1", netip.MustParseAddrPort("10.1.0.2:8080")), newCluster("ops", "manual", ""),
	}
	pods := []model.Pod{{Namespace: "ops", Name: "job", Services: model.PodServices{State: model.ServicesOn}}}
	shop, job := model.PolicyChanges{Servers: []string{"shop"}}, model.PolicyChanges{Clients: []model.PodRef{{Namespace: "ops", Name: "job"}}}
	synctest.Test(t, func(t *testing.T) {
		var s script
		var chosen atomic.Pointer[string]
		go Run(t.Context(), Config{
			Source: &s, Relabels: &Relabels{}, ListPods: func() []model.Pod { return pods }, ListPeers: s.listPeers, Log: slog.New(slog.DiscardHandler),
			Apply: func(choose func([]model.PooledCluster) map[string]bool) {
				chosen.Store(new(strings.Join(slices.Sorted(maps.Keys(choose(clusters))), " ")))
			},
		})
		for _, r := range []round{
			{name: "no pod selected", changes: shop, server: "other"},
			{name: "server", changes: shop, server: "pay-1", want: "hostname pay"},
			{name: "endpoint without a pod", changes: model.PolicyChanges{Servers: []string{"ops"}}, server: "other", want: "manual"},
			{name: "other client", changes: model.PolicyChanges{Clients: []model.PodRef{{Namespace: "shop", Name: "job"}}}, peer: "10.1.0.1:8080"},
			{name: "other port", changes: job, peer: "10.1.0.1:5432"},
			{name: "late connection", changes: job, peer: "10.1.0.1:8080", want: "pay"},
			{name: "closed connection, and port 15009", changes: job, peer: "10.1.0.2:15009", want: "pay stock"},
			{name: "expired", peer: "10.1.0.1:8080"},
			{name: "next change", changes: job, peer: "10.1.0.1:5432"},
			{name: "unknown connections", changes: job, want: "pay stock"},
		} {
			s.Store(&r)
			time.Sleep(roundInterval) // fake time
			synctest.Wait()
			if got := *chosen.Load(); got != r.want {
				t.Errorf("%s: got %q, want %q", r.name, got, r.want)
			}
		}
	})
}

// slowSource never finishes its lookup for ops. Like the real source, it counts all pods as changed after the timeout.
type slowSource struct{ Source }

func (slowSource) FindChangedServers(ctx context.Context, namespace string, pods []model.PodRef) map[model.PodRef]bool {
	if namespace == "ops" {
		<-ctx.Done()
	}
	return map[model.PodRef]bool{pods[0]: ctx.Err() != nil}
}

// One namespace's slow lookup does not replace another namespace's clusters.
func TestSlowLookup(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		namespaces := []string{"ops", "shop"}
		var clusters []model.PooledCluster
		for _, namespace := range namespaces {
			clusters = append(clusters, model.PooledCluster{Name: namespace, Namespace: namespace, Pods: []model.PodRef{{Namespace: namespace, Name: "web"}}})
		}
		c := chooser{Source: slowSource{}}
		if got := c.chooseByServers(t.Context(), time.Now().Add(lookupTimeout), namespaces, clusters); !got["ops"] || got["shop"] {
			t.Errorf("got %v, want only ops", got)
		}
	})
}
