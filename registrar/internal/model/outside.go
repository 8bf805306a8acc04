package model

import (
	"cmp"
	"net/netip"
	"strings"
	"time"
)

// OutsideKind says what names the destination of a call outside the mesh.
type OutsideKind string

// The kinds. The values appear in JSON output.
const (
	// OutsideHost is the hostname that the caller looked up.
	OutsideHost OutsideKind = "host"
	// OutsideService is the Kubernetes Service that has the ClusterIP, as NAMESPACE/NAME.
	OutsideService OutsideKind = "service"
	// OutsideAddress is an IP address without a known name.
	OutsideAddress OutsideKind = "address"
	// OutsideOther stands for all destinations beyond a limit. It has no destination, port or protocol.
	OutsideOther OutsideKind = "other"
)

// The protocols of outside calls.
const (
	OutsideTCP = "tcp"
	OutsideUDP = "udp"
)

// OutsideRetention is how long a node keeps the counts for an OutsideKey after its last call.
const OutsideRetention = 24 * time.Hour

// MaxOutsideDetails limits the Addresses of a node's OutsideCalls, and separately their OtherHosts.
const MaxOutsideDetails = 32

// OutsideKey identifies the calls of one workload to one port outside the mesh.
type OutsideKey struct {
	Namespace string `json:"namespace"`
	// Caller is the Pod.ReportedName of the workload.
	Caller      string      `json:"caller"`
	Kind        OutsideKind `json:"kind"`
	Destination string      `json:"destination,omitempty"`
	// ExternalName is the real host if Destination is the hostname of an ExternalName Service. Destination stays the name
	// that the caller looked up, because a policy for hostnames matches lookups.
	ExternalName string `json:"externalName,omitempty"`
	Port         uint16 `json:"port,omitempty"`
	Protocol     string `json:"protocol,omitempty"`
}

// Compare orders keys by caller, and then hostnames, Services, addresses and OutsideOther.
func (k OutsideKey) Compare(o OutsideKey) int {
	return cmp.Or(cmp.Compare(k.Namespace, o.Namespace), cmp.Compare(k.Caller, o.Caller), cmp.Compare(k.Kind.rank(), o.Kind.rank()),
		cmp.Compare(k.Destination, o.Destination), cmp.Compare(k.ExternalName, o.ExternalName), cmp.Compare(k.Port, o.Port), cmp.Compare(k.Protocol, o.Protocol))
}

func (k OutsideKind) rank() int {
	switch k {
	case OutsideHost:
		return 0
	case OutsideService:
		return 1
	case OutsideAddress:
		return 2
	default:
		return 3
	}
}

// ParseServiceHost returns the Service that a hostname of the form NAME.NAMESPACE.svc.DOMAIN would belong to.
func ParseServiceHost(host string) (key ServiceKey, ok bool) {
	labels := strings.SplitN(host, ".", 4)
	if len(labels) < 4 || labels[2] != "svc" {
		return key, false
	}
	return ServiceKey{Namespace: labels[1], Name: labels[0]}, true
}

// OutsideCalls holds the counts for an OutsideKey.
type OutsideCalls struct {
	OutsideKey
	// Opened counts TCP connection attempts and UDP flows.
	Opened uint64 `json:"opened"`
	// Unanswered counts the attempts that were dropped or refused. It is 0 unless Protocol is OutsideTCP.
	Unanswered uint64 `json:"unanswered"`
	// Open is the number of established TCP connections, including those that are older than the counts.
	Open uint64 `json:"open"`
	// LastSeen is the time of the latest attempt. It is zero if none was seen.
	LastSeen time.Time `json:"lastSeen,omitzero"`
	// LastUnanswered is about the time of the latest unanswered attempt. It is zero if Unanswered is 0.
	LastUnanswered time.Time `json:"lastUnanswered,omitzero"`
	// Addresses are the latest addresses of a hostname or a Service, sorted.
	Addresses []netip.Addr `json:"addresses,omitempty"`
	// OtherHosts are the other hostnames for which the caller got one of the addresses, sorted. Some calls may have been to them.
	OtherHosts []string `json:"otherHosts,omitempty"`
}

// OutsideReport holds one node's calls outside the mesh.
type OutsideReport struct {
	// Node is empty if the report combines several nodes.
	Node string `json:"node,omitempty"`
	// Time is when the report was made, by the same clock as its other times.
	Time time.Time `json:"time,omitzero"`
	// Disabled is set if the registrar runs with --outside-calls=false.
	Disabled bool `json:"disabled,omitempty"`
	// Since is when the registrar started to count.
	Since time.Time `json:"since"`
	// Pods is the number of selected pods whose calls are being counted.
	Pods int `json:"pods"`
	// PodCallers holds the Caller of each of these pods and of each row's latest pod, by NAMESPACE/POD.
	PodCallers map[string]string `json:"podCallers,omitempty"`
	// Calls are sorted by their key. They include the calls of deleted pods.
	Calls []OutsideCalls `json:"calls"`
	// Problems has a message for each pod whose calls may be missing or unnamed.
	Problems []string `json:"problems,omitempty"`
	// Coverage is nil if the open connections were not counted, if the report combines several nodes, or if v0.6.0 wrote it.
	Coverage *OutsideCoverage `json:"coverage,omitempty"`
}

// OutsideCoverage says what a node's calls do and do not cover, which an egress policy must take into account.
type OutsideCoverage struct {
	// Pods are the selected pods whose calls are being counted, by NAMESPACE/POD.
	Pods map[string]CountedPod `json:"pods,omitempty"`
	// Nameservers get the queries of pods that have no nameservers in their spec. Queries are not counted.
	Nameservers []netip.AddrPort `json:"nameservers,omitempty"`
	// Truncated lists the selected namespaces that have lost a row within OutsideRetention, because the node had too many.
	Truncated []string `json:"truncated,omitempty"`
}

// CountedPod is a pod whose outside calls are being counted.
type CountedPod struct {
	Caller string `json:"caller"`
	// Since is when this registrar started to count the pod's calls.
	Since time.Time `json:"since"`
}
