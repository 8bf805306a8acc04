package installer

import (
	"slices"
	"strings"
)

// multusPrefix hides an owned list from Multus. On startup Multus uses the first
// configuration in the directory whose name does not begin with 00-multus as the pods' primary network. If it
// picked our list it would call itself, or depend on a file that we replace, and no pod on the node could start.
const multusPrefix = "00-multus-"

// isMultus reports whether the file calls Multus, which calls the primary plugin itself. The primary plugin's
// list must not also contain our entry, because Multus's daemon would call our plugin in a private mount
// namespace, where no other process sees the pins.
func (f *confFile) isMultus() bool {
	return slices.ContainsFunc(f.plugins, func(plugin string) bool { return strings.HasPrefix(plugin, "multus") })
}
