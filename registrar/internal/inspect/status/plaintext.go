package status

import (
	"cmp"
	"fmt"
	"slices"
)

// PlaintextCount counts the connections from outside the mesh to a port of a service's running pods. The kubelet's
// probes are not counted.
type PlaintextCount struct {
	// Service is namespace/name, as in the metrics.
	Service string `json:"service"`
	// Port is the pods' own port. It is 0 for the connections that exceeded a pod's limit on counted ports.
	Port     uint16 `json:"port"`
	Admitted uint64 `json:"admitted"`
	Refused  uint64 `json:"refused"`
	// Open counts the open connections, which may be older than the other counts. It omits clients that use the mesh for
	// Services, whose nodes report a Bypass.
	Open uint64 `json:"open,omitempty"`
}

// FormatPort returns the port for display.
func (c PlaintextCount) FormatPort() string {
	if c.Port == 0 {
		return "other ports"
	}
	return fmt.Sprint("port ", c.Port)
}

// SumPlaintext adds up the counts of the same service and port. The result is sorted by service and port.
func SumPlaintext(counts []PlaintextCount) []PlaintextCount {
	compare := func(a, b PlaintextCount) int {
		return cmp.Or(cmp.Compare(a.Service, b.Service), cmp.Compare(a.Port, b.Port))
	}
	var out []PlaintextCount
	for _, c := range slices.SortedFunc(slices.Values(counts), compare) {
		if last := len(out) - 1; last >= 0 && compare(out[last], c) == 0 {
			out[last].Admitted += c.Admitted
			out[last].Refused += c.Refused
			out[last].Open += c.Open
			continue
		}
		out = append(out, c)
	}
	return out
}
