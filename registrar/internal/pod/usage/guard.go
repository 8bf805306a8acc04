package usage

import (
	"fmt"
	"maps"
	"time"

	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/registrar/internal/fairshare"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// The percentages of the heap limit at which the guard acts. At 100, Envoy closes the new connections of all pods.
const (
	admitPercent  = 65
	refusePercent = 75
	resetPercent  = 85
)

const (
	// heapShares is the number of shares in the heap. A namespace that holds less than one is never refused, because
	// something else has filled the heap.
	heapShares = 8
	// refusedLimit is the connection limit of a refused pod. It is not 0, so that a pod that has closed its connections
	// works even if the registrar is down and cannot admit it.
	refusedLimit = 4
	// admitDelay keeps a pod refused after the last pressure, so that it cannot refill the heap immediately.
	admitDelay = 5 * time.Second
	// steadyInterval is the time between two censuses while the heap does not grow.
	steadyInterval = 2 * time.Second
	// fillRate is the fastest growth of the heap that the guard expects, in bytes per second.
	fillRate                         = 1 << 30
	minHeapInterval, maxHeapInterval = 100 * time.Millisecond, 2 * time.Second
)

// guard restricts the pods whose connections fill Envoy's heap. It is not safe for concurrent use.
type guard struct {
	cfg       *Config
	offenders map[holderKey]*offender
	// earlier holds the bytes of all holders when the latest offender was found.
	earlier map[holderKey]uint64
	// counted is the time of the last census, and countedAt the heap's lowest size since then.
	counted   time.Time
	countedAt uint64
	// isOld is set for an old Envoy, whose heap no refusal could relieve.
	isOld bool
}

// offender is a holder that has exceeded its share under pressure.
type offender struct {
	// isResponsible is never cleared. Resets leave only the healthy connections of a hung server's caller, so it is set later only
	// if the holder's own bytes have grown by a share beyond ownBytes.
	isResponsible bool
	ownBytes      uint64
	// share is the limit that the holder has exceeded.
	share uint64
	// pods holds the container IDs of the refused pods. It stays empty unless the holder is responsible.
	pods map[string]bool
	// pod and description name the largest pod.
	pod, description string
	// seen is when the holder last was large under pressure.
	seen  time.Time
	reset int
}

// chooseHeapInterval returns a time within which the heap cannot reach the size at which the guard acts.
func chooseHeapInterval(heap model.Heap) time.Duration {
	threshold := heap.Limit * refusePercent / 100
	free := float64(threshold - min(heap.Used, threshold))
	return min(max(time.Duration(free/fillRate*float64(time.Second)), minHeapInterval), maxHeapInterval)
}

// update decides which pods are refused with a heap of this size.
func (g *guard) update(heap model.Heap, now time.Time) {
	percent := heap.Used * 100 / heap.Limit
	g.countedAt = min(g.countedAt, heap.Used)
	isDue := heap.Used >= g.countedAt+heap.Limit/100 || now.Sub(g.counted) >= steadyInterval
	if isDue && (percent >= refusePercent || percent >= admitPercent && len(g.offenders) > 0) {
		g.counted, g.countedAt = now, heap.Used
		g.restrictHolders(rankHolders(g.cfg.takeCensus()), heap, now)
	}
	maps.DeleteFunc(g.offenders, func(key holderKey, o *offender) bool {
		if now.Sub(o.seen) < admitDelay {
			return false
		}
		g.cfg.Log.Info("namespace no longer fills Envoy's heap", "namespace", key.namespace)
		return true
	})
}

// findOffender returns the holder that becomes an offender now. That is the largest holder, or while there are offenders, the
// largest that has grown by a share since the latest was found. Healthy connections count only if connections explain a third of
// the heap, because routes, rules or clusters may have filled it.
func (g *guard) findOffender(holders []holder, heap model.Heap) (holder, bool) {
	share, total := heap.Limit/heapShares, uint64(0)
	for _, h := range holders {
		total += h.bytes
	}
	if len(g.offenders) == 0 {
		clear(g.earlier)
	}
	for _, h := range holders {
		if g.offenders[h.holderKey] == nil && h.bytes > g.earlier[h.holderKey]+share && (h.stalledBytes > share/2 || 3*total >= heap.Used) {
			g.earlier = map[holderKey]uint64{}
			for _, other := range holders {
				g.earlier[other.holderKey] = other.bytes
			}
			return h, true
		}
	}
	return holder{}, false
}

// restrictHolders restricts new offenders, and keeps restricting earlier offenders until they are well within their share.
func (g *guard) restrictHolders(holders []holder, heap model.Heap, now time.Time) {
	percent, share, stalledShare := heap.Used*100/heap.Limit, heap.Limit/heapShares, findStalledShare(holders, heap)
	if percent >= refusePercent {
		if h, ok := g.findOffender(holders, heap); ok {
			g.addOffender(h, heap)
		}
	}
	for _, h := range holders {
		// This does not wait for growth, because a full heap admits no connection with which a second offender could grow.
		needsReset := percent >= resetPercent && h.stalledBytes > stalledShare
		if needsReset && g.offenders[h.holderKey] == nil {
			g.addOffender(h, heap)
		}
		o := g.offenders[h.holderKey]
		if needsReset {
			o.share = stalledShare
		}
		if o == nil || h.bytes <= o.share/2 {
			continue
		}
		o.pod, o.description, o.seen = h.pods[0].pod.Name, h.describe(o.share), now
		o.isResponsible = o.isResponsible || percent >= refusePercent && h.isResponsible() && h.countOwnBytes() > o.ownBytes+share
		if o.isResponsible {
			for _, held := range h.listCulprits() {
				o.pods[held.pod.Key.ContainerID] = true
			}
		}
		if needsReset && g.cfg.Shares.IsEnforced() {
			o.reset += g.resetStalled(h, stalledShare)
		}
	}
}

func (g *guard) addOffender(h holder, heap model.Heap) {
	share := heap.Limit / heapShares
	g.offenders[h.holderKey] = &offender{isResponsible: h.isResponsible() && h.bytes > share, ownBytes: h.countOwnBytes(), share: share, pods: map[string]bool{}}
	g.cfg.Log.Warn("namespace fills Envoy's heap",
		"namespace", h.namespace, "pod", h.pods[0].pod.Name, "percent", heap.Used*100/heap.Limit, "shares", g.cfg.Shares)
}

// findStalledShare returns the bytes that a holder's stalled connections may keep. That is less than a share if the stalled
// connections of all holders would still take more than half of the heap, as when many namespaces call one hung server.
func findStalledShare(holders []holder, heap model.Heap) uint64 {
	var stalled []int
	for _, h := range holders {
		stalled = append(stalled, int(h.stalledBytes))
	}
	return min(heap.Limit/heapShares, uint64(fairshare.FindLevel(stalled, int(heap.Limit/2))))
}

// resetStalled resets the holder's stalled connections that exceed its share, and returns how many. A refusal is not
// enough, because a connection that is already open grows eightfold when it stalls.
func (g *guard) resetStalled(h holder, share uint64) (count int) {
	excess := -int(share / h.scale(stalledBytes))
	for _, held := range h.pods {
		excess += len(held.stalled)
	}
	for _, held := range h.listCulprits() {
		if excess <= 0 {
			break
		}
		selected := held.stalled[:min(excess, len(held.stalled))]
		excess, count = excess-len(selected), count+g.cfg.resetConnections(held.pod, selected)
	}
	return count
}

// resetConnections returns how many of the pod's connections it has reset.
func (c *Config) resetConnections(p model.Pod, selected []connection.Open) int {
	count, err := c.Reset(p.Netns, selected)
	if err != nil {
		c.Log.Warn("cannot reset stalled connections", "pod", p.Namespace+"/"+p.Name, "error", err)
	}
	return count
}

// listRefused returns the container IDs of the refused pods.
func (g *guard) listRefused() map[string]bool {
	if !g.cfg.Shares.IsEnforced() {
		return nil
	}
	out := map[string]bool{}
	for _, o := range g.offenders {
		maps.Copy(out, o.pods)
	}
	return out
}

// listFindings returns a finding for each offender.
func (g *guard) listFindings() []Finding {
	var out []Finding
	for key, o := range g.offenders {
		effect, result := model.ShareWarned, "at the heap's limit, Envoy closes the new connections of all pods"
		if g.isOld {
			result = "that heap belongs to an old Envoy, which accepts no new connections"
		} else if g.cfg.Shares.IsEnforced() && o.isResponsible {
			effect, result = model.ShareRefused, fmt.Sprintf("new connections are refused for %d of its pods", len(o.pods))
		}
		if o.reset > 0 {
			effect, result = model.ShareRefused, fmt.Sprintf("%d stalled connections were reset; %s", o.reset, result)
		}
		fix := "make the pod read or close its connections, lower its config.aether.io/max-connections, or raise envoy.maxHeap"
		if key.isInbound {
			fix = "make the pod and its callers read or close their connections, or raise envoy.maxHeap"
		} else if !o.isResponsible {
			fix = "the pod's servers do not read its data, so check them, or raise envoy.maxHeap"
		}
		out = append(out, Finding{o.pod, model.Excess{
			Namespace: key.namespace, Resource: ResourceHeap, Effect: effect, Message: o.description + "; " + result,
		}.WithFix(fix)})
	}
	return out
}
