package usage

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// The heap of an outbound connection, if its server is on the same node. An inbound connection counts half as much, so that
// a local caller always outranks its server.
const (
	openBytes    = 64 << 10
	stalledBytes = 512 << 10
)

// holderKey identifies a holder. The zero value of isInbound selects the namespace's own calls.
type holderKey struct {
	namespace string
	isInbound bool
}

// holder is the connections of one namespace in one direction. Pods are ranked by namespace first, so that a flood
// from many small pods is not blamed on a neighbor's larger pod.
type holder struct {
	holderKey

	// pods starts with the pod that holds the most.
	pods  []holding
	bytes uint64
}

// holding is one pod's part of a holder.
type holding struct {
	pod     model.Pod
	open    int
	stalled []connection.Open
	bytes   uint64
}

// rankHolders returns the holders that have connections, starting with the largest.
func rankHolders(census []podSockets) []holder {
	var out []holder
	add := func(p model.Pod, isInbound bool, connections []connection.Accepted) {
		if len(connections) == 0 {
			return
		}
		key := holderKey{p.Namespace, isInbound}
		i := slices.IndexFunc(out, func(h holder) bool { return h.holderKey == key })
		if i < 0 {
			i, out = len(out), append(out, holder{holderKey: key})
		}
		held := holding{pod: p, open: len(connections)}
		for _, c := range connections {
			if c.IsStalled {
				held.stalled = append(held.stalled, c.Open)
			}
		}
		held.bytes = key.scale(uint64(held.open-len(held.stalled))*openBytes + uint64(len(held.stalled))*stalledBytes)
		out[i].pods, out[i].bytes = append(out[i].pods, held), out[i].bytes+held.bytes
	}
	for _, s := range census {
		add(s.pod, false, s.outbound)
		add(s.pod, true, s.foreign)
	}
	for _, h := range out {
		slices.SortStableFunc(h.pods, func(a, b holding) int { return cmp.Compare(b.bytes, a.bytes) })
	}
	slices.SortStableFunc(out, func(a, b holder) int { return cmp.Compare(b.bytes, a.bytes) })
	return out
}

// scale converts the bytes of outbound connections to the key's direction.
func (k holderKey) scale(bytes uint64) uint64 {
	if k.isInbound {
		return bytes / 2
	}
	return bytes
}

// listCulprits returns the pods that hold at least half of the namespace's average. That selects a single flooding pod, and
// also all replicas of a flooding workload.
func (h holder) listCulprits() []holding {
	threshold := h.bytes / uint64(2*len(h.pods))
	return slices.DeleteFunc(slices.Clone(h.pods), func(held holding) bool { return held.bytes < threshold })
}

// describe returns the first part of the holder's message.
func (h holder) describe(heap model.Heap) string {
	first, direction := h.pods[0], "outbound connections"
	if h.isInbound {
		direction = "inbound connections"
	}
	return fmt.Sprintf("pod %s has %d %s, %d of them stalled; the namespace's connections hold about %d MiB of Envoy's heap, "+
		"and its share is %d MiB while the heap is almost full", first.pod.Name, first.open, direction, len(first.stalled), h.bytes>>20, heap.Limit/heapShares>>20)
}
