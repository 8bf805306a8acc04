package status

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
)

// OldEnvoy is an Envoy that another one has replaced, and that keeps its connections.
type OldEnvoy struct {
	// Name is the name of its pod, and Admin the path of its admin socket.
	Name  string `json:"name"`
	Admin string `json:"admin"`
	// Release is the version of the mesh, and Agent that of Envoy.
	Release string `json:"release"`
	Agent   string `json:"agent,omitempty"`
	// Since is when it was replaced.
	Since   time.Time `json:"since"`
	Holders []Holder  `json:"holders,omitempty"`
	// Problem says why holders are missing.
	Problem string  `json:"problem,omitempty"`
	Closing Closing `json:"closing,omitzero"`
	// IsLastAllowed is set if one more old Envoy on the node would close its connections, and IsFromPrevious if the next
	// release would.
	IsLastAllowed  bool `json:"lastAllowed,omitempty"`
	IsFromPrevious bool `json:"fromPreviousRelease,omitempty"`
}

// Closing is the time over which the registrar resets an old Envoy's connections.
type Closing struct {
	Start  time.Time `json:"start"`
	End    time.Time `json:"end"`
	Reason string    `json:"reason"`
	// IsDeadline is set if the reason is the pod's grace period.
	IsDeadline bool `json:"deadline,omitempty"`
}

// Holder counts the connections of a pod, or of the node's ingress if Pod is empty.
type Holder struct {
	Namespace string `json:"namespace,omitempty"`
	Pod       string `json:"pod,omitempty"`
	// Workload and Caller are as in Bypass.
	Workload    string `json:"workload,omitempty"`
	Caller      string `json:"caller,omitempty"`
	Connections int    `json:"connections"`
}

// Outdated counts connections that would take another path if they were opened again.
type Outdated struct {
	Holder

	// Path describes the path that they use.
	Path string `json:"path"`
}

// ingressName stands for the holder that is no pod.
const ingressName = "the ingress"

// FormatPod returns namespace/name.
func (h Holder) FormatPod() string {
	if h.Pod == "" {
		return ingressName
	}
	return h.Namespace + "/" + h.Pod
}

// FormatName returns the name with the versions.
func (e OldEnvoy) FormatName() string {
	return fmt.Sprintf("%s (%s)", e.Name, text.JoinParts(", ", e.Release, e.Agent))
}

// FormatWorkload returns a workload as kubectl takes it, followed by its component's name, under which top and the metrics show
// it. caller is as in Bypass.
func FormatWorkload(workload, caller string) string {
	if _, name, _ := strings.Cut(caller, "/"); annotation.IsComponentName(name) {
		return workload + " (" + name + ")"
	}
	return workload
}

// DescribeHolders names the workloads with the most connections.
func (e OldEnvoy) DescribeHolders() string {
	counts := map[string]int{}
	for _, h := range e.Holders {
		name := ingressName
		if h.Pod != "" {
			name = FormatWorkload(cmp.Or(h.Workload, "pod/"+h.Pod), h.Caller) + " in " + h.Namespace
		}
		counts[name] += h.Connections
	}
	names := slices.SortedFunc(maps.Keys(counts), func(a, b string) int { return cmp.Or(counts[b]-counts[a], cmp.Compare(a, b)) })
	for i, name := range names {
		names[i] = fmt.Sprintf("%s (%s)", name, text.FormatCount(counts[name], "connection"))
	}
	switch {
	case len(names) > 0:
		return "held by " + text.JoinNames(names)
	case e.Problem != "":
		return "held by unknown workloads (" + e.Problem + ")"
	}
	return "no connection is left"
}

// DescribeClosing says when and why its connections are reset, or returns "".
func (e OldEnvoy) DescribeClosing() string {
	if e.Closing.Reason == "" {
		return ""
	}
	return fmt.Sprintf("its connections will be reset from %s to %s, because %s", FormatMoment(e.Closing.Start), FormatMoment(e.Closing.End), e.Closing.Reason)
}

// Describe returns one line for `status`.
func (e OldEnvoy) Describe() string {
	line := fmt.Sprintf("old Envoy %s, replaced at %s: %s", e.FormatName(), FormatMoment(e.Since), e.DescribeHolders())
	return text.JoinParts("; ", line, e.DescribeClosing())
}

// FormatMoment returns a time in UTC, so that all nodes print it alike.
func FormatMoment(t time.Time) string { return t.UTC().Format(time.RFC3339) }
