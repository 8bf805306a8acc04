package meshes

import (
	"fmt"
	"strconv"

	"github.com/containernetworking/plugins/pkg/ns"
	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"
)

// linkName is the interface's name at both ends.
const linkName = "mesh0"

// Link connects the nodes of two meshes.
type Link struct{ ends [2]linkEnd }

// linkEnd is the link's interface in one of the meshes.
type linkEnd struct {
	netns     string
	addresses []string
}

// The nodes' addresses on the link. The first node has two, so that a call can fail over to the other address.
const (
	FirstAddress      = "203.0.113.10"
	FirstOtherAddress = "203.0.113.11"
	SecondAddress     = "203.0.113.20"
)

// Connect connects the nodes of two meshes with a veth pair. Mesh a is the first node.
func Connect(a, b *Mesh) (*Link, error) {
	l := &Link{ends: [2]linkEnd{{a.Netns(), []string{FirstAddress, FirstOtherAddress}}, {b.Netns(), []string{SecondAddress}}}}
	pair := &netlink.Veth{LinkAttrs: netlink.NewLinkAttrs(), PeerName: "mesh-b"}
	pair.Name = "mesh-a"
	if err := netlink.LinkAdd(pair); err != nil {
		return nil, fmt.Errorf("connect %s with %s: %w", a.Domain, b.Domain, err)
	}
	for i, m := range []*Mesh{a, b} {
		pid, err := strconv.Atoi(m.pid)
		if err != nil {
			return nil, fmt.Errorf("connect %s: %w", m.Domain, err)
		}
		if err := moveInterface([]string{"mesh-a", "mesh-b"}[i], pid, l.ends[i]); err != nil {
			return nil, fmt.Errorf("connect %s: %w", m.Domain, err)
		}
		if err := m.MasqueradePods(linkName); err != nil {
			return nil, fmt.Errorf("connect %s: %w", m.Domain, err)
		}
	}
	return l, nil
}

// moveInterface moves an interface to the network namespace of process pid, and configures it.
func moveInterface(name string, pid int, to linkEnd) error {
	link, err := netlink.LinkByName(name)
	if err != nil {
		return err
	}
	if err := netlink.LinkSetName(link, linkName); err != nil {
		return err
	}
	if err := netlink.LinkSetNsPid(link, pid); err != nil {
		return err
	}
	return to.withLink(func(link netlink.Link) error {
		for _, text := range to.addresses {
			address, err := netlink.ParseAddr(text + "/24")
			if err != nil {
				return err
			}
			if err := netlink.AddrAdd(link, address); err != nil {
				return err
			}
		}
		return netlink.LinkSetUp(link)
	})
}

// MasqueradePods hides the pods' addresses on an interface of the node, as a network plugin would. Envoy dials another mesh from
// the calling pod, to which that mesh has no route. This needs no nft program, which a machine that runs the demo may lack.
func (m *Mesh) MasqueradePods(interfaceName string) error {
	var conn nftables.Conn
	table := conn.AddTable(&nftables.Table{Family: nftables.TableFamilyIPv4, Name: "outbound"})
	chain := conn.AddChain(&nftables.Chain{
		Table: table, Name: "hide", Type: nftables.ChainTypeNAT, Hooknum: nftables.ChainHookPostrouting, Priority: nftables.ChainPriorityNATSource,
	})
	conn.AddRule(&nftables.Rule{Table: table, Chain: chain, Exprs: []expr.Any{
		&expr.Meta{Key: expr.MetaKeyOIFNAME, Register: 1},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: []byte(interfaceName + "\x00")},
		&expr.Masq{},
	}})
	if err := ns.WithNetNSPath(m.Netns(), func(ns.NetNS) error { return conn.Flush() }); err != nil {
		return fmt.Errorf("masquerade the pods on %s: %w", interfaceName, err)
	}
	return nil
}

// withLink calls f in the network namespace of the interface.
func (e linkEnd) withLink(f func(netlink.Link) error) error {
	return ns.WithNetNSPath(e.netns, func(ns.NetNS) error {
		link, err := netlink.LinkByName(linkName)
		if err != nil {
			return fmt.Errorf("find %s: %w", linkName, err)
		}
		return f(link)
	})
}

// Cut takes the link down. Packets are dropped, and no connection is closed.
func (l *Link) Cut() error { return l.ends[0].withLink(netlink.LinkSetDown) }

// Restore connects the link again.
func (l *Link) Restore() error { return l.ends[0].withLink(netlink.LinkSetUp) }
