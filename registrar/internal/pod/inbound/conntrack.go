package inbound

import (
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/registrar/internal/host/conntrack"
)

// maxFlowLookups is the number of connections above which their lookups take longer than listFlows.
const maxFlowLookups = 200

// findFlows returns at least the entries of these connections. It prefers lookups, because listFlows walks a table that all
// namespaces share.
func findFlows(path string, connections []connection.Open) ([]conntrack.Flow, error) {
	if len(connections) <= maxFlowLookups {
		// A lookup also fails for an entry in another conntrack zone.
		if flows, err := lookUpFlows(path, connections); err == nil {
			return flows, nil
		}
	}
	return listFlows(path)
}

// lookUpFlows returns the entry of each connection, or an error if one is missing.
func lookUpFlows(path string, connections []connection.Open) ([]conntrack.Flow, error) {
	c, err := dialPod(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = c.CloseLasting() }()
	flows := make([]conntrack.Flow, len(connections))
	for i, open := range connections {
		if flows[i], err = conntrack.FindFlow(c.socket, unix.IPPROTO_TCP, conntrack.Tuple{From: open.Local, To: open.Remote}); err != nil {
			return nil, err
		}
	}
	return flows, nil
}

// listFlows returns the TCP connections that conntrack knows in the namespace at path.
func listFlows(path string) ([]conntrack.Flow, error) {
	c, err := dialPod(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = c.CloseLasting() }()
	messages, err := c.dump(conntrack.MessageGet, unix.NFPROTO_UNSPEC, nil)
	if err != nil {
		return nil, fmt.Errorf("list conntrack entries: %w", err)
	}
	var out []conntrack.Flow
	for _, m := range messages {
		f, err := conntrack.ParseFlow(m.Data)
		if err != nil {
			return nil, fmt.Errorf("parse a conntrack entry: %w", err)
		}
		if f.IsTCP {
			out = append(out, f)
		}
	}
	return out, nil
}
