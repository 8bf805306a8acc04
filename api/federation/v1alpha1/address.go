package federationv1alpha1

import (
	"net/netip"
	"strings"

	"github.com/portolan-mesh/portolan/api/authority"
	"github.com/portolan-mesh/portolan/api/limit"
	"github.com/portolan-mesh/portolan/api/port"
)

// maxHost is the longest hostname, in bytes.
const maxHost = 253

// Unreachable returns why an address cannot belong to another mesh, or "" if it can.
func Unreachable(addr netip.Addr) string {
	addr = addr.Unmap()
	switch {
	case !addr.IsValid() || addr.IsUnspecified():
		return "not a host address"
	case addr.IsLoopback():
		return "a loopback address"
	case addr.IsLinkLocalUnicast():
		return "a link-local address"
	case addr.IsMulticast() || addr == netip.AddrFrom4([4]byte{255, 255, 255, 255}):
		return "a multicast or broadcast address"
	}
	return ""
}

// checkHostPort accepts host:port with an IP address or a hostname.
func checkHostPort(field, text string) error {
	fix := "write host:port, such as gw.mesh-a.example:15443"
	host, number, ok := strings.CutLast(text, ":")
	if !ok {
		return limit.Errorf(field, "%q has no port; %s", text, fix)
	}
	if _, err := port.ParseNumber(number); err != nil {
		return limit.Errorf(field, "%q: %v; %s", text, err, fix)
	}
	if ap, err := netip.ParseAddrPort(text); err == nil && ap.Addr().Zone() == "" {
		return nil
	}
	if !validHost(host) {
		return limit.Errorf(field, "%q is neither an IP address nor a host name; %s", host, fix)
	}
	return nil
}

// validHost reports whether text is a hostname in lower case, without a dot at the end.
func validHost(text string) bool {
	last := ""
	for label := range strings.SplitSeq(text, ".") {
		if !authority.ValidLabel(label) {
			return false
		}
		last = label
	}
	return len(text) <= maxHost && strings.Trim(last, "0123456789") != ""
}
