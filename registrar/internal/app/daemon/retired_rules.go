package daemon

import (
	"context"
	"errors"
	"slices"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/host/destinations"
)

// oldRuleSweeps is for how many sweep intervals in a row every connected Envoy must have had the module, before the rules
// of v0.6.0 are removed. That is 10 minutes by default. An Envoy of v0.6.0 that is only disconnected returns much sooner. After
// its exit, the kernel keeps its sockets for a few minutes if their readers are slow, and those streams need the rules too.
const oldRuleSweeps = 60

// retireOldRules removes the rules with which v0.6.0 resets cut streams and keeps early responses, once no Envoy needs them.
// They do not harm an Envoy with the module, and a registrar of v0.6.0 restores them after a rollback.
func retireOldRules(ctx context.Context, d *daemon) {
	ticker := time.NewTicker(d.cfg.SweepInterval)
	defer ticker.Stop()
	for awaitOnlyModules(ctx, ticker.C, d.cache.ListNodes) {
		// The pin goes first, because a plugin of v0.6.0 adds the table only while the pin exists.
		err := destinations.RemoveAbortProgram(destinations.Dir(d.cfg.NetnsDir))
		for _, pod := range d.pods.Pods() {
			if !d.capture.Gone(pod) {
				err = errors.Join(err, capture.RemoveRetiredTables(pod.Netns))
			}
		}
		if err == nil {
			return
		}
		d.log.Warn("cannot remove the rules of v0.6.0; trying again later", "error", err)
	}
}

// awaitOnlyModules waits for oldRuleSweeps ticks in a row at which Envoys are connected and all have the module. It returns
// false if ctx is canceled first.
func awaitOnlyModules(ctx context.Context, ticks <-chan time.Time, listNodes func() []*corev3.Node) bool {
	for count := 0; count < oldRuleSweeps; {
		select {
		case <-ctx.Done():
			return false
		case <-ticks:
		}
		count++
		if nodes := listNodes(); len(nodes) == 0 || slices.ContainsFunc(nodes, func(n *corev3.Node) bool { return !resource.HasModule(n) }) {
			count = 0
		}
	}
	return true
}
