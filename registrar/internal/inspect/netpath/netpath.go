// Package netpath selects and describes the TCP connections with which explain and check test the network between a
// caller and the server's Envoy. It performs no I/O.
package netpath

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Report holds the test connections for one call.
type Report struct {
	// Total is the number of endpoints that could have been tried. Attempts are a sample of them.
	Total    int       `json:"total"`
	Attempts []Attempt `json:"attempts,omitempty"`
}

// IsOpen reports whether connections were tried and all of them succeeded. r may be nil.
func (r *Report) IsOpen() bool {
	return r != nil && len(r.Attempts) > 0 && !slices.ContainsFunc(r.Attempts, func(a Attempt) bool { return a.Result != model.DialConnected })
}

// Attempt is one test connection. Pods are named namespace/name.
type Attempt struct {
	// From is the pod in whose network namespace the connection starts. It is empty for the node.
	From string `json:"from,omitempty"`
	// Pod on Node has Address. For the ingress of another mesh, Peer is set instead.
	Pod     string         `json:"pod,omitempty"`
	Node    string         `json:"node,omitempty"`
	Peer    string         `json:"peer,omitempty"`
	Address netip.AddrPort `json:"address"`

	// AcceptsMarker is true if the result is unconfirmed although the pod's record says that it accepts the marker.
	AcceptsMarker bool `json:"acceptsMarker,omitempty"`

	Result model.DialResult `json:"result"`
	// Error is why the result is unknown.
	Error string `json:"error,omitempty"`
	// Diagnosis is nil unless the connection failed and the Kubernetes API was asked why.
	Diagnosis *Diagnosis `json:"diagnosis,omitempty"`
}

// Diagnosis is what the Kubernetes API says about a failed connection.
type Diagnosis struct {
	// Error is why the API gave no answer. The other fields are then empty.
	Error string `json:"error,omitempty"`
	// Gone is true if either pod is terminating or no longer exists. Unready is true if the called pod is not Ready.
	Gone    bool `json:"gone,omitempty"`
	Unready bool `json:"unready,omitempty"`
	// Ingress is the effect of the called pod's NetworkPolicies, and Egress is the effect of the calling pod's.
	Ingress model.PolicyEffect `json:"ingress,omitzero"`
	Egress  model.PolicyEffect `json:"egress,omitzero"`
	// Plugins names some of the policies that may select either pod, and that the mesh does not interpret.
	Plugins []string `json:"plugins,omitempty"`
}

// ListFailures returns the attempts that prove an address unreachable.
func ListFailures(attempts []Attempt) []Attempt {
	return slices.DeleteFunc(slices.Clone(attempts), func(a Attempt) bool { return !a.Result.IsFailure() })
}

// ListIngressAttempts returns the connections from a pod to the ingresses of a failover, without results.
func ListIngressAttempts(from string, f *status.Failover) []Attempt {
	attempts := make([]Attempt, len(f.Ingress))
	for i, address := range f.Ingress {
		attempts[i] = Attempt{From: from, Peer: f.Peer, Address: address}
	}
	return attempts
}

// ChooseAddress returns the address that Envoy dials for mutual TLS to a Service's endpoint or a pod IP.
func ChooseAddress(mode model.PortMode, target netip.AddrPort) netip.AddrPort {
	if mode.DialsTarget() {
		return target
	}
	return netip.AddrPortFrom(target.Addr(), port.ServicesInbound)
}

// isMarked reports whether the connection goes to an application's port, where only its TTL leads it to Envoy.
func (a Attempt) isMarked() bool {
	return a.From != "" && a.Address.Port() != port.MeshInbound && a.Address.Port() != port.ServicesInbound
}

// IsDenied reports whether a NetworkPolicy explains the failure. A policy never explains a response without the marker.
func (a Attempt) IsDenied() bool {
	d := a.Diagnosis
	return d != nil && a.Result != model.DialUnconfirmed && (d.Ingress.Restricts() || d.Egress.Restricts())
}

// MayBeDenied reports whether a policy that the mesh does not interpret could explain the failure.
func (a Attempt) MayBeDenied() bool {
	return a.Result.IsFailure() && a.Result != model.DialUnconfirmed && a.Diagnosis != nil && len(a.Diagnosis.Plugins) > 0
}

// IsOutage reports whether the connection failed although the Kubernetes API says that both pods run, and that no
// policy can separate them.
func (a Attempt) IsOutage() bool {
	d := a.Diagnosis
	return a.Result.IsFailure() && d != nil && d.Error == "" && !d.Gone && !d.Unready && !a.IsDenied() && !a.MayBeDenied()
}

// FormatPorts names the dialed ports of at least one attempt, as in "port 80". Pods can have different target ports.
func FormatPorts(attempts []Attempt) string {
	first := attempts[0].Address.Port()
	if slices.ContainsFunc(attempts, func(a Attempt) bool { return a.Address.Port() != first }) {
		return "the target ports"
	}
	return fmt.Sprint("port ", first)
}

// FormatTarget names the called pod and its node, or the ingress.
func (a Attempt) FormatTarget() string {
	if a.Peer != "" {
		return "the ingress of " + a.Peer
	}
	name := cmp.Or(a.Pod, a.Address.Addr().String())
	if a.Node != "" {
		name += " on " + a.Node
	}
	return name
}

// DescribeResult returns the target, its address and the result.
func (a Attempt) DescribeResult() string {
	return text.JoinParts(": ", fmt.Sprintf("%s, %s: %s", a.FormatTarget(), a.Address, a.Result), a.Error)
}

// DescribeSymptom says how the attempt failed.
func (a Attempt) DescribeSymptom() string {
	symptom := "timed out"
	switch a.Result { //nolint:exhaustive // the other results are not failures
	case model.DialRefused:
		symptom = "was refused"
	case model.DialNoRoute:
		symptom = "found no route"
	case model.DialUnconfirmed:
		symptom = "got a response without the mesh's TTL"
	}
	return fmt.Sprintf("the connection to %s %s", a.FormatTarget(), symptom)
}

// ttlFix is the fix for a network that changes TTLs.
const ttlFix = "use services.port=15009 (see docs/reference/network-policies.md#networks-that-change-the-ttl)"

func (a Attempt) explainUnconfirmed() (reason, fix string) {
	if !a.AcceptsMarker {
		return "its ServiceEndpoint does not say that it accepts mutual TLS on the application's port",
			"look for the reason MeshPortInUse in its events"
	}
	return fmt.Sprintf("the network changes TTLs or has more than 31 hops, or the pod's own NAT rule redirects port %d", a.Address.Port()),
		fmt.Sprintf("for such a rule, label the pod %s=false; for such a network, %s", annotation.KeyServices, ttlFix)
}

// SuggestFix returns the fix for a failed attempt, after its reason if that is known.
func (a Attempt) SuggestFix() string {
	reason, fix := a.Diagnose()
	return text.JoinParts(": ", reason, fix)
}

// Diagnose returns the likely reason for a failed attempt, or "" if it is unknown, and the fix.
func (a Attempt) Diagnose() (reason, fix string) {
	number, sources := a.Address.Port(), "all nodes"
	if a.From != "" {
		sources = a.From
	}
	switch d := cmp.Or(a.Diagnosis, &Diagnosis{}); {
	case a.Peer != "" && (a.IsDenied() || a.MayBeDenied()):
		return fmt.Sprintf("the policy %s may restrict the pod's egress", text.JoinNames(slices.Concat(d.Egress.Limiting, d.Plugins))),
			fmt.Sprintf("allow TCP to %s from %s there and in the firewalls between the meshes", a.Address, sources)
	case a.Peer != "":
		return "", fmt.Sprintf("check that the peer still exports to this mesh, that its ingress runs, and that the firewalls between the meshes allow TCP to %s from %s", a.Address, sources)
	case d.Gone:
		return "the pod is terminating or was deleted", "try again, and check the registrar on its node if this persists"
	case a.Result == model.DialUnconfirmed:
		return a.explainUnconfirmed()
	case a.IsDenied():
		causes := slices.Concat(describePolicies(d.Ingress, "ingress", number), describePolicies(d.Egress, "egress", number))
		fix = fmt.Sprintf("allow TCP port %d from %s", number, sources)
		if !d.Ingress.Blocks() && !d.Egress.Blocks() { // the listed peers may include the caller
			fix += ", there and in firewalls"
		}
		return strings.Join(causes, ", and "), fix
	case a.MayBeDenied():
		return "a policy that the mesh does not interpret may deny it, such as " + strings.Join(d.Plugins, " or "),
			fmt.Sprintf("unless that is intended, %sallow TCP port %d from %s there and in firewalls, and check that the pod's node is up and runs Envoy", a.suggestRule(), number, sources)
	case d.Error != "":
		return "", fmt.Sprintf("allow TCP port %d from %s in NetworkPolicies, firewalls and security groups (%s)", number, sources, d.Error)
	case a.Result == model.DialRefused && a.isMarked():
		// Without the marker, the connection is plaintext, which an access rule or a closed port refuses.
		return "", fmt.Sprintf("check that Envoy runs on the pod's node, and that no firewall rejects TCP port %d; "+
			"otherwise the network may change TTLs, in which case %s", number, ttlFix)
	case a.Result == model.DialRefused:
		return "", fmt.Sprintf("check that Envoy runs on the pod's node, and that no firewall rejects TCP port %d", number)
	case a.Result == model.DialNoRoute:
		return "", fmt.Sprintf("check that the pod's node is up, that the network plugin has a route to %s, and that no firewall rejects TCP port %d", a.Address.Addr(), number)
	}
	return "", fmt.Sprintf("allow TCP port %d from %s in firewalls, security groups and the network plugin's own policies, and check that the pod's node is up", number, sources)
}

// suggestRule returns the step that must precede opening the port for mesh hostnames, or "" for another port.
func (a Attempt) suggestRule() string {
	if a.Address.Port() != port.MeshInbound {
		return ""
	}
	return "make sure that the pod has an access rule (" + annotation.KeyAllow + "), because the port leads to all of its ports, and then "
}

func describePolicies(e model.PolicyEffect, direction string, number uint16) []string {
	var out []string
	if len(e.Lacking) > 0 {
		out = append(out, fmt.Sprintf("the %s rules of NetworkPolicy %s lack port %d", direction, text.JoinNames(e.Lacking), number))
	}
	if len(e.Limiting) > 0 {
		out = append(out, fmt.Sprintf("the %s rules of NetworkPolicy %s allow port %d only for some peers", direction, text.JoinNames(e.Limiting), number))
	}
	return out
}
