package main

import (
	"context"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"
	"time"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
)

const (
	fewServices  = 50
	manyServices = 5000
	nodePods     = 110
	// A round changes one Service sliceChanges times, at an interval at which the registrar does not merge changes.
	sliceRounds   = 3
	sliceChanges  = 200
	sliceInterval = 10 * time.Millisecond
)

// fullNode is a cluster whose node has nodePods pods that use the mesh for Services.
type fullNode struct {
	*cluster

	pods []*node.Pod
	// web is a Service that Envoy uses. Its endpoints are the first podsPerService pods.
	web *controlplane.Service
}

// manyKubernetesServices measures a full node while its cluster grows.
func manyKubernetesServices(tb testing.TB, r *rig) []measure.Figure {
	tb.Helper()
	n := &fullNode{cluster: startCluster(tb, r, 2)}
	n.addFleetRange(tb)
	n.addPod(tb, unlabeled, "outside", nil)
	for i := range nodePods {
		n.pods = append(n.pods, n.addPod(tb, labeled, fmt.Sprintf("pod-%d", i), nil))
	}
	addNone, outsideNone := n.measureAdd(tb)

	few, rest := fleet{0, fewServices}, fleet{fewServices, manyServices}
	few.writeRecords(tb, n.cluster, true)
	n.growTo(tb, few)
	n.startWeb(tb)
	changeFew, _ := n.measureChange(tb)

	rest.writeRecords(tb, n.cluster, false)
	n.awaitMetric(tb, "portolan_registry_endpoints", manyServices*podsPerService+nodePods)
	records := n.measureMemory(tb, fewServices)

	rest.writeRecords(tb, n.cluster, true)
	n.growTo(tb, rest)
	all := n.measureMemory(tb, manyServices)
	changeMany, touched := n.measureChange(tb)
	addMany, outsideMany := n.measureAdd(tb)

	size := fmt.Sprintf("%d Services, %d endpoints (records written to etcd), %d pods: ", manyServices, manyServices*podsPerService, nodePods)
	added := all.registrar - records.registrar + all.envoy - records.envoy + all.kernel
	return []measure.Figure{
		{
			OK: added <= 100, What: size + "memory that Services, slices and the map add",
			Measured: fmt.Sprintf("%.0f MB (%s; map %.0f MB)", added, all, all.kernel),
			Compared: fmt.Sprintf("the records and %d Services (%s)", fewServices, records), Aim: "<= 100 MB",
		},
		{
			OK: measure.Ratio(changeMany, changeFew) <= 1.2, What: size + "the registrar's CPU time for a change of one Service's endpoints",
			Measured: formatIncrease(changeMany, changeFew), Compared: fmt.Sprintf("%d Services (%s)", fewServices, measure.Millis(changeFew)), Aim: "<= +20 %",
		},
		{
			OK: touched == writes{}, What: size + "what changes of Services touch", Aim: "none",
			Measured: fmt.Sprintf("%d nftables transactions in pods, %d listeners, %d route tables", touched.rules, touched.listeners, touched.routes),
		},
		{
			OK: measure.Ratio(addMany, addNone) <= 1.1, What: size + "ADD of a pod that uses the mesh for Services",
			Measured: fmt.Sprintf("%s, outside the mesh %s", formatIncrease(addMany, addNone), measure.Millis(outsideMany)),
			Compared: fmt.Sprintf("no Services (%s, outside the mesh %s)", measure.Millis(addNone), measure.Millis(outsideNone)), Aim: "<= +10 %",
		},
	}
}

// growTo creates a fleet's Services, and waits until the map has them and their pods.
func (n *fullNode) growTo(tb testing.TB, f fleet) {
	tb.Helper()
	f.createServices(tb, n.cluster)
	n.awaitDestinations(tb, f.end)
}

func (n *fullNode) awaitDestinations(tb testing.TB, services int) {
	tb.Helper()
	// Each local pod has two addresses.
	n.awaitMetric(tb, "portolan_destinations", services*(1+podsPerService)+2*nodePods)
}

// startWeb creates the Service web and calls it, so that Envoy subscribes to it.
func (n *fullNode) startWeb(tb testing.TB) {
	tb.Helper()
	for _, p := range n.pods[:podsPerService] {
		server, err := serveInNamespace(tb.Context(), p.Netns, 8080)
		must(tb, err)
		tb.Cleanup(func() { _ = server.Close() })
	}
	n.web = n.createService(tb, "web", n.pods[:podsPerService]...)
	awaitResponse(tb, n.pods[0], "http://"+n.web.Address(80)+"/")
}

// measureAdd returns the median ADD of a pod that uses the mesh for Services. The ADD of a pod outside the mesh shows
// whether the machine's speed has changed between two calls.
func (n *fullNode) measureAdd(tb testing.TB) (label, outside time.Duration) {
	tb.Helper()
	got, err := measure.Interleave(tb.Context(), serviceAddRounds, n.timeAdd("labeled", labeled, nil), n.timeAdd("outside the mesh", unlabeled, nil))
	must(tb, err)
	return measure.P50(got[0]), measure.P50(got[1])
}

// measureChange returns the registrar's CPU time for adding or removing one endpoint of web, beyond its CPU time
// when idle. It also returns what these changes, and creating and deleting a Service, have written.
func (n *fullNode) measureChange(tb testing.TB) (time.Duration, writes) {
	tb.Helper()
	const sentEndpoints = `portolan_xds_sent_resources_total{type="endpoints"}`
	before, sent := n.countWrites(tb), n.readMetric(tb, sentEndpoints)
	n.createService(tb, fmt.Sprintf("brief-%.0f", sent)).Delete(tb)
	timeSteps := func(step func(int)) func(context.Context) (time.Duration, error) {
		return func(context.Context) (time.Duration, error) {
			begin, err := measure.CPUTime(n.node.Registrar.Pid())
			must(tb, err)
			ticker := time.NewTicker(sliceInterval)
			defer ticker.Stop()
			for i := range sliceChanges {
				step(i)
				<-ticker.C
			}
			end, err := measure.CPUTime(n.node.Registrar.Pid())
			return (end - begin) / sliceChanges, err
		}
	}
	got, err := measure.Interleave(tb.Context(), sliceRounds,
		measure.Variant[time.Duration]{Name: "changes", Measure: timeSteps(func(i int) { n.web.SetEndpoints(tb, n.pods[:podsPerService-1+i%2]...) })},
		measure.Variant[time.Duration]{Name: "idle", Measure: timeSteps(func(int) { must(tb, tb.Context().Err()) })},
	)
	must(tb, err)
	if got, want := n.readMetric(tb, sentEndpoints)-sent, float64((sliceRounds+1)*sliceChanges); got < 0.9*want {
		tb.Fatalf("Envoy received only %.0f of %.0f changes: repeat on an idle machine", got, want)
	}
	after := n.countWrites(tb)
	return measure.P50(measure.Minus(got[0], got[1])), writes{after.rules - before.rules, after.listeners - before.listeners, after.routes - before.routes}
}

// writes counts the nftables transactions in all pods, and the listeners and route tables sent to Envoy.
type writes struct{ rules, listeners, routes int }

func (n *fullNode) countWrites(tb testing.TB) writes {
	tb.Helper()
	w := writes{
		listeners: int(n.readMetric(tb, `portolan_xds_sent_resources_total{type="listener"}`)),
		routes:    int(n.readMetric(tb, `portolan_xds_sent_resources_total{type="route"}`)),
	}
	for _, p := range n.pods {
		replies, err := inNamespace(p.Netns, func() ([][]byte, error) {
			req := nl.NewNetlinkRequest(unix.NFNL_SUBSYS_NFTABLES<<8|unix.NFT_MSG_GETGEN, 0)
			req.AddData(&nl.Nfgenmsg{})
			return req.Execute(unix.NETLINK_NETFILTER, 0)
		})
		must(tb, err)
		// The first attribute is the ruleset's generation, which every transaction increments.
		w.rules += int(binary.BigEndian.Uint32(replies[0][nl.SizeofNfgenmsg+unix.SizeofNlAttr:]))
	}
	return w
}

// memory is a node's memory in MB. registrar and envoy are resident sizes, and kernel is the size of the map. anonymous
// is the part of registrar that is neither the binary nor state.db, and peak is registrar's maximum since the start.
type memory struct{ registrar, anonymous, peak, envoy, kernel float64 }

func (m memory) String() string {
	return fmt.Sprintf("registrar %.0f MB, anonymous %.0f MB, peak %.0f MB; Envoy %.0f MB", m.registrar, m.anonymous, m.peak, m.envoy)
}

// measureMemory restarts the registrar, which then holds its stored snapshot and lists everything again. Without the
// restart, the result would include the garbage of the preceding writes.
func (n *fullNode) measureMemory(tb testing.TB, services int) memory {
	tb.Helper()
	n.restartRegistrar(tb)
	n.awaitMetric(tb, "portolan_registry_lists_total", 1)
	n.awaitDestinations(tb, services)
	n.measureAdd(tb)
	return n.readMemory(tb)
}

func (c *cluster) restartRegistrar(tb testing.TB) {
	tb.Helper()
	must(tb, c.node.Registrar.Stop(tb.Context()))
	must(tb, c.node.StartRegistrar(tb.Context()))
	must(tb, c.node.WaitReady(tb.Context()))
}

func (c *cluster) readMemory(tb testing.TB) memory {
	tb.Helper()
	registrar, envoy := fmt.Sprintf("/proc/%d/", c.node.Registrar.Pid()), fmt.Sprintf("/proc/%d/", c.node.Envoy.Pid())
	const kB = 1024 / 1e6
	return memory{
		registrar: readLargest(tb, registrar+"status", "VmRSS") * kB, peak: readLargest(tb, registrar+"status", "VmHWM") * kB,
		anonymous: readLargest(tb, registrar+"status", "RssAnon") * kB,
		envoy:     readLargest(tb, envoy+"status", "VmRSS") * kB, kernel: readLargest(tb, registrar+"fdinfo/*", "memlock") / 1e6,
	}
}

// readLargest returns the largest value of a field in the files of /proc that match a pattern.
func readLargest(tb testing.TB, pattern, field string) (largest float64) {
	tb.Helper()
	paths, err := filepath.Glob(pattern)
	must(tb, err)
	line := regexp.MustCompile(`(?m)^` + field + `:\s*(\d+)`)
	for _, path := range paths {
		text, _ := os.ReadFile(path) // a file descriptor may have been closed
		if match := line.FindSubmatch(text); match != nil {
			value, _ := strconv.ParseFloat(string(match[1]), 64) // only digits
			largest = max(largest, value)
		}
	}
	if largest == 0 {
		tb.Fatalf("no %s in %s", field, pattern)
	}
	return largest
}
