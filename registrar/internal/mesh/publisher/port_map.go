package publisher

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/kube"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// portMapAuditInterval is how often the whole port map is compared with the table, to repair another process's changes.
const portMapAuditInterval = time.Minute

// portMap is the state of the node's port map, in which the pods' rules look up TCP ports.
type portMap struct {
	// kernel is nil if the node has no port map.
	kernel kube.Destinations
	// ready is set by the first write, and cleared if a write fails.
	ready atomic.Bool
	// started is closed once the first write has succeeded or failed.
	started chan struct{}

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

func (m *portMap) isStarted() bool {
	select {
	case <-m.started:
		return true
	default:
		return false
	}
}

// AwaitMap waits until the first write of the port map has succeeded or failed.
func (p *Ports) AwaitMap(ctx context.Context) error {
	select {
	case <-p.portMap.started:
	case <-ctx.Done():
	}
	if !p.portMap.isStarted() {
		return fmt.Errorf("the port map is not written yet (%w)", ctx.Err())
	}
	return nil
}

// runMapSync writes every change to the port map until ctx is canceled. It is not paced, because a write costs only as
// much as the change.
func (p *Ports) runMapSync(ctx context.Context) {
	audit := time.NewTicker(portMapAuditInterval)
	defer audit.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-p.kickMap:
		case <-audit.C:
			p.portMap.busy.Lock()
			p.portMap.auditDue = true
			p.portMap.busy.Unlock()
		}
		p.writePortMap()
	}
}

// writePortMap brings the port map up to date, or gives it up. It does nothing while the table is incomplete.
func (p *Ports) writePortMap() {
	m := &p.portMap
	m.busy.Lock()
	defer m.busy.Unlock()
	p.mu.Lock()
	if !p.complete {
		p.mu.Unlock()
		return
	}
	changes, first := p.table.takeMapChanges(), !m.isStarted()
	p.mu.Unlock()
	if m.kernel != nil && !m.failed {
		if !m.restored {
			maps.DeleteFunc(changes, func(_ netip.AddrPort, d model.Destination) bool { return d != model.ToMeshTCP })
		}
		var err error
		if first || len(changes) > 0 {
			err = m.kernel.Update(changes)
		}
		if m.restored && (m.auditDue || err != nil) {
			m.auditDue, err = false, p.replacePortMap()
		}
		p.recordPortMapResult(err)
	}
	if first {
		close(m.started)
	}
}

// replacePortMap makes the port map equal to the table. The caller holds portMap.busy.
func (p *Ports) replacePortMap() error {
	p.mu.Lock()
	p.table.takeMapChanges() // all includes them
	all := p.table.listMapEntries()
	p.mu.Unlock()
	return p.portMap.kernel.Replace(all)
}

// recordPortMapResult moves the pods to the port map after the first write, and back to sets after a failure. The caller
// holds portMap.busy.
func (p *Ports) recordPortMapResult(err error) {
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
