package status

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Bypass counts a pod's open plaintext connections to an address that the mesh carries. They were opened before the
// client or the server joined the mesh.
type Bypass struct {
	Namespace string `json:"namespace"`
	Pod       string `json:"pod"`
	// Workload is the argument for `kubectl rollout restart`, such as deploy/web. It is empty if there is none.
	Workload string `json:"workload,omitempty"`
	// Address is a ClusterIP or a pod IP, with the dialed port. For a pod IP, ServerPod is the pod's namespace/name.
	Address   netip.AddrPort `json:"address"`
	ServerPod string         `json:"serverPod,omitempty"`
	// Caller and Service are the two namespace/name pairs under which the metrics would report the connections.
	Caller      string `json:"caller"`
	Service     string `json:"service"`
	Connections int    `json:"connections"`
}

// BypassReport lists open plaintext connections that would use the mesh if they were opened again.
type BypassReport struct {
	// Pods counts the inspected pods.
	Pods  int      `json:"pods"`
	Found []Bypass `json:"found,omitempty"`
	// Outdated replaces Found in the report of `reconnect --outdated`.
	Outdated []Outdated `json:"outdated,omitempty"`
	// Kept counts the outdated connections that are reset only for one workload or one node at a time.
	Kept int `json:"kept,omitempty"`
	// Problems name the pods and nodes whose connections are missing.
	Problems []string `json:"problems,omitempty"`
}

// FormatClient returns the workload, or else the pod, as KIND/NAME.
func (b Bypass) FormatClient() string { return cmp.Or(b.Workload, "pod/"+b.Pod) }

// FormatTarget returns the dialed Service or pod with its port.
func (b Bypass) FormatTarget() string {
	if b.ServerPod != "" {
		return fmt.Sprintf("pod %s:%d", b.ServerPod, b.Address.Port())
	}
	return fmt.Sprintf("%s:%d", b.Service, b.Address.Port())
}

// SuggestFix returns the two ways to move the connections into the mesh.
func (b Bypass) SuggestFix() string {
	restart := "recreate the pod"
	if b.Workload != "" {
		restart = fmt.Sprintf("run `kubectl -n %s rollout restart %s`", b.Namespace, b.Workload)
	}
	return fmt.Sprintf("%s, or reset the connections with `kubectl portolan reconnect -n %s %s`", restart, b.Namespace, b.FormatClient())
}

// Describe returns the finding with its fix. The text is the same for all pods of a workload.
func (b Bypass) Describe() model.Problem {
	return model.Problem{
		Cause: fmt.Sprintf("%s in %s still has plaintext connections to %s from before both joined the mesh", b.FormatClient(), b.Namespace, b.FormatTarget()),
		Fix:   b.SuggestFix(),
	}
}

// ListWarnings returns the problems, followed by the distinct findings.
func (r BypassReport) ListWarnings() []model.Problem {
	var problems, found []model.Problem
	for _, text := range r.Problems {
		problems = append(problems, model.Problem{Cause: text})
	}
	for _, b := range r.Found {
		found = append(found, b.Describe())
	}
	slices.SortFunc(found, func(a, b model.Problem) int { return cmp.Compare(a.String(), b.String()) })
	return slices.Concat(problems, slices.Compact(found))
}
