package daemon

import (
	"context"
	"errors"
	"os"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/admin"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/descriptors"
	nodemetrics "github.com/portolan-mesh/portolan/registrar/internal/envoy/metrics"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/usage"
)

// newUsageMonitor returns the monitor of the pods' connections, and adds it to d.shares. It uses d.pods only after Start.
func newUsageMonitor(d *daemon) *usage.Monitor {
	m := usage.New(usage.Config{
		Log: d.componentLogger("usage"), Shares: d.cfg.Shares, ListPods: func() []model.Pod { return d.pods.Pods() },
		FindPod:   func(key model.AttachmentKey) (model.Pod, error) { return d.pods.Check(key) },
		Envoy:     measuredEnvoy{d.cache.AcceptingNodes, nodemetrics.Config{Envoy: d.cfg.Cluster.EnvoyAdmin, Envoys: d.envoys, TrustDomain: d.cfg.Mesh.TrustDomain}},
		OldEnvoys: measuredOldEnvoys{d.cache}, SetHeld: d.records.setHeld,
		ListAccepted: d.sockets.ListAccepted, Reset: connection.ResetAll, SetLimits: d.records.setLimits,
		MeasureBacklog: connection.MeasureBacklog, ReadTCPMemory: func() (usage.TCPMemory, error) { return usage.ReadTCPMemory(os.DirFS("/")) },
	})
	d.shares = append(d.shares, m.ListExcesses)
	return m
}

// measuredEnvoy implements usage.Envoy.
type measuredEnvoy struct {
	listNodes func() []*corev3.Node
	metrics   nodemetrics.Config
}

// ReadHeap implements usage.Envoy. Two Envoys accept connections only briefly, and then the fuller heap counts.
func (e measuredEnvoy) ReadHeap(ctx context.Context) (fullest model.Heap, err error) {
	for _, node := range e.listNodes() {
		heap, err := readHeap(ctx, node)
		if err != nil {
			return model.Heap{}, err
		}
		if heap.Limit > 0 && heap.Used >= fullest.Used {
			fullest = heap
		}
	}
	return fullest, nil
}

// readHeap returns the zero value for an Envoy without a limit.
func readHeap(ctx context.Context, node *corev3.Node) (heap model.Heap, err error) {
	if heap.Limit = resource.HeapLimit(node); heap.Limit > 0 {
		heap.Used, err = admin.Socket(resource.AdminSocket(node)).ReadAllocated(ctx)
	}
	return heap, err
}

// ReadRequests implements usage.Envoy.
func (e measuredEnvoy) ReadRequests(ctx context.Context) (sent map[model.ServiceKey]uint64, received uint64, err error) {
	if e.metrics.Envoy == "" {
		return nil, 0, errors.New("the registrar runs without --envoy-admin-path")
	}
	return nodemetrics.New(e.metrics).ReadRequests(ctx)
}

// CountWorkers implements usage.Envoy.
func (e measuredEnvoy) CountWorkers(ctx context.Context) (int, error) {
	stats, err := e.metrics.FindEnvoy().Stats(ctx, `^server\.concurrency$`)
	return stats["server.concurrency"], err
}

// measuredOldEnvoys implements usage.OldEnvoys.
type measuredOldEnvoys struct{ cache *cache.Cache }

// List implements usage.OldEnvoys.
func (e measuredOldEnvoys) List() []string { return e.cache.ListDraining() }

// ReadHeap implements usage.OldEnvoys.
func (e measuredOldEnvoys) ReadHeap(ctx context.Context, socket string) (model.Heap, error) {
	for _, node := range e.cache.ListNodes() {
		if resource.AdminSocket(node) == socket {
			return readHeap(ctx, node)
		}
	}
	return model.Heap{}, nil
}

// ListSockets implements usage.OldEnvoys.
func (measuredOldEnvoys) ListSockets(ctx context.Context, socket string) (func(connection.Open) bool, error) {
	inodes, err := descriptors.ListSockets(ctx, socket)
	return func(c connection.Open) bool { return inodes[c.Inode()] }, err
}

// newFindingCollector returns a collector with a series for each pod that uses too much of a resource.
func newFindingCollector(list func() []usage.Finding) conditionCollector {
	const help = "1 while a pod is at its connection limit, or is the main cause of its namespace's excess of Envoy's heap, Envoy's CPU time or TCP memory."
	desc := prometheus.NewDesc("portolan_pod_overload", help, []string{"owner_namespace", "owner_pod", "resource"}, nil)
	return conditionCollector{desc, func() (series [][3]string) {
		for _, f := range list() {
			series = append(series, [3]string{f.Namespace, f.Pod, string(f.Resource)})
		}
		return series
	}}
}
