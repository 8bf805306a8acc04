package publisher

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/kick"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// podPorts keeps the running pods' captures in sync with the catalog: which TCP ports exist, and which have a healthy
// pod. Only the pods that do not use the port map have to be changed.
type podPorts struct {
	// changed wakes runPortSync.
	changed kick.Signal
	// complete is set once the table contains all saved services. Programming an incomplete table would remove
	// ports that pods use. Guarded by Publisher.mu.
	complete bool
	// stale is set if the pods need a round although the table has not changed.
	stale atomic.Bool

	// busy is held while the pods are programmed. It guards the fields below.
	busy sync.Mutex
	// program sets the ports of all running pods; nil until SyncPods is called.
	program func()
	// programmed is nameTable.tcpChanges at the start of the last round.
	programmed int
}

// portsDelayFactor limits the CPU time spent on endpoint changes. After a round over all pods that took t, the next
// round waits portsDelayFactor*t and covers all changes made in between. The first change after an idle period is
// never delayed.
const portsDelayFactor = 10

// SyncPods sets the function that programs the TCP port sets of the running
// pods; it may block. Call SyncPods before Run.
func (p *Publisher) SyncPods(program func()) {
	p.ports.busy.Lock()
	defer p.ports.busy.Unlock()
	p.ports.program = program
}

// RenewPods reprograms the ports of all running pods and the port map, which may be outdated after a restart. Call it
// once the pods are restored.
func (p *Publisher) RenewPods() {
	p.portMap.busy.Lock()
	p.portMap.restored, p.portMap.auditDue = true, true
	p.portMap.busy.Unlock()
	p.writePortMap() // a new map has no closed ports yet, and the next ADD needs them
	p.renewPodPorts()
}

func (p *Publisher) renewPodPorts() {
	p.ports.stale.Store(true)
	p.ports.changed.Send()
}

// TCPPorts returns the sorted addresses and ports of raw TCP, for the pods that do not use the port map. The caller
// must not change the slice.
func (p *Publisher) TCPPorts() []model.TCPPort {
	p.mu.Lock()
	defer p.mu.Unlock()
	fitted := p.dns.leftOut == 0
	ports := p.dns.tcpPorts()
	if fitted && p.dns.leftOut > 0 {
		p.log.Error("too many tcp ports in the mesh; connections to the excess ports fail",
			"most", cniv1.MaxTCPPorts, "left_out", p.dns.leftOut,
			"hint", "declare fewer ports as tcp; the ports of per-pod names are dropped first")
	}
	return ports
}

// wakePorts wakes runPortMap and runPortSync after a change. The caller holds mu.
func (p *Publisher) wakePorts() {
	p.ports.complete = p.ports.complete || p.synced && len(p.pending) == 0
	if p.ports.complete && (len(p.dns.unmapped) > 0 || !p.portMap.started) {
		p.portMap.changed.Send()
		p.ports.changed.Send()
	}
}

// runPortSync programs the pods whenever a TCP port is added, removed, opened or closed, until ctx is canceled.
func (p *Publisher) runPortSync(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-p.ports.changed:
		}
		took := p.setPodPorts()
		select {
		case <-ctx.Done():
			return
		case <-time.After(portsDelayFactor * took):
		}
	}
}

// setPodPorts writes the port map and programs the pods if the ports have changed. When it returns, the pods capture
// the ports that the catalog had at the time of the call. It returns the time that it spent on the pods.
func (p *Publisher) setPodPorts() time.Duration {
	p.ports.busy.Lock()
	defer p.ports.busy.Unlock()
	p.mu.Lock()
	complete, changes := p.ports.complete, p.dns.tcpChanges
	p.mu.Unlock()
	p.writePortMap()
	if !complete || p.ports.program == nil || !p.ports.stale.Swap(false) && p.ports.programmed == changes {
		return 0
	}
	begin := p.cfg.Now()
	p.ports.program()
	p.ports.programmed = changes
	return p.cfg.Now().Sub(begin)
}
