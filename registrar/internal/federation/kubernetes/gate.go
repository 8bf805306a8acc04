package kubernetes

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/mesh/projection"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	// unreadyDelay is how long a service waits for the nodes before the status shows the reason.
	unreadyDelay = 5 * time.Second
	// silentNodeTimeout is how long a service waits for a node that does not respond. It is short because
	// a firewall or the metricsAddress setting can make that permanent.
	silentNodeTimeout = 15 * time.Second
	// closedPortTimeout is how long a service waits for a node that reports a port as not open, so that one
	// broken node cannot block exports. The kubelet takes up to two minutes to mount a peer's new roots.
	closedPortTimeout = 3 * time.Minute
)

// gate holds back a service with new exported ports until every node's ingress accepts connections to them.
type gate struct {
	poll    func(ctx context.Context) []NodeReport
	log     *slog.Logger
	waiting map[model.ServiceKey]*waitingService
	// released has the exported ports of each service's last released version.
	released map[model.ServiceKey][]string
	// offered has that version, if it has exported ports.
	offered map[model.ServiceKey]projection.Served
}

type waitingService struct {
	service projection.Served
	// added are the exported ports that were not released yet.
	added []string
	since time.Time
	// reported is the last reason that was passed on in Served.Unready.
	reported string
}

func newGate(poll func(ctx context.Context) []NodeReport, log *slog.Logger) *gate {
	return &gate{
		poll: poll, log: log, waiting: map[model.ServiceKey]*waitingService{}, released: map[model.ServiceKey][]string{},
		offered: map[model.ServiceKey]projection.Served{},
	}
}

// holdServices replaces the waiting versions of services. Only another new port restarts the timeouts of a service.
func (g *gate) holdServices(services []projection.Served) {
	for _, s := range services {
		w := &waitingService{service: s, added: sortedDifference(HashExportedPorts(s), g.released[s.Key]), since: time.Now()}
		if former := g.waiting[s.Key]; former != nil && len(sortedDifference(w.added, former.added)) == 0 {
			w.since = former.since
		}
		g.waiting[s.Key] = w
	}
}

// releaseIdentities returns the last released versions of the services that have new identities, with these added. No node has to
// prepare for an identity, and the peers cannot call its pods until they know it.
func (g *gate) releaseIdentities(services []projection.Served) (out []projection.Served) {
	for _, s := range services {
		last, ok := g.offered[s.Key]
		all := slices.Compact(slices.Sorted(slices.Values(slices.Concat(last.Identities, s.Identities))))
		if ok && len(s.Exports) > 0 && len(all) > len(last.Identities) {
			last.Identities = all
			g.offered[s.Key], out = last, append(out, last)
		}
	}
	return out
}

// markReleased marks the ports of services as already offered.
func (g *gate) markReleased(services []projection.Served) {
	for _, s := range services {
		g.released[s.Key] = sortedDifference(HashExportedPorts(s), nil)
	}
}

// sortedDifference returns the elements of list that are not in sorted, sorted.
func sortedDifference(list, sorted []string) []string {
	return slices.DeleteFunc(slices.Sorted(slices.Values(list)), func(id string) bool {
		_, found := slices.BinarySearch(sorted, id)
		return found
	})
}

// releaseServices returns the services that may be offered now, and those with a new reason to wait in Unready.
func (g *gate) releaseServices(ctx context.Context) []projection.Served {
	var out []projection.Served
	var reports []NodeReport
	polled := false
	for _, key := range slices.SortedFunc(maps.Keys(g.waiting), model.ServiceKey.Compare) {
		w := g.waiting[key]
		if len(w.added) > 0 && !polled {
			reports, polled = g.poll(ctx), true
		}
		reason, timeout := w.findObstacle(reports)
		if waited := time.Since(w.since); waited < timeout {
			if waited >= unreadyDelay && reason != w.reported {
				s := w.service
				s.Unready, w.reported = reason, reason
				out = append(out, s)
			}
			continue
		}
		if reason != "" {
			g.log.Warn("offering a service without confirmation from all nodes", "service", key, "reason", reason)
		}
		delete(g.waiting, key)
		g.offered[key] = w.service
		if g.released[key] = sortedDifference(HashExportedPorts(w.service), nil); len(g.released[key]) == 0 {
			delete(g.released, key)
			delete(g.offered, key)
		}
		out = append(out, w.service)
	}
	return out
}

// findObstacle returns why the service must wait and the timeout for that reason, or zero values.
func (w *waitingService) findObstacle(reports []NodeReport) (reason string, timeout time.Duration) {
	var closed, silent []string
	for _, r := range reports {
		switch {
		case !slices.ContainsFunc(w.added, func(id string) bool { return !r.Open[id] }):
		case r.Err != nil:
			silent = append(silent, r.Node)
		default:
			closed = append(closed, r.Node)
		}
	}
	switch {
	case len(closed) > 0:
		return fmt.Sprintf("a port is not open on %s; kubectl portolan status NODE shows why", describeNodes(closed)), closedPortTimeout
	case len(silent) > 0:
		return fmt.Sprintf("no response from the registrar's metrics port on %s", describeNodes(silent)), silentNodeTimeout
	}
	return "", 0
}

func describeNodes(nodes []string) string {
	if len(nodes) == 1 {
		return nodes[0]
	}
	return fmt.Sprintf("%s and %d more", slices.Min(nodes), len(nodes)-1)
}
