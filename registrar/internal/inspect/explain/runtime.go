package explain

import (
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

// checkRuntime doubts that a pod can use the mesh if its runtime class may be a sandbox.
func checkRuntime(runtimeClass string) finding {
	if !mayBeSandboxed(runtimeClass) {
		return finding{}
	}
	return finding{step: callerStep, mention: ifWorks}.doubt(
		"the pod uses the runtime class "+runtimeClass+", and if that runtime has its own network stack, as gVisor and Kata Containers do, the pod bypasses the mesh",
		"remove its runtimeClassName, or use a Kubernetes Service").observe("the caller's runtime class %s may bypass the mesh", runtimeClass)
}

// formatRuntimeClass returns the text that follows a pod's name and node.
func formatRuntimeClass(runtimeClass string) string {
	if runtimeClass == "" {
		return ""
	}
	return " (runtime class " + runtimeClass + ")"
}
