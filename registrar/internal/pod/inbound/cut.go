package inbound

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/google/nftables"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/plugins/netns"
	"github.com/portolan-mesh/portolan/plugins/nft"
)

// CutTable is the table, of the family inet, in which Cut turns the FIN of a pod's sockets into a reset.
const CutTable = "portolan_cut"

const (
	// cutTimeout is longer than Envoy takes to close a connection whose other half was reset.
	cutTimeout = 3 * time.Second
	// pauseTimeout limits the wait for a pause between two requests.
	pauseTimeout = time.Second
)

// Cut resets connections of Envoy in the network namespace at path, in their order, and returns how many were still open.
// dialed are the connections on which Envoy may have forwarded them. A namespace that no longer exists has no connections.
//
// Envoy passes a reset on as a FIN for an upgraded connection without frames, and its server would take the stream for
// complete. Nothing shows which connection that is, so each one of dialed that leads to an application ends with a reset
// if it ends within the next seconds. If the kernel cannot reset connections, they are blocked; see Block.
func Cut(path string, connections, dialed []connection.Open) (int, error) {
	if len(connections) == 0 {
		return 0, nil
	}
	finErr := replaceFIN(path, dialed)
	count, err := resetOrBlock(path, connections)
	if err = errors.Join(finErr, err); err != nil && !errors.Is(err, netns.ErrGone) {
		return count, fmt.Errorf("reset Envoy's connections: %w", err)
	}
	return count, nil
}

// CutBetweenRequests is like Cut for accepted connections. It first gives each one up to pauseTimeout to complete its request.
func CutBetweenRequests(path string, connections, dialed []connection.Open) error {
	if len(connections) == 0 {
		return nil
	}
	// Cut repeats both steps, and reports their errors. It also resets the connections that are half-closed.
	if replaceFIN(path, dialed) == nil {
		_, _ = connection.ResetWhenIdle(path, connections, pauseTimeout)
	}
	_, err := Cut(path, connections, dialed)
	return err
}

func leadsToEnvoy(c connection.Open) bool {
	return isMeshDial(c, capture.ListTLSMarks()) || c.Remote.Port() == port.ServicesInbound
}

// replaceFIN makes the connections that lead to applications send a reset instead of their FIN, for cutTimeout.
func replaceFIN(path string, dialed []connection.Open) error {
	connections := slices.DeleteFunc(slices.Clone(dialed), leadsToEnvoy)
	if len(connections) == 0 {
		return nil
	}
	c, err := dialPod(path)
	if err != nil {
		return err
	}
	defer nft.CloseLate(c.Conn)
	t := buildCutTable()
	if err := ensureTable(c, t); err != nil {
		return err
	}
	// Only recent kernels renew the timeout of an element that is added again, and deleting a missing one is an error.
	for _, queue := range []queueElements{c.SetAddElements, c.SetDeleteElements, c.SetAddElements} {
		if err := queueConnections(queue, buildCutSet, listSent(connections)); err != nil {
			return err
		}
	}
	return t.commit(c)
}

// buildCutTable returns a table that sees packets before conntrack and NAT do. A FIN has the sequence number that its
// peer expects, so it makes a valid reset.
func buildCutTable() table {
	makeReset := nft.SetFlags(nft.FlagRST | nft.FlagACK)
	output := chain{name: "output", hook: nftables.ChainHookOutput, priority: nftables.ChainPriorityRaw}
	t := table{name: CutTable}
	for _, v4 := range []bool{true, false} {
		set := buildCutSet(v4)
		t.sets = append(t.sets, set)
		output.rules = append(output.rules, newRule("a cut stream", nft.MatchFlags(nft.FlagFIN, nft.FlagFIN), loadBlockKey(v4, true), matchElement(set), makeReset))
	}
	t.chains = []chain{output}
	return t
}

// buildCutSet returns a set with the keys of buildBlockSet.
func buildCutSet(v4 bool) nftables.Set {
	set := buildBlockSet(v4)
	set.Table, set.Name, set.Dynamic = table{name: CutTable}.toTable(), "cut6", false
	set.HasTimeout, set.Timeout = true, cutTimeout
	if v4 {
		set.Name = "cut4"
	}
	return set
}
