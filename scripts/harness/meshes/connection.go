package meshes

import (
	"context"
	"fmt"
	"net"
	"net/netip"

	"github.com/containernetworking/plugins/pkg/ns"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/scripts/harness/node"
)

// established is the kernel's TCP_ESTABLISHED state.
const established = 1

// Connection is an inbound TCP connection of a node.
type Connection struct {
	// Local is the node's address, and Remote is the peer's address.
	Local, Remote netip.AddrPort
}

// Accepted returns the established connections to a port of the node.
func (m *Mesh) Accepted(port uint16) ([]Connection, error) {
	var out []Connection
	err := ns.WithNetNSPath(m.Netns(), func(ns.NetNS) error {
		for _, family := range []uint8{unix.AF_INET, unix.AF_INET6} {
			sockets, err := netlink.SocketDiagTCPInfo(family)
			if err != nil {
				return err
			}
			for _, s := range sockets {
				id := s.InetDiagMsg.ID
				if id.SourcePort != port || s.InetDiagMsg.State != established || s.TCPInfo == nil {
					continue
				}
				out = append(out, Connection{
					Local: addrPort(id.Source, id.SourcePort), Remote: addrPort(id.Destination, id.DestinationPort),
				})
			}
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("list the connections to port %d of %s: %w", port, m.Domain, err)
	}
	return out, nil
}

func addrPort(ip net.IP, port uint16) netip.AddrPort {
	addr, _ := netip.AddrFromSlice(ip) // from the kernel
	return netip.AddrPortFrom(addr.Unmap(), port)
}

// Netns returns the path of the pod's network namespace.
func (p *Pod) Netns() string { return p.mesh.Path(fmt.Sprintf("/proc/%d/ns/net", p.PID)) }

// Dial connects to an address from the pod.
func (p *Pod) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	return node.Dial(ctx, p.Netns(), network, address)
}
