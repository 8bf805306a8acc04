package status

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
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

// SuggestFix returns the way to move the client's connections into the mesh.
func (b Bypass) SuggestFix() string { return SummarizeBypasses([]Bypass{b}).Fix }

// SummarizeBypasses returns one finding for all connections, of which there must be some. It advises no restart, which can cost a
// stateful application much more than a reset.
func SummarizeBypasses(found []Bypass) model.Problem {
	var namespaces, clients, targets []string
	for _, b := range found {
		namespaces, clients, targets = append(namespaces, b.Namespace), append(clients, b.FormatClient()+" in "+b.Namespace), append(targets, b.FormatTarget())
	}
	sortDistinct := func(names []string) []string { return slices.Compact(slices.Sorted(slices.Values(names))) }
	namespaces, clients, targets = sortDistinct(namespaces), sortDistinct(clients), sortDistinct(targets)
	const since, reset = " from before both joined the mesh", "reset them with `kubectl portolan reconnect %s`"
	scope := "-n " + namespaces[0]
	if len(clients) == 1 {
		return model.Problem{
			Cause: clients[0] + " still has plaintext connections to " + text.JoinNames(targets) + since, Fix: fmt.Sprintf(reset, scope+" "+found[0].FormatClient()),
		}
	}
	if len(namespaces) > 1 {
		scope = "-A"
	}
	return model.Problem{
		Cause:  fmt.Sprintf("%d workloads in %s still have plaintext connections from before the label", len(clients), text.JoinNames(namespaces)),
		Detail: "the clients are " + text.JoinNames(clients),
		Fix:    fmt.Sprintf(reset, scope) + ", or add --dry-run to list them",
	}
}

// ListWarnings returns the problems, followed by one finding for all connections.
func (r BypassReport) ListWarnings() (warnings []model.Problem) {
	for _, problem := range r.Problems {
		warnings = append(warnings, model.Problem{Cause: problem})
	}
	if len(r.Found) > 0 {
		warnings = append(warnings, SummarizeBypasses(r.Found))
	}
	return warnings
}
