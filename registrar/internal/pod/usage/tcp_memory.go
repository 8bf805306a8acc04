package usage

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/registrar/internal/fairshare"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	// reportPercent is the part of TCPMemory.Limit from which an excess is reported. By default, the kernel leaves its pressure mode there.
	reportPercent = 75
	// stallTimeout is how long a connection must have moved no data before it may be reset. Envoy writes again only when a third
	// of its 4 MiB send buffer has drained, so a reader of 5 kB/s can look stopped for almost that long.
	stallTimeout = 5 * time.Minute
	// resetReportTimeout is how long the finding about a reset stays. The reset itself ends the excess.
	resetReportTimeout = 5 * time.Minute
)

// TCPMemory is the memory of all TCP sockets on the machine, and the size from which the kernel restricts them all, in bytes.
type TCPMemory struct {
	Used, Limit int
	// IsUnderPressure is set while the kernel restricts the sockets: from when Used exceeds Limit, until it falls below the
	// first value of net.ipv4.tcp_mem.
	IsUnderPressure bool
}

// ReadTCPMemory reads the kernel's counter and state, and the second value of net.ipv4.tcp_mem. Only the machine's initial network
// namespace has that sysctl, so on a node inside a container the error is fs.ErrNotExist.
func ReadTCPMemory(root fs.FS) (TCPMemory, error) {
	limits, limitsErr := fs.ReadFile(root, "proc/sys/net/ipv4/tcp_mem")
	counters, countersErr := fs.ReadFile(root, "proc/net/sockstat")
	protocols, protocolsErr := fs.ReadFile(root, "proc/net/protocols")
	if err := errors.Join(limitsErr, countersErr, protocolsErr); err != nil {
		return TCPMemory{}, err
	}
	var used, limit int
	_, pages, _ := strings.Cut(string(counters), " mem ") // TCP comes before UDP
	_, usedErr := fmt.Sscan(pages, &used)
	_, limitErr := fmt.Sscan(string(limits), new(int), &limit)
	var pressure string
	_, columns, _ := strings.Cut(string(protocols), "\nTCP ") // size, sockets, memory, press
	_, pressureErr := fmt.Sscan(columns, new(int), new(int), new(int), &pressure)
	memory := TCPMemory{Used: used * os.Getpagesize(), Limit: limit * os.Getpagesize(), IsUnderPressure: pressure == "yes"}
	return memory, errors.Join(usedErr, limitErr, pressureErr)
}

// tcpGuard keeps stalled connections from filling the kernel's TCP memory. It refuses no pod, because a healthy connection holds
// almost none. It is not safe for concurrent use.
type tcpGuard struct {
	cfg *Config
	// resets holds the finding about each namespace's latest reset.
	resets map[string]resetFinding
	// measured holds the backlogs of the latest update, by network namespace.
	measured map[string]connection.Backlog
}

type resetFinding struct {
	Finding

	at time.Time
}

// backlog is what waits in the sockets of a pod that has stalled connections.
type backlog struct {
	connection.Backlog

	pod model.Pod
}

// update restricts the namespaces that exceed their share, and returns their findings.
func (g *tcpGuard) update(census []podSockets, now time.Time) (out []Finding) {
	maps.DeleteFunc(g.resets, func(_ string, f resetFinding) bool { return now.Sub(f.at) >= resetReportTimeout })
	earlier := g.measured
	g.measured = map[string]connection.Backlog{}
	memory, err := g.cfg.ReadTCPMemory()
	if err != nil {
		g.cfg.Log.Debug("cannot read the kernel's TCP memory", "error", err)
	} else if memory.IsUnderPressure || memory.Used >= memory.Limit/100*reportPercent {
		out = g.restrictNamespaces(g.measureBacklogs(census, earlier), memory, now)
	}
	for _, f := range g.resets {
		out = append(out, f.Finding)
	}
	return out
}

// measureBacklogs returns the backlogs by namespace, starting with the largest. It measures every pod, because the census
// misses the connections whose receivers drop segments for lack of memory.
func (g *tcpGuard) measureBacklogs(census []podSockets, earlier map[string]connection.Backlog) map[string][]backlog {
	out := map[string][]backlog{}
	for _, s := range census {
		outbound, inbound := listPorts(s.pod)
		// The census has logged the same error.
		if found, err := g.cfg.MeasureBacklog(s.pod.Netns, slices.Concat(outbound, inbound), earlier[s.pod.Netns]); err == nil && len(found.Stalled) > 0 {
			g.measured[s.pod.Netns] = found
			out[s.pod.Namespace] = append(out[s.pod.Namespace], backlog{found, s.pod})
		}
	}
	for _, pods := range out {
		slices.SortStableFunc(pods, func(a, b backlog) int { return cmp.Compare(b.Bytes, a.Bytes) })
	}
	return out
}

// restrictNamespaces lets all backlogs together keep half of the limit, so no namespace is blamed if something else has filled
// the memory. It returns the findings that only warn.
func (g *tcpGuard) restrictNamespaces(backlogs map[string][]backlog, memory TCPMemory, now time.Time) (out []Finding) {
	held := map[string]int{}
	for namespace, pods := range backlogs {
		for _, b := range pods {
			held[namespace] += b.Bytes
		}
	}
	share := fairshare.FindLevel(slices.Collect(maps.Values(held)), memory.Limit/2)
	for namespace, pods := range backlogs {
		if held[namespace] <= share {
			continue
		}
		effect, result, count := model.ShareWarned, "at 100%, the kernel slows down all TCP connections of the node", 0
		if memory.IsUnderPressure && g.cfg.Shares.IsEnforced() {
			count = g.resetStopped(pods, held[namespace]-share)
		}
		if count > 0 {
			effect, result = model.ShareRefused, fmt.Sprintf("%d connections that had stopped were reset", count)
		}
		f := Finding{pods[0].pod.Name, model.Excess{
			Namespace: namespace, Resource: ResourceTCPMemory, Effect: effect, Message: fmt.Sprintf(
				"pod %s has %d stalled connections; the namespace's sockets hold %d MiB, and its share is %d MiB while the node's TCP memory is at %d%%; "+
					"%s",
				pods[0].pod.Name, len(pods[0].Stalled), held[namespace]>>20, share>>20, 100*memory.Used/memory.Limit, result),
		}.WithFix("make the pod and its peers read or close their connections, or raise net.ipv4.tcp_mem")}
		if count > 0 {
			g.resets[namespace] = resetFinding{f, now}
			g.cfg.Log.Warn("reset stalled connections that fill the kernel's TCP memory", "namespace", namespace, "pod", f.Pod, "count", count)
		} else if _, isReported := g.resets[namespace]; !isReported {
			out = append(out, f)
		}
	}
	return out
}

// resetStopped resets connections that have stopped until the excess is freed, and returns how many. It assumes that a pod's
// stalled connections hold equal parts of its bytes.
func (g *tcpGuard) resetStopped(pods []backlog, excess int) (count int) {
	for _, b := range pods {
		var selected []connection.Open
		for _, c := range b.Stalled {
			if excess > 0 && c.Idle >= stallTimeout {
				selected, excess = append(selected, c.Open), excess-b.Bytes/len(b.Stalled)
			}
		}
		count += g.cfg.resetConnections(b.pod, selected)
	}
	return count
}
