package usage

import (
	"cmp"
	"fmt"
	"net/netip"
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
	pods []holding
	// stalledBytes is the part of bytes that stalled connections hold. blamelessBytes is the part of that which waits only for
	// the other end to read.
	bytes, stalledBytes, blamelessBytes uint64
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
			if c.IsStalled && !c.AwaitsPeer {
				out[i].blamelessBytes += stalledBytes
			}
		}
		sortByCaller(held.stalled)
		held.bytes = key.scale(uint64(held.open-len(held.stalled))*openBytes + uint64(len(held.stalled))*stalledBytes)
		out[i].pods, out[i].bytes = append(out[i].pods, held), out[i].bytes+held.bytes
		out[i].stalledBytes += key.scale(uint64(len(held.stalled)) * stalledBytes)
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

// sortByCaller puts the connections of the remote address with the most first, so that they are reset first.
func sortByCaller(connections []connection.Open) {
	counts := map[netip.Addr]int{}
	for _, c := range connections {
		counts[c.Remote.Addr()]++
	}
	slices.SortStableFunc(connections, func(a, b connection.Open) int {
		return cmp.Or(cmp.Compare(counts[b.Remote.Addr()], counts[a.Remote.Addr()]), a.Remote.Addr().Compare(b.Remote.Addr()))
	})
}

// isResponsible reports whether the holder's own pods cause most of what it holds. Otherwise a refusal would let a hung
// server, or a caller on another node, cut a healthy pod off.
func (h holder) isResponsible() bool { return !h.isInbound && 2*h.blamelessBytes < h.bytes }

// countOwnBytes returns the bytes of an outbound holder that do not only wait for a server.
func (h holder) countOwnBytes() uint64 { return h.bytes - min(h.bytes, h.blamelessBytes) }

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
func (h holder) describe(share uint64) string {
	first, direction := h.pods[0], "outbound connections"
	if h.isInbound {
		direction = "inbound connections"
	}
	caller := ""
	if h.isInbound && len(first.stalled) > 0 {
		caller = ", most from " + first.stalled[0].Remote.Addr().String()
	}
	return fmt.Sprintf("pod %s has %d %s, %d of them stalled%s; the namespace's connections hold about %d MiB of Envoy's heap, "+
		"and its share is %d MiB while the heap is almost full", first.pod.Name, first.open, direction, len(first.stalled), caller, h.bytes>>20, share>>20)
}
