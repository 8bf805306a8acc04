package handover

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/descriptors"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// NodeNetns is the node's network namespace. Only locked threads leave it, and the main thread can be one of them.
const NodeNetns = "/proc/thread-self/ns/net"

// CutFunc is inbound.Cut.
type CutFunc func(netns string, connections, dialed []connection.Open) (int, error)

// Connections are the sockets that an Envoy has in one pod, or on the node for the ingress.
type Connections struct {
	// Pod is nil for the ingress.
	Pod *model.Pod
	// Accepted come from the pod's own clients and from its callers. Envoy forwards them on Dialed.
	Accepted, Dialed []connection.Open

	cut CutFunc
}

// ListConnections returns the connections of the Envoy with this admin socket, for each pod that has some. The result is
// valid even with an error, which names the pods that are missing.
func (m *Manager) ListConnections(ctx context.Context, admin string) ([]Connections, error) {
	inodes, err := descriptors.ListSockets(ctx, admin)
	if err != nil {
		return nil, err
	}
	var all []Connections
	add := func(pod *model.Pod, netns string) error {
		open, err := connection.List(netns)
		c := Connections{Pod: pod, cut: m.cfg.Cut}
		for _, o := range open {
			switch {
			case !inodes[o.Inode()]:
			case c.isAccepted(o):
				c.Accepted = append(c.Accepted, o)
			default:
				c.Dialed = append(c.Dialed, o)
			}
			delete(inodes, o.Inode()) // the attachments of one sandbox share their sockets
		}
		if len(c.Accepted)+len(c.Dialed) > 0 {
			all = append(all, c)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("%s: %w", c, err)
		}
		return nil
	}
	for _, p := range m.cfg.Pods() {
		err = errors.Join(err, add(&p, p.Netns))
	}
	err = errors.Join(err, add(nil, NodeNetns))
	return all, err
}

// isAccepted reports whether one of Envoy's sockets comes from a listener. A pod's ports are fixed, and the successor
// listens at the ingress's addresses.
func (c Connections) isAccepted(o connection.Open) bool {
	if c.Pod == nil {
		return o.HasListener
	}
	return slices.Contains([]uint16{port.MeshHTTP, port.MeshTCP, port.MeshInbound}, o.Local.Port()) || slices.Contains(c.Pod.Services.ListPorts(), o.Local.Port())
}

// String names the pod or the ingress.
func (c Connections) String() string {
	if c.Pod == nil {
		return "the ingress"
	}
	return "pod " + c.Pod.Namespace + "/" + c.Pod.Name
}

// ListStreams returns one socket for each connection that Envoy forwards. A reset of that socket reaches both
// applications as a reset. For the ingress it is the dialed one, because the ingress would end its TLS cleanly.
func (c Connections) ListStreams() []connection.Open {
	if c.Pod == nil {
		return c.Dialed
	}
	return c.Accepted
}

// Reset resets some of the sockets that ListConnections has returned, and returns how many were still open.
func (c Connections) Reset(selected []connection.Open) (int, error) {
	if c.Pod == nil {
		return connection.ResetAll(NodeNetns, selected)
	}
	return c.cut(c.Pod.Netns, selected, c.Dialed)
}

// ResetAll resets all the sockets, without waiting for Envoy to pass the resets on.
func (c Connections) ResetAll() error {
	first, second := c.Accepted, c.Dialed
	if c.Pod == nil {
		first, second = second, first
	}
	_, err := c.Reset(slices.Concat(first, second))
	return err
}
