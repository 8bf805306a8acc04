package spool

import "path/filepath"

// MarkerPath returns the path of a file beside the pin directory. The registrar writes it when it starts, and a reboot
// or an uninstallation removes it. Without it, no registrar has pods on the node, and the next one drops every stored
// pod whose network namespace is gone.
func MarkerPath(netnsDir string) string {
	return filepath.Join(filepath.Dir(netnsDir), "registrar.started")
}
