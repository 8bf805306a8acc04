package flags

import (
	"fmt"
	"net/netip"
	"path/filepath"
	"strings"
)

// ValidateAbsolute returns an error for a relative path, which would depend on the working directory.
func ValidateAbsolute(flag, path string) error {
	if !filepath.IsAbs(path) {
		return fmt.Errorf("--%s %q: must be an absolute path", flag, path)
	}
	return nil
}

// ValidateHTTPAddress returns an error if other hosts could reach an --http-address. Metrics reveal what runs on the
// node.
func ValidateHTTPAddress(address, byDefault string) error {
	ap, err := netip.ParseAddrPort(address)
	if err != nil || !ap.Addr().IsLoopback() {
		return fmt.Errorf("--http-address %q: must be a loopback address with a port, such as %s", address, byDefault)
	}
	return nil
}

// ValidatePort returns an error unless a flag's value is :port or IP:port. The form :port means all of the host's
// addresses.
func ValidatePort(flag, address, example string) error {
	complete := address
	if strings.HasPrefix(address, ":") {
		complete = "0.0.0.0" + address
	}
	if ap, err := netip.ParseAddrPort(complete); err != nil || ap.Port() == 0 {
		return fmt.Errorf("--%s %q: must be a port, or an IP address with a port, such as %s", flag, address, example)
	}
	return nil
}
