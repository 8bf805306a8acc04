package handover

import (
	"context"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
)

// The listeners of v0.6.0 have other socket options, and no inputs by which Envoy could keep them. Envoy replaces their sockets,
// which resets the handshakes in progress unless the kernel migrates them. A call to a pod IP would fail, because it has no
// second attempt. A call to a mesh hostname can fail too, because all of the node's listeners are replaced together.

// socketReplacementDelay is how long after acknowledging a listener Envoy may still close its old sockets.
const socketReplacementDelay = 5 * time.Second

// ExpectNewSockets makes the kernel migrate handshakes in every pod. Call it before Envoy gets its first listeners.
func (m *Manager) ExpectNewSockets() { m.setMigration(enableMigration) }

// AwaitNewSockets reverses ExpectNewSockets once the Envoys have applied their configuration, unless ctx is canceled first.
func (m *Manager) AwaitNewSockets(ctx context.Context) {
	check := time.NewTicker(socketReplacementDelay)
	defer check.Stop()
	for isConfigured := false; !isConfigured; {
		envoys := m.cfg.Envoys.Envoys()
		isConfigured = slices.ContainsFunc(envoys, func(e cache.Envoy) bool { return e.Missing == "" })
		select {
		case <-ctx.Done():
			return
		case <-check.C:
		}
	}
	m.closing.Lock()
	defer m.closing.Unlock()
	m.resetMigration()
}
