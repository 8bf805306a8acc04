package publisher

import (
	"context"
	"maps"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/kick"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// portMapAuditInterval is how often the whole port map is compared with the table, to repair another process's changes.
const portMapAuditInterval = time.Minute

// portMap is the state of the node's port map, in which the pods' rules look up TCP ports.
type portMap struct {
	// changed wakes runPortMap.
	changed kick.Signal
	// ready is set by the first write, and cleared if a write fails.
	ready atomic.Bool
	// started is set once the first write has succeeded or failed. Guarded by Publisher.mu.
	started bool

	// busy is held while the map is written. It guards the fields below.
	busy sync.Mutex
	// failed is set if the map is unusable. The pods then use their own sets until the process exits.
	failed bool
	// restored is set once the node's pods are restored. Until then the table may lack their services and
	// endpoints, so the ports that an earlier process opened are neither deleted nor closed.
	restored bool
	// auditDue is set if the next write must compare all entries.
	auditDue bool
}

// IsPortMapReady reports whether the port map holds the mesh's TCP ports. Otherwise each pod needs TCPPorts.
func (p *Publisher) IsPortMapReady() bool { return p.portMap.ready.Load() }

// AwaitPortMap waits until IsPortMapReady has its lasting result.
func (p *Publisher) AwaitPortMap(ctx context.Context) error {
	return p.awaitChange(ctx, func() string {
		if p.portMap.started {
			return ""
		}
		return "the port map is not written yet"
	})
}

// runPortMap writes every change to the port map until ctx is canceled. It is not paced, because a write costs only as
// much as the change.
func (p *Publisher) runPortMap(ctx context.Context) {
	audit := time.NewTicker(portMapAuditInterval)
	defer audit.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-p.portMap.changed:
		case <-audit.C:
			p.portMap.busy.Lock()
			p.portMap.auditDue = true
			p.portMap.busy.Unlock()
		}
		p.writePortMap()
	}
}

// writePortMap brings the port map up to date, or gives it up. It does nothing while the table is incomplete.
func (p *Publisher) writePortMap() {
	m := &p.portMap
	m.busy.Lock()
	defer m.busy.Unlock()
	p.mu.Lock()
	if !p.ports.complete {
		p.mu.Unlock()
		return
	}
	changes, first := p.dns.takeMapChanges(), !m.started
	p.mu.Unlock()
	if p.cfg.PortMap != nil && !m.failed {
		if !m.restored {
			maps.DeleteFunc(changes, func(_ netip.AddrPort, d model.Destination) bool { return d != model.ToMeshTCP })
		}
		var err error
		if first || len(changes) > 0 {
			err = p.cfg.PortMap.Update(changes)
		}
		if m.restored && (m.auditDue || err != nil) {
			m.auditDue, err = false, p.replacePortMap()
		}
		p.recordPortMapResult(err)
	}
	if first {
		p.mu.Lock()
		defer p.mu.Unlock()
		m.started = true
		p.notifyWaiters()
	}
}

// replacePortMap makes the port map equal to the table. The caller holds portMap.busy.
func (p *Publisher) replacePortMap() error {
	p.mu.Lock()
	p.dns.takeMapChanges() // all includes them
	all := p.dns.listMapEntries()
	p.mu.Unlock()
	return p.cfg.PortMap.Replace(all)
}

// recordPortMapResult moves the pods to the port map after the first write, and back to sets after a failure. The caller
// holds portMap.busy.
func (p *Publisher) recordPortMapResult(err error) {
	p.portMap.failed = err != nil
	wasReady := p.portMap.ready.Swap(err == nil)
	switch {
	case err == nil && wasReady:
		return
	case err == nil:
		p.log.Info("tcp ports are captured with the node's port map")
	case wasReady:
		p.log.Error("cannot write the port map; tcp ports are captured with sets in each pod", "error", err,
			"hint", "fix the cause and restart the registrar, because sets need more CPU time")
	default:
		p.log.Warn("port map is unavailable; tcp ports are captured with sets in each pod", "error", err,
			"hint", "sets need more CPU time in a mesh with many tcp ports")
	}
	p.renewPodPorts()
}
