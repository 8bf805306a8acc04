package capture

import (
	"cmp"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"

	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
)

// Mark is the socket mark of the mesh's own sockets in a pod's namespace. Marked traffic is never captured.
const Mark uint32 = 0x706f7274

// SourceMark is the socket mark of the connections that Envoy opens to an application from its caller's address.
const SourceMark uint32 = 0x706f7275

// portDNS is where DNS servers listen.
const portDNS = 53

// TCPPort is one (service address, port) pair of raw TCP.
type TCPPort struct {
	netip.AddrPort
	// Closed means that no pod is ready for this pair, so connections are refused.
	Closed bool
}

// compare orders by address and port. For equal pairs, open sorts before closed.
func (p TCPPort) compare(q TCPPort) int {
	if order := p.Compare(q.AddrPort); order != 0 || p.Closed == q.Closed {
		return order
	}
	if q.Closed {
		return -1
	}
	return 1
}

// Config describes what is captured in one pod's namespace. Functions never modify the Config that they receive.
type Config struct {
	// VIPRanges are the ranges of service addresses, at most one of each family. It can be empty only with
	// ServiceReplies.
	VIPRanges []netip.Prefix
	// TCPPorts are the (VIP, port) pairs of raw TCP. Pairs of a family that has no VIP range are ignored.
	TCPPorts []TCPPort
	// ExcludePorts are the TCP ports that are never captured. Including 53 also disables the capture of DNS.
	ExcludePorts []uint16
	// ExcludeRanges are the destinations that are never captured.
	ExcludeRanges []netip.Prefix
	// DNS enables the capture of DNS while the mesh DNS process is running.
	DNS bool
	// IPv6 reports whether the pod has usable IPv6. If it is false, no route is added for the IPv6 range. The rules
	// are programmed regardless, so that a pod that gets IPv6 later cannot bypass the mesh: its connections are
	// refused.
	IPv6 bool
	// ServiceReplies routes the replies to connections with SourceMark back to loopback.
	ServiceReplies bool
	// ServicePrograms is the path prefix of the pinned BPF programs that select new connections to Kubernetes
	// Services and pod addresses (see ProgramRefused). If it is empty, those connections are not captured. It requires
	// ServiceReplies.
	ServicePrograms string
	// PortPrograms is the path prefix of the pinned BPF programs ProgramRefused and ProgramTCP that look up raw TCP
	// ports in the node's port map. It replaces TCPPorts, which must then be empty.
	PortPrograms string
}

// FromProto converts the registrar's response. An error names the invalid field.
func FromProto(c *cniv1.Capture) (Config, error) {
	if err := c.Validate(); err != nil {
		return Config{}, fmt.Errorf("read capture: %w", err)
	}
	cfg := Config{
		DNS: c.GetDns(), IPv6: c.GetIpv6(), PortPrograms: c.GetPortPrograms(),
		ServiceReplies: c.GetServiceReplies(), ServicePrograms: c.GetServicePrograms(),
	}
	var err error
	if cfg.VIPRanges, err = parsePrefixes(c.GetVipRanges()); err != nil {
		return Config{}, fmt.Errorf("read capture: vip_ranges: %w", err)
	}
	if cfg.ExcludeRanges, err = parsePrefixes(c.GetExcludeRanges()); err != nil {
		return Config{}, fmt.Errorf("read capture: exclude_ranges: %w", err)
	}
	for _, p := range c.GetTcpPorts() {
		addr, err := netip.ParseAddr(p.GetAddress())
		if err != nil {
			return Config{}, fmt.Errorf("read capture: tcp_ports: %w", err)
		}
		cfg.TCPPorts = append(cfg.TCPPorts, TCPPort{AddrPort: netip.AddrPortFrom(addr.Unmap(), uint16(p.GetPort())), Closed: p.GetClosed()})
	}
	for _, p := range c.GetExcludePorts() {
		cfg.ExcludePorts = append(cfg.ExcludePorts, uint16(p))
	}
	return cfg, nil
}

func parsePrefixes(texts []string) ([]netip.Prefix, error) {
	var out []netip.Prefix
	for _, text := range texts {
		p, err := netip.ParsePrefix(text)
		if err != nil {
			return nil, err
		}
		out = append(out, p)
	}
	return out, nil
}

// ToProto is the reverse of FromProto.
func (c Config) ToProto() *cniv1.Capture {
	out := &cniv1.Capture{
		Dns: c.DNS, Ipv6: c.IPv6, ServiceReplies: c.ServiceReplies,
		ServicePrograms: c.ServicePrograms, PortPrograms: c.PortPrograms,
	}
	for _, p := range c.VIPRanges {
		out.VipRanges = append(out.VipRanges, p.String())
	}
	for _, p := range c.TCPPorts {
		out.TcpPorts = append(out.TcpPorts, &cniv1.AddressPort{Address: p.Addr().String(), Port: uint32(p.Port()), Closed: p.Closed})
	}
	for _, p := range c.ExcludePorts {
		out.ExcludePorts = append(out.ExcludePorts, uint32(p))
	}
	for _, p := range c.ExcludeRanges {
		out.ExcludeRanges = append(out.ExcludeRanges, p.String())
	}
	return out
}

// toCanonical validates and sorts the config, so that equivalent configs produce identical rules.
func (c Config) toCanonical() (Config, error) {
	out := Config{
		DNS: c.DNS && !slices.Contains(c.ExcludePorts, portDNS), IPv6: c.IPv6, PortPrograms: c.PortPrograms,
		ServiceReplies: c.ServiceReplies, ServicePrograms: c.ServicePrograms,
	}
	if err := c.validatePrograms(); err != nil {
		return Config{}, err
	}
	var four, six int
	for _, p := range c.VIPRanges {
		if !p.IsValid() || p.Addr().Is4In6() {
			return Config{}, fmt.Errorf("VIP range %v is not valid", p)
		}
		if p.Addr().Is4() {
			four++
		} else {
			six++
		}
		out.VIPRanges = append(out.VIPRanges, p.Masked())
	}
	if four > 1 || six > 1 || four+six == 0 && !c.ServiceReplies {
		return Config{}, fmt.Errorf("VIP ranges %v: specify at least one range, and at most one per IP family", c.VIPRanges)
	}
	for _, p := range c.ExcludeRanges {
		if !p.IsValid() || p.Addr().Is4In6() {
			return Config{}, fmt.Errorf("excluded range %v is not valid", p)
		}
		out.ExcludeRanges = append(out.ExcludeRanges, p.Masked())
	}
	out.ExcludePorts = sortedUnique(slices.Clone(c.ExcludePorts), cmp.Compare)
	out.ExcludeRanges = sortedUnique(out.ExcludeRanges, netip.Prefix.Compare)
	slices.SortFunc(out.VIPRanges, netip.Prefix.Compare)
	var err error
	out.TCPPorts, err = normalizePorts(c.TCPPorts)
	return out, err
}

func (c Config) validatePrograms() error {
	isValid := func(path string) bool { return filepath.IsAbs(path) && len(path) <= cniv1.MaxServicePrograms }
	if p := c.ServicePrograms; p != "" && (!c.ServiceReplies || !isValid(p)) {
		return fmt.Errorf("ServicePrograms %q must be an absolute path of at most %d bytes, and requires ServiceReplies", p, cniv1.MaxServicePrograms)
	}
	if p := c.PortPrograms; p != "" && (len(c.TCPPorts) > 0 || !isValid(p)) {
		return fmt.Errorf("PortPrograms %q must be an absolute path of at most %d bytes, and excludes TCPPorts", p, cniv1.MaxServicePrograms)
	}
	return nil
}

// normalizePorts sorts, unmaps and validates pairs. A pair that is listed as both open and closed is open.
func normalizePorts(ports []TCPPort) ([]TCPPort, error) {
	out := make([]TCPPort, 0, len(ports))
	for _, p := range ports {
		if !p.IsValid() || p.Port() == 0 || p.Addr().Zone() != "" {
			return nil, fmt.Errorf("TCP port %v is not valid", p.AddrPort)
		}
		out = append(out, TCPPort{AddrPort: netip.AddrPortFrom(p.Addr().Unmap(), p.Port()), Closed: p.Closed})
	}
	slices.SortFunc(out, TCPPort.compare)
	return slices.CompactFunc(out, func(a, b TCPPort) bool { return a.AddrPort == b.AddrPort }), nil
}

func sortedUnique[T comparable](list []T, order func(a, b T) int) []T {
	slices.SortFunc(list, order)
	return slices.Compact(list)
}
