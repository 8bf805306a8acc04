package daemon

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"sync"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/service/accesslog/v3"
	runtimev3 "github.com/envoyproxy/go-control-plane/envoy/service/runtime/v3"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/rtds"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/podnames"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/usage"
	"github.com/portolan-mesh/portolan/registrar/internal/record"
	"github.com/portolan-mesh/portolan/registrar/internal/record/otlp"
)

// records tells Envoy which calls to record, and passes the records on.
type records struct {
	trustDomain string
	names       *podnames.Index
	runtime     *rtds.Layer
	exporter    *otlp.Exporter
	// node selects the calls that are exported. It does not change.
	node record.NodeSelection
	// consumers get every record. They are called concurrently, and must not block.
	consumers []func(record.Record)

	// mu guards the contents of the runtime layer. Envoy has only one such layer, so it also holds the pods' limits.
	mu       sync.Mutex
	watched  map[string]record.Shares
	counting podCounting
	// limits and held are by attachment ID.
	limits map[string]uint32
	held   map[string]usage.Held
	// hasLimits is false until the pods are restored. An earlier layer would remove the limits that Envoy has kept.
	hasLimits bool
}

func newRecords(d *daemon) (*records, error) {
	exporter, err := newExporter(d)
	if err != nil {
		return nil, err
	}
	r := &records{trustDomain: d.cfg.Mesh.TrustDomain, names: podnames.NewIndex(), runtime: rtds.NewLayer(), exporter: exporter, node: d.cfg.Telemetry.buildSelection()}
	r.limits = map[string]uint32{}
	r.consumers = append(r.consumers, exporter.Consume)
	d.shares = append(d.shares, exporter.ListExcesses)
	return r, nil
}

// selectPods replaces the shares of the pods that someone watches.
func (r *records) selectPods(pods map[string]record.Shares) error {
	return r.updateLayer(func() { r.watched = pods })
}

// setLimits implements usage.Config.SetLimits.
func (r *records) setLimits(changed map[string]uint32) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	for id, limit := range changed {
		if r.limits[id] = limit; limit == 0 {
			delete(r.limits, id)
		}
	}
	if err := r.sendLimitsLocked(slices.Collect(maps.Keys(changed))); err != nil || r.hasLimits {
		return err
	}
	r.hasLimits = true
	return r.sendLayerLocked()
}

// setHeld implements usage.Config.SetHeld.
func (r *records) setHeld(held map[string]usage.Held) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	ids := slices.AppendSeq(slices.Collect(maps.Keys(held)), maps.Keys(r.held))
	r.held = held
	return r.sendLimitsLocked(ids)
}

// sendLimitsLocked replaces the parts of the pods with these IDs.
func (r *records) sendLimitsLocked(ids []string) error {
	parts := make(map[string]*runtimev3.Runtime, len(ids))
	for _, id := range ids {
		if parts[id] = nil; r.limits[id] > 0 {
			parts[id] = resource.BuildConnectionLimit(id, r.limits[id], r.held[id])
		}
	}
	return r.runtime.SetParts(parts)
}

func (r *records) updateLayer(change func()) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	change()
	return r.sendLayerLocked()
}

func (r *records) sendLayerLocked() error {
	if !r.hasLimits {
		return nil
	}
	selection := record.Selection{Node: r.node, Pods: r.watched, CountsByPod: r.counting.isOn()}
	return r.runtime.Set(resource.RecordsRuntime(selection))
}

func (r *records) receive(m *accesslogv3.StreamAccessLogsMessage) {
	for _, call := range resource.ParseRecords(m, r.trustDomain) {
		r.nameRemotePod(&call)
		for _, consume := range r.consumers {
			consume(call)
		}
	}
}

// nameRemotePod names a party that Envoy knows only by its certificate: a caller, or the server of raw TCP to a pod IP.
func (r *records) nameRemotePod(call *record.Record) {
	party := &call.Source
	if call.Direction == record.Outbound {
		party = &call.Destination
		if dialed, err := netip.ParseAddrPort(call.Dialed); err != nil || call.Request != nil || dialed.Addr().Unmap().String() != party.Address {
			return
		}
	}
	if address, err := netip.ParseAddr(party.Address); err == nil {
		party.Service = cmp.Or(r.names.Find(address, party.Identity), party.Service)
	}
}
