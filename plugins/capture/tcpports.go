package capture

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/netns"
	"github.com/portolan-mesh/portolan/plugins/nft"
)

// changeAttempts is how many times SetTCPPorts tries when another process modifies the sets concurrently.
const changeAttempts = 3

// SetTCPPorts sets the raw TCP ports of the namespace at path. One transaction adds and deletes only the
// difference, so unchanged ports are captured without interruption. Pairs of a family that is not captured are
// ignored. It returns ErrNoTable if the namespace has no Portolan table.
//
// known are the ports that the caller set last. If it is nil, they are read from the kernel. Otherwise the cost
// depends only on the size of the difference.
func SetTCPPorts(path string, known, ports []TCPPort) error {
	return PlanTCPPorts(known, ports).Apply(path)
}

// PortChange is a change of the raw TCP ports. It can be applied to any number of namespaces.
type PortChange struct {
	// ports is the result of the change.
	ports []TCPPort
	// added and removed are the difference from the previous ports, if isKnown is true.
	added, removed []TCPPort
	isKnown        bool
	// err is set if a port is invalid.
	err error
}

// PlanTCPPorts compares two lists of ports once, for all namespaces. Its arguments are the same as SetTCPPorts's.
func PlanTCPPorts(known, ports []TCPPort) PortChange {
	before, knownErr := normalizePorts(known)
	after, err := normalizePorts(ports)
	added, removed := diffPorts(before, after)
	return PortChange{ports: after, added: added, removed: removed, isKnown: known != nil, err: cmp.Or(err, knownErr)}
}

// Apply makes the change in the namespace at path, as SetTCPPorts does.
func (p PortChange) Apply(path string) error {
	err := p.err
	if err == nil {
		// If another process changed the sets, the whole transaction fails, and they are read from the kernel.
		if p.isKnown && (len(p.added)+len(p.removed) == 0 || withLateClose(path, p.applyDifference) == nil) {
			return nil
		}
		err = withLateClose(path, func(c *nftables.Conn) error { return setTCPPorts(c, p.ports) })
	}
	if err != nil {
		return fmt.Errorf("set TCP ports in %s: %w", path, err)
	}
	return nil
}

func (p PortChange) applyDifference(c *nftables.Conn) error {
	for _, v4 := range []bool{true, false} {
		added := portSet(v4, p.added)
		if err := queueDifference(c, added.toSet(ourTable()), added.ports, portSet(v4, p.removed).ports); err != nil {
			return err
		}
	}
	return c.Flush()
}

// withLateClose runs fn with a connection to the namespace at path, which is closed later.
func withLateClose(path string, fn func(*nftables.Conn) error) error {
	conn, err := netns.Open(path, dialNftables)
	if err != nil {
		return err
	}
	defer nft.CloseLate(conn)
	return fn(conn)
}

func setTCPPorts(c *nftables.Conn, ports []TCPPort) error {
	for attempt := 1; ; attempt++ {
		if err := queuePortChanges(c, ports); err != nil {
			return err
		}
		err := c.Flush()
		// ENOENT means that an element to delete has disappeared since the set was read.
		if err == nil || attempt == changeAttempts || !errors.Is(err, unix.ENOENT) {
			return err
		}
	}
}

// queuePortChanges queues the difference between the kernel's sets and ports.
func queuePortChanges(c *nftables.Conn, ports []TCPPort) error {
	sets, err := listOurSets(c)
	if err != nil {
		return err
	}
	for _, want := range []setSpec{portSet(true, ports), portSet(false, ports)} {
		set, ok := sets[want.name]
		if !ok {
			continue
		}
		have, err := readPorts(c, set)
		if err != nil {
			return err
		}
		added, removed := diffPorts(have, want.ports)
		if err := queueDifference(c, set, added, removed); err != nil {
			return err
		}
	}
	return nil
}

func queueDifference(c *nftables.Conn, set *nftables.Set, added, removed []TCPPort) error {
	return errors.Join(changePorts(c.SetDeleteElements, set, removed), changePorts(c.SetAddElements, set, added))
}

// listOurSets returns the table's sets by name, or ErrNoTable.
func listOurSets(c *nftables.Conn) (map[string]*nftables.Set, error) {
	tables, err := c.ListTables()
	if err != nil {
		return nil, fmt.Errorf("list tables: %w", err)
	}
	if !slices.ContainsFunc(tables, isOurs) {
		return nil, ErrNoTable
	}
	sets, err := c.GetSets(ourTable())
	if err != nil {
		return nil, fmt.Errorf("list sets: %w", nft.ReplaceNotExist(err, ErrNoTable))
	}
	out := make(map[string]*nftables.Set, len(sets))
	for _, s := range sets {
		out[s.Name] = s
	}
	return out, nil
}

// readPorts returns the sorted elements of a tcp_ports set.
func readPorts(c *nftables.Conn, set *nftables.Set) ([]TCPPort, error) {
	elements, err := c.GetSetElements(set)
	if err != nil {
		return nil, fmt.Errorf("list elements of set %s: %w", set.Name, nft.ReplaceNotExist(err, ErrNoTable))
	}
	out := make([]TCPPort, 0, len(elements))
	for _, e := range elements {
		p, err := parsePortKey(e.Key)
		if err != nil {
			return nil, fmt.Errorf("set %s: %w", set.Name, err)
		}
		out = append(out, p)
	}
	return sortedUnique(out, TCPPort.compare), nil
}

// diffPorts returns what is in want but not in have, and the reverse; both are sorted.
func diffPorts(have, want []TCPPort) (added, removed []TCPPort) {
	for len(have) > 0 || len(want) > 0 {
		switch {
		case len(have) == 0 || len(want) > 0 && want[0].compare(have[0]) < 0:
			added, want = append(added, want[0]), want[1:]
		case len(want) == 0 || have[0].compare(want[0]) < 0:
			removed, have = append(removed, have[0]), have[1:]
		default:
			have, want = have[1:], want[1:]
		}
	}
	return added, removed
}

// bigEndian is the byte order of addresses and ports in sets.
func bigEndian() binaryutil.ByteOrder { return binaryutil.BigEndian }
