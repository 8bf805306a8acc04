package capture

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/netns"
	"github.com/portolan-mesh/portolan/plugins/nft"
)

// routeProtocol marks Portolan's routes, and Remove deletes only those. No routing daemon uses this number.
const routeProtocol netlink.RouteProtocol = 0x70

// addRoutes adds a route for each VIP range that no route covers. Without a route, a connection fails with
// ENETUNREACH before any rule sees it.
func addRoutes(h *netlink.Handle, cfg Config) error {
	missing, err := missingRoutes(h, cfg)
	for _, r := range missing {
		if e := h.RouteReplace(&r); e != nil {
			err = errors.Join(err, fmt.Errorf("add route to %v: %w", r.Dst, e))
		}
	}
	return err
}

// missingRoutes returns the routes that have to be added. The device is the
// pod's first interface that is up and has an address of the range's family; a
// pod without one cannot send that family at all, and needs no route.
func missingRoutes(h *netlink.Handle, cfg Config) ([]netlink.Route, error) {
	var out []netlink.Route
	for _, vip := range cfg.VIPRanges {
		v4 := vip.Addr().Is4()
		if !v4 && !cfg.IPv6 || isRouted(h, vip) {
			continue
		}
		link, err := findInterface(h, v4)
		if err != nil {
			return nil, err
		}
		if link == 0 {
			continue
		}
		r := netlink.Route{LinkIndex: link, Dst: ipNet(vip), Protocol: routeProtocol}
		if v4 {
			r.Scope = netlink.SCOPE_LINK
		}
		out = append(out, r)
	}
	return out, nil
}

// isRouted reports whether packets to the whole range leave by some interface
// other than loopback, whose packets are never captured.
func isRouted(h *netlink.Handle, vip netip.Prefix) bool {
	for _, addr := range []netip.Addr{vip.Addr(), lastAddr(vip)} {
		routes, err := h.RouteGet(addr.AsSlice())
		if err != nil || len(routes) == 0 || routes[0].LinkIndex == nft.LoopbackIndex {
			return false
		}
	}
	return true
}

// findInterface returns the index of the interface to use for a family, or 0 if there is none.
func findInterface(h *netlink.Handle, v4 bool) (int, error) {
	links, err := netns.Dump(h.LinkList)
	if err != nil {
		return 0, fmt.Errorf("list interfaces: %w", err)
	}
	slices.SortFunc(links, func(a, b netlink.Link) int { return a.Attrs().Index - b.Attrs().Index })
	kind := netlink.FAMILY_V6
	if v4 {
		kind = netlink.FAMILY_V4
	}
	for _, l := range links {
		if l.Attrs().Index == nft.LoopbackIndex || l.Attrs().Flags&net.FlagUp == 0 {
			continue
		}
		addrs, err := netns.Dump(func() ([]netlink.Addr, error) { return h.AddrList(l, kind) })
		if err != nil {
			return 0, fmt.Errorf("list addresses of %s: %w", l.Attrs().Name, err)
		}
		for _, a := range addrs {
			if a.IP.IsGlobalUnicast() {
				return l.Attrs().Index, nil
			}
		}
	}
	return 0, nil
}

// AddSources adds local routes for these addresses in the namespace at path, without assigning them to an
// interface. The mesh uses them as source addresses to dial applications on loopback. A family that is disabled in
// the namespace is skipped, because nothing can listen there.
func AddSources(path string, addrs []netip.Addr) error {
	h, err := netns.Open(path, openRoutes)
	if err == nil {
		err = addSources(h, addrs)
		h.Close()
	}
	if err != nil {
		return fmt.Errorf("add the sources %v in %s: %w", addrs, path, err)
	}
	return nil
}

func addSources(h *netlink.Handle, addrs []netip.Addr) error {
	var errs []error
	for _, a := range addrs {
		err := h.RouteReplace(localRoute(netip.PrefixFrom(a, a.BitLen()), unix.RT_TABLE_LOCAL))
		if a.Is6() && (errors.Is(err, unix.EACCES) || errors.Is(err, unix.EOPNOTSUPP) || errors.Is(err, unix.EAFNOSUPPORT)) {
			continue
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// localRoute returns a route that delivers the packets for a range in the namespace itself.
func localRoute(to netip.Prefix, table int) *netlink.Route {
	return &netlink.Route{
		LinkIndex: nft.LoopbackIndex, Dst: ipNet(to), Protocol: routeProtocol,
		Type: unix.RTN_LOCAL, Table: table, Scope: netlink.SCOPE_HOST,
	}
}

// removeRoutes deletes Portolan's routes.
func removeRoutes(h *netlink.Handle) error {
	ours := netlink.Route{Protocol: routeProtocol}
	var errs []error
	// One request for all families would wait while the kernel changes interfaces of other pods.
	for _, family := range []int{netlink.FAMILY_V4, netlink.FAMILY_V6} {
		routes, err := netns.Dump(func() ([]netlink.Route, error) {
			return h.RouteListFiltered(family, &ours, netlink.RT_FILTER_PROTOCOL|netlink.RT_FILTER_TABLE)
		})
		if err != nil {
			return fmt.Errorf("list routes: %w", err)
		}
		for _, r := range routes {
			if err := h.RouteDel(&r); err != nil && !errors.Is(err, unix.ESRCH) {
				errs = append(errs, fmt.Errorf("delete route to %v: %w", r.Dst, err))
			}
		}
	}
	return errors.Join(errs...)
}

func ipNet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
}

// lastAddr returns the highest address of a masked range.
func lastAddr(p netip.Prefix) netip.Addr {
	b := p.Addr().AsSlice()
	for i, m := range net.CIDRMask(p.Bits(), p.Addr().BitLen()) {
		b[i] |= ^m
	}
	last, _ := netip.AddrFromSlice(b)
	return last
}
