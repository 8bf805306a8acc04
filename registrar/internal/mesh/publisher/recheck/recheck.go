// Package recheck chooses the clusters whose pooled connections a recent change of a policy or a label may block. Envoy forgets a
// cluster's ejections when it starts or stops replacing its connections, so all other clusters are left alone. A cluster is
// chosen whenever that cannot be decided.
package recheck

import (
	"context"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	// roundInterval is the time between two choices. One choice is not enough, because connections are opened until the network
	// plugin applies the change.
	roundInterval = 2 * time.Second
	// lookupTimeout limits the API requests of a round. It counts from when the round was due, so that slow rounds do not add up.
	// With roundInterval and model.MaxPolicyLookupDelay, it lets a change apply within 10 seconds.
	lookupTimeout = 3 * time.Second
)

// Source knows the recent changes.
type Source interface {
	ListPolicyChanges() model.PolicyChanges
	// FindChangedServers returns which of a namespace's pods may have begun to deny callers. It is called
	// concurrently for different namespaces.
	FindChangedServers(ctx context.Context, namespace string, pods []model.PodRef) map[model.PodRef]bool
}

// Config holds the parameters of Run.
type Config struct {
	Source   Source
	Relabels *Relabels
	// ListPods returns the pods of this node, and ListPeers the remote addresses of a pod's connections.
	ListPods  func() []model.Pod
	ListPeers func(model.Pod) ([]netip.AddrPort, error)
	// Apply passes the node's clusters to choose, and applies the names that it returns.
	Apply func(choose func([]model.PooledCluster) map[string]bool)
	Log   *slog.Logger
}

// Run follows the changes until ctx is canceled.
func Run(ctx context.Context, cfg Config) {
	c, rounds := chooser{Config: cfg}, time.Tick(roundInterval)
	for wasEmpty := true; ; {
		var due time.Time
		select {
		case <-ctx.Done():
			return
		case due = <-rounds:
		}
		changes, relabeled := cfg.Source.ListPolicyChanges(), cfg.Relabels.listRecent()
		isEmpty := changes.IsEmpty() && len(relabeled) == 0
		if !isEmpty || !wasEmpty {
			cfg.Apply(func(clusters []model.PooledCluster) map[string]bool {
				chosen := c.chooseByClients(changes.Clients, clusters)
				maps.Copy(chosen, c.chooseByServers(ctx, due.Add(lookupTimeout), changes.Servers, clusters))
				maps.Copy(chosen, chooseByLabels(relabeled, clusters))
				return chosen
			})
		}
		wasEmpty = isEmpty
	}
}

type chooser struct {
	Config

	// called holds the clusters to which each changed client has had a connection. They stay chosen while its connections close
	// and open, because each change of the choice replaces the cluster.
	called map[model.AttachmentKey]map[string]bool
}

// chooseByServers returns the clusters with an endpoint that may have begun to deny callers.
func (c *chooser) chooseByServers(ctx context.Context, deadline time.Time, namespaces []string, clusters []model.PooledCluster) map[string]bool {
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	byNamespace := map[string][]model.PooledCluster{}
	for _, cluster := range clusters {
		byNamespace[cluster.Namespace] = append(byNamespace[cluster.Namespace], cluster)
	}
	// The lookups run concurrently, so that one namespace's slow lookup does not use up the timeout of the others.
	names := make([][]string, len(namespaces))
	var lookups sync.WaitGroup
	for i, namespace := range namespaces {
		lookups.Go(func() { names[i] = c.chooseInNamespace(ctx, namespace, byNamespace[namespace]) })
	}
	lookups.Wait()
	chosen := map[string]bool{}
	for _, name := range slices.Concat(names...) {
		chosen[name] = true
	}
	return chosen
}

// chooseInNamespace is chooseByServers for the clusters of one namespace.
func (c *chooser) chooseInNamespace(ctx context.Context, namespace string, clusters []model.PooledCluster) (names []string) {
	isUnknown := func(p model.PodRef) bool { return p.Name == "" || p.Namespace != namespace }
	var pods []model.PodRef
	for _, cluster := range clusters {
		pods = append(pods, cluster.Pods...)
	}
	changed := c.Source.FindChangedServers(ctx, namespace, slices.DeleteFunc(pods, isUnknown))
	for _, cluster := range clusters {
		if slices.ContainsFunc(cluster.Pods, func(p model.PodRef) bool { return changed[p] || isUnknown(p) }) {
			names = append(names, cluster.Name)
		}
	}
	return names
}

// chooseByClients returns the clusters to which these pods have had a connection since they changed. Envoy opens a pod's
// connections to Services in the pod's network namespace, so the kernel knows them. Policies cannot select the clients of
// mesh hostnames.
func (c *chooser) chooseByClients(clients []model.PodRef, clusters []model.PooledCluster) map[string]bool {
	former, chosen := c.called, map[string]bool{}
	c.called = map[model.AttachmentKey]map[string]bool{}
	for _, pod := range c.ListPods() {
		if !pod.Services.HasListeners() || !slices.Contains(clients, model.PodRef{Namespace: pod.Namespace, Name: pod.Name}) {
			continue
		}
		called := map[string]bool{}
		isConnected := c.readConnections(pod)
		for _, cluster := range clusters {
			if former[pod.Key][cluster.Name] || slices.ContainsFunc(cluster.Targets, isConnected) {
				called[cluster.Name], chosen[cluster.Name] = true, true
			}
		}
		c.called[pod.Key] = called
	}
	return chosen
}

// readConnections returns a function that reports whether a pod may have a connection to an endpoint.
func (c *chooser) readConnections(pod model.Pod) func(target netip.AddrPort) bool {
	list, err := c.ListPeers(pod)
	if err != nil {
		c.Log.Warn("cannot list a pod's connections after a NetworkPolicy change", "pod", pod.Namespace+"/"+pod.Name, "error", err)
		return func(netip.AddrPort) bool { return true }
	}
	peers := make(map[netip.AddrPort]bool, len(list))
	for _, peer := range list {
		peers[peer] = true
	}
	return func(target netip.AddrPort) bool {
		address := target.Addr().Unmap()
		return peers[netip.AddrPortFrom(address, target.Port())] || peers[netip.AddrPortFrom(address, port.ServicesInbound)]
	}
}
