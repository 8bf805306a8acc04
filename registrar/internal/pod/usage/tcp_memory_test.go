package usage

import (
	"errors"
	"io/fs"
	"net/netip"
	"os"
	"testing"
	"testing/fstest"
	"time"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// testTCPLimit holds 250 stalled downloads of downloadBytes each.
const testTCPLimit, downloadBytes = 1000 << 20, 4 << 20

// testStall describes each stalled connection of a pod.
type testStall struct {
	bytes int
	// idle is 0 for a connection that retransmits.
	idle time.Duration
}

func (n *testNode) readTCPMemory() (memory TCPMemory, _ error) {
	n.edit(func() {
		memory = TCPMemory{Used: n.hostBytes, Limit: testTCPLimit}
		for netns := range n.sockets {
			memory.Used += n.measureBacklogLocked(netns).Bytes
		}
		n.isUnderPressure = memory.Used >= testTCPLimit || n.isUnderPressure && memory.Used >= testTCPLimit*3/4
		memory.IsUnderPressure = n.isUnderPressure
	})
	return memory, nil
}

func (n *testNode) measureBacklog(netns string, _ []uint16, earlier connection.Backlog) (out connection.Backlog, _ error) {
	n.edit(func() { out = n.measureBacklogLocked(netns) })
	for i, c := range out.Stalled {
		if c.Idle == 0 && len(earlier.Stalled) > 0 {
			out.Stalled[i].Idle = earlier.Stalled[0].Idle + surveyInterval
		}
	}
	return out, nil
}

func (n *testNode) measureBacklogLocked(netns string) (out connection.Backlog) {
	for _, c := range n.sockets[netns] {
		if c.IsStalled {
			out.Bytes, out.Stalled = out.Bytes+n.stalls[netns].bytes, append(out.Stalled, connection.Stalled{Open: c.Open, Idle: n.stalls[netns].idle})
		}
	}
	return out
}

// addDownloads adds a server whose callers on another node do not read.
func (n *testNode) addDownloads(name string, count int, stall testStall) {
	n.edit(func() { n.stalls[name] = stall })
	n.addPod(name, 0, buildSockets(count, port.MeshInbound, true, netip.MustParseAddr("10.2.0.1")))
}

// Stopped downloads are reported before the kernel's limit. At the limit, only the largest namespace loses those beyond its share.
func TestTCPMemory(t *testing.T) {
	t.Parallel()
	const warned = "warned tcp-memory ops/files"
	for mode, want := range map[model.ShareMode]struct{ atLimit, later []string }{
		model.SharesEnforce: {[]string{"refused tcp-memory ops/files", "reset 85 of ops/files"}, []string{"reset 85 of ops/files"}},
		model.SharesWarn:    {[]string{warned}, []string{warned}},
	} {
		runOnNode(t, mode, func(n *testNode) {
			n.addDownloads("ops/files", 160, testStall{downloadBytes, stallTimeout})
			n.setHeap(10, surveyInterval)
			n.want()
			n.addDownloads("shop/web", 50, testStall{downloadBytes, time.Hour})
			n.setHeap(10, time.Minute)
			n.want(warned)
			n.edit(func() { n.hostBytes = 160 << 20 })
			n.setHeap(10, 3*time.Minute) // longer than the alert waits
			n.want(want.atLimit...)
			n.setHeap(10, resetReportTimeout)
			n.want(want.later...)
		})
	}
}

// If other processes have filled the memory, no pod is restricted or named, however many small stalls it has.
func TestTCPMemoryOfOthers(t *testing.T) {
	t.Parallel()
	runOnNode(t, model.SharesEnforce, func(n *testNode) {
		n.addDownloads("shop/files", 70, testStall{downloadBytes, time.Hour})
		n.addDownloads("shop/events", 2000, testStall{100 << 10, time.Hour})
		n.addPod("shop/ingress", 0, buildHTTP(10_000))
		n.edit(func() { n.hostBytes = testTCPLimit })
		n.setHeap(10, time.Minute)
		n.want()
	})
}

// Readers that are slow but still take data are never reset, even if they fill the memory.
func TestTCPMemoryOfSlowReaders(t *testing.T) {
	t.Parallel()
	runOnNode(t, model.SharesEnforce, func(n *testNode) {
		n.addDownloads("shop/files", 300, testStall{downloadBytes, stallTimeout - time.Second})
		n.addDownloads("shop/logs", 3, testStall{downloadBytes, stallTimeout})
		n.setHeap(10, time.Minute)
		n.want("refused tcp-memory shop/files", "reset 3 of shop/logs")
		n.setHeap(10, resetReportTimeout)
		n.want("warned tcp-memory shop/files", "reset 3 of shop/logs")
	})
}

// Connections that retransmit are reset once they have made no progress for stallTimeout. The kernel is still under pressure
// then, although its memory has fallen below the limit.
func TestTCPMemoryOfRetransmissions(t *testing.T) {
	t.Parallel()
	runOnNode(t, model.SharesEnforce, func(n *testNode) {
		n.addDownloads("shop/files", 200, testStall{bytes: downloadBytes})
		n.edit(func() { n.hostBytes = 200 << 20 })
		n.setHeap(10, time.Minute)
		n.edit(func() { n.hostBytes = 0 })
		n.setHeap(10, stallTimeout-2*time.Minute)
		n.want("warned tcp-memory shop/files")
		n.setHeap(10, 2*time.Minute)
		n.want("refused tcp-memory shop/files", "reset 75 of shop/files")
	})
}

// Both values are in pages. A node inside a container has no limit to read.
func TestReadTCPMemory(t *testing.T) {
	t.Parallel()
	counters := "sockets: used 14\nTCP: inuse 1 orphan 0 tw 0 alloc 1 mem 212\nUDP: inuse 0 mem 7\n"
	protocols := "protocol  size sockets  memory press maxhdr\nMPTCP     2064      0     212   no       0\nTCP       2496      1     212   yes    192\n"
	root := fstest.MapFS{"proc/net/sockstat": {Data: []byte(counters)}, "proc/net/protocols": {Data: []byte(protocols)}}
	if _, err := ReadTCPMemory(root); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("without the sysctl, the error is %v", err)
	}
	root["proc/sys/net/ipv4/tcp_mem"] = &fstest.MapFile{Data: []byte("3000\t4000\t6000\n")}
	if got, err := ReadTCPMemory(root); err != nil || got != (TCPMemory{Used: 212 * os.Getpagesize(), Limit: 4000 * os.Getpagesize(), IsUnderPressure: true}) {
		t.Errorf("got %+v, %v", got, err)
	}
}
