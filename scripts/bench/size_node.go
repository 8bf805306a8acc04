package main

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/endpoint/v1alpha1"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const (
	// meshPorts are the ports of every service.
	meshPorts = "5432=tcp,8080,8081,9090=h2"
	// localServices is the number of services to which the node's pods belong.
	localServices = 10
	// remoteReplicas is the number of endpoints of every other service.
	remoteReplicas = 3
)

// meshNode is a cluster whose node has nodePods pods with mesh names. The pods listen on all their ports. Each pod
// declares a different service as its upstream, which costs as much as calling it.
type meshNode struct {
	*cluster

	bin string
	// client is the pod that resolves hostnames.
	client *node.Pod
	// services is the number of services in the mesh.
	services int
	// started is when the last pod or the registrar started.
	started time.Time
}

func localAnnotations(pod int) map[string]string {
	return map[string]string{"endpoint.aether.io/service": fleetName(pod % localServices), "endpoint.aether.io/ports": meshPorts}
}

func startMeshNode(tb testing.TB, r *rig) *meshNode {
	tb.Helper()
	n := &meshNode{cluster: startCluster(tb, r, 2), bin: r.bin, services: localServices}
	for i := range nodePods {
		annotations := localAnnotations(i)
		annotations[annotation.KeyUpstreams] = fleetName(localServices+i) + "." + labeled
		n.client = n.addPod(tb, unlabeled, fmt.Sprintf("pod-%d", i), annotations)
		for _, port := range []int{5432, 8080, 8081, 9090} {
			listenIn(tb, n.client, port)
		}
	}
	n.started = time.Now()
	return n
}

// growTo adds services until the mesh has this many, and waits until the node has applied them.
func (n *meshNode) growTo(tb testing.TB, services int) {
	tb.Helper()
	n.addServices(tb, services-n.services, remoteReplicas)
	n.awaitNewestName(tb)
	n.awaitQuiet(tb)
}

// addServices writes the records of new services, whose healthy pods are on nodes that do not exist.
func (n *meshNode) addServices(tb testing.TB, count, replicas int) {
	tb.Helper()
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: writers}}
	defer client.CloseIdleConnections()
	group, ctx := errgroup.WithContext(tb.Context())
	group.SetLimit(writers)
	for i := range count * replicas {
		record := buildRecord(n.services+i/replicas, i%replicas)
		record.Spec.Port, record.Spec.Ports, record.Spec.Health = 8080, meshPorts, v1alpha1.Healthy
		group.Go(func() error { return putRecord(ctx, client, n.Server.EtcdURL(), record) })
	}
	must(tb, group.Wait())
	n.services += count
}

// awaitNewestName waits until a pod resolves the service that was added last. Publishing the hostname is the last
// step of adding a service.
func (n *meshNode) awaitNewestName(tb testing.TB) {
	tb.Helper()
	resolver := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return node.Dial(ctx, n.client.Netns, network, net.JoinHostPort(node.ResolverIP, "53"))
	}}
	name := fleetName(n.services-1) + "." + labeled + ".aether.internal."
	wait.For(tb, func() string {
		sleep(tb, 200*time.Millisecond) // frequent queries would add to the CPU time of mesh DNS
		if _, err := resolver.LookupNetIP(tb.Context(), "ip4", name); err != nil {
			return err.Error()
		}
		return ""
	})
}

// sleep fails the row if it is interrupted.
func sleep(tb testing.TB, d time.Duration) {
	tb.Helper()
	select {
	case <-time.After(d):
	case <-tb.Context().Done():
		tb.Fatal(tb.Context().Err())
	}
}
