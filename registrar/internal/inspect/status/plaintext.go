package status

import (
	"cmp"
	"fmt"
	"slices"
	"time"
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
	// LastAdmitted and LastRefused are when the latest such connections were opened. They are zero if that is unknown.
	LastAdmitted time.Time `json:"lastAdmitted,omitzero"`
	LastRefused  time.Time `json:"lastRefused,omitzero"`
	// Open counts the open connections, which may be older than the other counts.
	Open uint64 `json:"open,omitempty"`
	// OpenByPod holds the part of Open whose clients use the mesh for Services, by namespace/name. Their nodes report these
	// connections as a Bypass too, unless new connections would also be plaintext.
	OpenByPod map[string]uint64 `json:"openByPod,omitempty"`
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
		if len(out) == 0 || compare(out[len(out)-1], c) != 0 {
			out = append(out, PlaintextCount{Service: c.Service, Port: c.Port})
		}
		sum := &out[len(out)-1]
		sum.Admitted, sum.Refused, sum.Open = sum.Admitted+c.Admitted, sum.Refused+c.Refused, sum.Open+c.Open
		sum.LastAdmitted, sum.LastRefused = FindLatest(sum.LastAdmitted, c.LastAdmitted), FindLatest(sum.LastRefused, c.LastRefused)
		for pod, count := range c.OpenByPod {
			if sum.OpenByPod == nil {
				sum.OpenByPod = map[string]uint64{}
			}
			sum.OpenByPod[pod] += count
		}
	}
	return out
}

// FindLatest returns the latest of the given times.
func FindLatest(times ...time.Time) time.Time { return slices.MaxFunc(times, time.Time.Compare) }
