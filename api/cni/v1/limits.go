package cniv1

import (
	"net/netip"
	"strings"

	"github.com/portolan-mesh/portolan/api/limit"
)

// The limits that cni.proto states. Both sides check them with Validate before
// they act on a message; lengths are in bytes.
const (
	// MaxContainerID limits Attachment.container_id.
	MaxContainerID = 253
	// MaxIfName limits Attachment.ifname (IFNAMSIZ less its zero byte).
	MaxIfName = 15
	// MaxNetwork limits every network name.
	MaxNetwork = 253
	// MaxPath limits netns and runtime_netns (PATH_MAX).
	MaxPath = 4096
	// MaxAddresses limits AddRequest.addresses.
	MaxAddresses = 8
	// MaxAddress limits one textual IP address.
	MaxAddress = 45
	// MaxPrefix limits one textual CIDR.
	MaxPrefix = 49
	// MaxCNIArgs limits the pairs of AddRequest.cni_args.
	MaxCNIArgs = 32
	// MaxCNIArgKey limits one key of AddRequest.cni_args.
	MaxCNIArgKey = 63
	// MaxCNIArgValue limits one value of AddRequest.cni_args.
	MaxCNIArgValue = 253
	// MaxAnnotations limits the entries of AddRequest.annotations.
	MaxAnnotations = 1024
	// MaxAnnotationKey limits one annotation key: prefix, slash and name.
	MaxAnnotationKey = 317
	// MaxAnnotationsTotal limits all keys and values together.
	MaxAnnotationsTotal = 256 << 10
	// MaxDNSServers limits AddRequest.dns_servers and DNSConfig.servers, each.
	MaxDNSServers = 16
	// MaxDNSSearches limits DNSConfig.searches.
	MaxDNSSearches = 32
	// MaxDNSSearch limits one search domain.
	MaxDNSSearch = 253
	// MaxReason limits the reasons in responses.
	MaxReason = 1024
	// MaxTCPPorts limits Capture.tcp_ports.
	MaxTCPPorts = 65536
	// MaxExcludes limits Capture.exclude_ports and Capture.exclude_ranges, each.
	MaxExcludes = 64
	// MaxServicePrograms limits Capture.service_programs and Capture.port_programs. The kernel allows 511 bytes for a program's whole path.
	MaxServicePrograms = 500
	// MaxAttachments limits the lists of GC.
	MaxAttachments = 65536
	// MaxMessage is the size that both sides must allow for one gRPC message: the
	// largest valid message is a GCRequest or GCResponse with MaxAttachments keys.
	MaxMessage = 20 << 20
)

// checkPath returns an error unless path is absolute and short enough.
func checkPath(field, path string) error {
	if err := limit.Bytes(field, path, MaxPath); err != nil {
		return err
	}
	if !strings.HasPrefix(path, "/") {
		return limit.Errorf(field, "%q is not an absolute path", path)
	}
	return nil
}

func checkAddress(field, addr string) error { return limit.Address(field, addr, MaxAddress) }

func checkPrefix(field, cidr string) (netip.Prefix, error) {
	if err := limit.Bytes(field, cidr, MaxPrefix); err != nil {
		return netip.Prefix{}, err
	}
	p, err := netip.ParsePrefix(cidr)
	if err != nil || p.Addr().Is4In6() {
		return netip.Prefix{}, limit.Errorf(field, "%q is not a CIDR such as 198.18.0.0/15", cidr)
	}
	return p, nil
}

// checkNetwork returns an error unless network has the form that the CNI specification
// requires.
func checkNetwork(field, network string) error {
	if err := limit.Bytes(field, network, MaxNetwork); err != nil {
		return err
	}
	if !isName(network) {
		return limit.Errorf(field, "%q does not match ^[a-zA-Z0-9][a-zA-Z0-9_.-]*$", network)
	}
	return nil
}

// isName reports whether s matches ^[a-zA-Z0-9][a-zA-Z0-9_.-]*$, the form that the CNI
// specification requires of container IDs and network names.
func isName(s string) bool {
	for i := range len(s) {
		c := s[i]
		switch {
		case c >= 'a' && c <= 'z', c >= 'A' && c <= 'Z', c >= '0' && c <= '9':
		case i > 0 && (c == '_' || c == '.' || c == '-'):
		default:
			return false
		}
	}
	return s != ""
}

// isIfName reports whether s can name a network interface and a file.
func isIfName(s string) bool {
	if s == "" || s == "." || s == ".." {
		return false
	}
	for i := range len(s) {
		// Runtimes never use control bytes, blanks or bytes beyond ASCII in these names,
		// and they are not safe in a file name.
		if c := s[i]; c <= ' ' || c >= 0x7f || c == '/' || c == ':' {
			return false
		}
	}
	return true
}
