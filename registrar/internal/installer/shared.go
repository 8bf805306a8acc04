package installer

import (
	"io/fs"
	"slices"
)

// isEditable reports whether our entry can be added to the file itself.
func (f *confFile) isEditable() bool { return f.list && f.mode.Type() != fs.ModeSymlink }

// isSharedChain reports whether another program builds on the first file of the directory, as we do. An owned list would become
// that file, and the two programs would keep each other's outdated copies alive.
func (f dirContents) isSharedChain() bool {
	// These add their entry to the first file, and remove it only from there when they are uninstalled.
	for _, editor := range []string{"istio-cni", "linkerd-cni", "kuma-cni", "consul-cni"} {
		if slices.Contains(f.source.plugins, editor) {
			return true
		}
	}
	// Others, such as Cilium in chaining mode, write an extended copy, which keeps the network's name.
	return slices.ContainsFunc(f.files, func(c confFile) bool {
		return c.unusable == nil && c.network == f.source.network && len(c.plugins) < len(f.source.plugins)
	})
}
