package publisher

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/kick"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/kube"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/sleep"
)

// Ports keeps the running pods' captures in sync with the catalog: which TCP ports exist, and which have a healthy
// pod. It writes the node's port map, and programs the sets of the pods that do not use the map.
//
// Its locks are taken in the order programming, portMap.busy, mu.
type Ports struct {
	log *slog.Logger
	now func() time.Time
	// kickPods wakes runPodSync, and kickMap wakes runMapSync.
	kickPods, kickMap kick.Signal
	// stale is set if the pods need a round, because the table or the usability of the port map has changed.
	stale atomic.Bool

	// programming is held while the pods are programmed. It guards program.
	programming sync.Mutex
	// program sets the ports of all running pods; nil until SyncPods is called.
	program func()

	portMap portMap

	// mu guards the fields below. It is never held while the kernel is programmed, so Publisher.mu may be held when
	// it is taken.
	mu    sync.Mutex
	table tcpTable
	// complete is set once the table contains all saved services. Programming an incomplete table would remove
	// ports that pods use.
	complete bool
}

func newPorts(kernel kube.Destinations, log *slog.Logger, now func() time.Time) *Ports {
	return &Ports{
		log: log, now: now, kickPods: kick.New(), kickMap: kick.New(), table: newTCPTable(),
		portMap: portMap{kernel: kernel, started: make(chan struct{})},
	}
}

// update applies the changed services atomically, because an address can move from one service to another.
func (p *Ports) update(changed map[model.ServiceKey]tcpService, complete bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for key, s := range changed {
		if p.table.set(key, s) {
			p.stale.Store(true)
		}
	}
	p.complete = complete
	if complete && (len(p.table.unmapped) > 0 || !p.portMap.isStarted()) {
		p.kickMap.Send()
		p.kickPods.Send()
	}
}

// portsDelayFactor limits the CPU time spent on endpoint changes. After a round over all pods that took t, the next
// round waits portsDelayFactor*t and covers all changes made in between. The first change after an idle period is
// never delayed.
const portsDelayFactor = 10

// SyncPods sets the function that programs the TCP port sets of the running
// pods; it may block. Call SyncPods before Publisher.Run.
func (p *Ports) SyncPods(program func()) {
	p.programming.Lock()
	defer p.programming.Unlock()
	p.program = program
}

// RenewPods reprograms the ports of all running pods and the port map, which may be outdated after a restart. Call it
// once the pods are restored.
func (p *Ports) RenewPods() {
	p.portMap.busy.Lock()
	p.portMap.restored, p.portMap.auditDue = true, true
	p.portMap.busy.Unlock()
	p.writePortMap() // a new map has no closed ports yet, and the next ADD needs them
	p.renewPodPorts()
}

func (p *Ports) renewPodPorts() {
	p.stale.Store(true)
	p.kickPods.Send()
}

// list returns the contents of a pod's sets.
func (p *Ports) list() []model.TCPPort {
	p.mu.Lock()
	defer p.mu.Unlock()
	fitted := p.table.leftOut == 0
	ports := p.table.tcpPorts()
	if fitted && p.table.leftOut > 0 {
		p.log.Error("too many tcp ports in the mesh; connections to the excess ports fail",
			"limit", cniv1.MaxTCPPorts, "dropped", p.table.leftOut,
			"hint", "declare fewer ports as tcp; the ports of per-pod names are dropped first")
	}
	return ports
}

// runPodSync programs the pods whenever a TCP port is added, removed, opened or closed, until ctx is canceled.
func (p *Ports) runPodSync(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-p.kickPods:
		}
		took := p.flush()
		if !sleep.For(ctx, portsDelayFactor*took) {
			return
		}
	}
}

// flush writes the port map and programs the pods if the ports have changed. When it returns, the pods capture
// the ports that the catalog had at the time of the call. It returns the time that it spent on the pods.
func (p *Ports) flush() time.Duration {
	p.programming.Lock()
	defer p.programming.Unlock()
	p.mu.Lock()
	complete := p.complete // read first, so that no round precedes the first write of the port map
	p.mu.Unlock()
	p.writePortMap()
	if !complete || p.program == nil || !p.stale.Swap(false) {
		return 0
	}
	begin := p.now()
	p.program()
	return p.now().Sub(begin)
}
