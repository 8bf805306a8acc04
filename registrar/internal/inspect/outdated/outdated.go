// Package outdated finds and resets the connections that Envoy would carry differently, or not at all, if they were opened
// again: those of an old Envoy, those of a pod that has left the mesh, and raw TCP to a port that has become HTTP.
package outdated

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"slices"
	"sync"

	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/admin"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/handover"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/bypass"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
)

// Envoys describes the node's old Envoys. *handover.Manager implements it.
type Envoys interface {
	ListOld() []handover.OldEnvoy
	ListConnections(ctx context.Context, socket string) ([]handover.Connections, error)
}

// Finder inspects this node. It is safe for concurrent use.
type Finder struct {
	Envoys Envoys
	Pods   func() []model.Pod
	// FindWorkload is bypass.Finder.FindWorkload.
	FindWorkload  func(model.Pod) string
	LookupAddress func(netip.Addr) (services.AddressView, bool)
	Destinations  Destinations
}

// Selector selects connections by their pod. The zero value includes the ingress.
type Selector struct {
	bypass.Selector

	// OnlyRaw selects only the raw TCP connections to HTTP ports. The report counts the others as kept.
	OnlyRaw bool
}

// DescribeOldEnvoys returns the old Envoys, the oldest first.
func (f Finder) DescribeOldEnvoys(ctx context.Context) (out []status.OldEnvoy) {
	for _, e := range f.Envoys.ListOld() {
		all, err := f.Envoys.ListConnections(ctx, e.Admin)
		old := status.OldEnvoy{
			Name: admin.Socket(e.Admin).Name(), Admin: e.Admin, Release: e.Release, Since: e.Since, Problem: text.ErrorText(err),
			IsLastAllowed: e.IsLastAllowed, IsFromPrevious: e.IsFromPrevious,
			Closing: status.Closing{Start: e.Closing.Start, End: e.Closing.End, Reason: string(e.Closing.Reason), IsDeadline: e.Closing.Reason == handover.HasDeadline},
		}
		for _, c := range all {
			if h := f.describeHolder(c); h.Connections > 0 {
				old.Holders = append(old.Holders, h)
			}
		}
		out = append(out, old)
	}
	return out
}

// List returns the connections of the selected pods.
func (f Finder) List(ctx context.Context, s Selector) status.BypassReport {
	return f.visitGroups(ctx, s, func(group) error { return nil })
}

// Reset is like List, and resets the connections.
func (f Finder) Reset(ctx context.Context, s Selector) status.BypassReport {
	return f.visitGroups(ctx, s, group.reset)
}

// group holds a pod's connections on one outdated path.
type group struct {
	handover.Connections

	// oldEnvoy is a name, and target is set for raw TCP to an HTTP port. A pod that has left the mesh has neither.
	oldEnvoy string
	target   rawTarget
}

func (g group) describePath() string {
	switch {
	case g.oldEnvoy != "":
		return "old Envoy " + g.oldEnvoy
	case g.target != rawTarget{}:
		return "raw TCP to " + g.target.text
	}
	return "Envoy, after leaving the mesh"
}

// reset spares the requests in progress. An old Envoy needs no such care, because it closes each HTTP connection
// after its response.
func (g group) reset() error {
	if g.oldEnvoy != "" {
		return g.ResetAll()
	}
	return inbound.CutBetweenRequests(g.Pod.Netns, g.Accepted, g.Dialed)
}

// visitGroups lists all groups before it visits one, because a reset can close another pod's connections.
func (f Finder) visitGroups(ctx context.Context, s Selector, visit func(group) error) (report status.BypassReport) {
	groups := f.listRawGroups(s.Selector, &report)
	isRaw := map[uint32]bool{} // by inode, because an old Envoy can hold such connections too
	for _, g := range groups {
		for _, o := range g.Accepted {
			isRaw[o.Inode()] = true
		}
	}
	for _, g := range f.listGroups(ctx, s.Selector, &report) {
		if g.Accepted = slices.DeleteFunc(g.Accepted, func(o connection.Open) bool { return isRaw[o.Inode()] }); s.OnlyRaw {
			report.Kept += len(g.ListStreams())
		} else {
			groups = append(groups, g)
		}
	}
	errs := make([]error, len(groups))
	var visiting sync.WaitGroup // each may wait for a pause
	for i, g := range groups {
		visiting.Go(func() { errs[i] = visit(g) })
	}
	visiting.Wait()
	for i, g := range groups {
		if err := errs[i]; err != nil {
			report.Problems = append(report.Problems, fmt.Sprintf("%s may still have outdated connections: %v", g, err))
		} else if h := f.describeHolder(g.Connections); h.Connections > 0 {
			report.Outdated = append(report.Outdated, status.Outdated{Holder: h, Path: g.describePath()})
		}
	}
	return report
}

// listGroups returns the groups of old Envoys, and of pods that have left. It adds the inspected pods and its problems to the report.
func (f Finder) listGroups(ctx context.Context, s bypass.Selector, report *status.BypassReport) (groups []group) {
	listed := map[uint32]bool{} // by inode, because a pod that has left can also hold an old Envoy
	for _, e := range f.Envoys.ListOld() {
		all, err := f.Envoys.ListConnections(ctx, e.Admin)
		if err != nil {
			report.Problems = append(report.Problems, fmt.Sprintf("cannot list the connections of the old Envoy %s: %v", admin.Socket(e.Admin).Name(), err))
		}
		for _, c := range all {
			if s == (bypass.Selector{}) || c.Pod != nil && s.Selects(*c.Pod, f.FindWorkload(*c.Pod)) {
				groups = append(groups, group{Connections: c, oldEnvoy: admin.Socket(e.Admin).Name()})
			}
			for _, o := range c.Accepted {
				listed[o.Inode()] = true
			}
		}
	}
	for _, p := range bypass.CompactSandboxes(f.Pods()) {
		if !s.Selects(p, f.FindWorkload(p)) {
			continue
		}
		c, err := listLeftBehind(p, listed)
		if err != nil {
			report.Problems = append(report.Problems, fmt.Sprintf("%s may have outdated connections: %v", c, err))
			continue
		}
		report.Pods++
		groups = append(groups, group{Connections: c})
	}
	return groups
}

// listLeftBehind returns the connections to and from Services and pod IPs that Envoy still carries for a pod without the label.
// Calls to mesh hostnames do not depend on the label, so it omits them, and their hops from the pod's own address.
func listLeftBehind(p model.Pod, omitted map[uint32]bool) (handover.Connections, error) {
	c := handover.Connections{Pod: &p}
	if p.Services.State != model.ServicesStandby {
		return c, nil
	}
	open, err := connection.List(p.Netns)
	if errors.Is(err, fs.ErrNotExist) {
		return c, nil
	}
	for _, o := range open {
		staysInPod := o.Remote.Addr().IsLoopback() || slices.Contains(p.Addresses, o.Remote.Addr())
		switch {
		case o.Inode() == 0 || omitted[o.Inode()]:
		case o.HasListener && slices.Contains(p.Services.ListPorts(), o.Local.Port()):
			c.Accepted = append(c.Accepted, o)
		case o.HasMark(capture.SourceMark) || o.HasMark(capture.Mark) && !staysInPod:
			c.Dialed = append(c.Dialed, o)
		}
	}
	return c, err
}

func (f Finder) describeHolder(c handover.Connections) status.Holder {
	h := status.Holder{Connections: len(c.ListStreams())}
	if c.Pod != nil {
		h.Namespace, h.Pod, h.Workload = c.Pod.Namespace, c.Pod.Name, f.FindWorkload(*c.Pod)
		h.Caller = c.Pod.Namespace + "/" + c.Pod.ReportedName()
	}
	return h
}
