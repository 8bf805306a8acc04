package explain

import (
	"fmt"
	"slices"
	"strings"
)

// mayBeSandboxed reports whether pods of a runtime class may have their own network stack, as they
// do under gVisor and Kata Containers. The mesh works in the pod's network namespace, so it then sees
// neither their connections nor their listening ports. Administrators choose the names of classes, so
// only the conventional ones are recognized.
func mayBeSandboxed(runtimeClass string) bool {
	return slices.ContainsFunc([]string{"gvisor", "runsc", "kata", "sandbox"}, func(word string) bool { return strings.Contains(runtimeClass, word) })
}

// MayBeSandboxed reports whether the caller's runtime class may let it bypass the mesh.
func (c Caller) MayBeSandboxed() bool { return mayBeSandboxed(c.RuntimeClass) }

// qualifyVerdict turns a call that works into an unknown result if the caller may bypass the mesh, or if the
// name may not lead where the user expects.
func (f Facts) qualifyVerdict(a Answer) Answer {
	if a.Works && f.Caller.MayBeSandboxed() {
		return a.addDoubt(describeSandbox(f.Caller.RuntimeClass))
	}
	return f.qualifyName(a)
}

// describeSandbox explains why a pod of this runtime class may be unable to use the mesh.
func describeSandbox(runtimeClass string) string {
	return fmt.Sprintf("the pod uses the runtime class %s, and if that runtime has its own network stack, as gVisor and Kata Containers do, "+
		"the pod bypasses the mesh: remove its runtimeClassName, or use a Kubernetes Service", runtimeClass)
}

// formatRuntimeClass returns the text that follows a pod's name and node.
func formatRuntimeClass(runtimeClass string) string {
	if runtimeClass == "" {
		return ""
	}
	return " (runtime class " + runtimeClass + ")"
}
