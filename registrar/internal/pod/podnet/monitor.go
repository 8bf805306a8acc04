package podnet

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"time"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// UnreachableTimeout is how long the peer of a raw TCP connection may send nothing while data waits
// for it. Envoy's keepalive allows the same time on an idle connection.
const UnreachableTimeout = 45 * time.Second

// MonitorInterval is how often the monitors must be called.
const MonitorInterval = 10 * time.Second

// httpTimeout gives up on an HTTP server that has sent nothing between two calls, even if the first call was a little
// late. Pooled connections to a failed node would otherwise keep getting requests.
const httpTimeout = MonitorInterval - time.Second

// NewMonitor returns a monitor for connections from this network namespace to the inbound port of pods.
func NewMonitor() *connection.Monitor {
	return &connection.Monitor{Path: "/proc/thread-self/ns/net", Ports: []uint16{port.MeshInbound}, Timeout: UnreachableTimeout, HTTPTimeout: httpTimeout}
}

// PodMonitor monitors Envoy's connections whose sockets are in the network
// namespaces of the calling pods. The zero value is ready to use. It is not safe for concurrent use.
type PodMonitor struct {
	// Cache is optional.
	Cache *connection.Cache

	byNetns map[string]*connection.Monitor
}

// ResetUnreachable is like connection.Monitor.ResetUnreachable for all of these pods. It forgets other pods.
func (m *PodMonitor) ResetUnreachable(now time.Time, pods []model.Pod, others ...netip.AddrPort) ([]netip.AddrPort, error) {
	previous := m.byNetns
	m.byNetns = make(map[string]*connection.Monitor)
	var peers []netip.AddrPort
	var errs []error
	for _, pod := range pods {
		monitor := previous[pod.Netns]
		if monitor == nil {
			monitor = &connection.Monitor{
				Path: pod.Netns, Marks: capture.ListTLSMarks(), PlaintextMark: capture.Mark,
				Timeout: UnreachableTimeout, HTTPTimeout: httpTimeout, Cache: m.Cache,
			}
		}
		m.byNetns[pod.Netns], monitor.Ports = monitor, listDialedPorts(pod)
		reset, err := monitor.ResetUnreachable(now, others...)
		peers = append(peers, reset...)
		if !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	return peers, errors.Join(errs...)
}

// listDialedPorts returns the ports of other Envoys to which the pod's calls can go.
func listDialedPorts(pod model.Pod) (ports []uint16) {
	if !pod.Unnamed {
		ports = append(ports, port.MeshInbound)
	}
	if pod.Services.HasListeners() {
		ports = append(ports, port.ServicesInbound)
	}
	return ports
}

// ExplainProbe returns the consequence and the fix if the monitor's probe found no kernel support, and
// otherwise nil.
func ExplainProbe(err error) error {
	if !errors.Is(err, errors.ErrUnsupported) {
		return nil
	}
	return fmt.Errorf("the kernel cannot reset sockets, so a raw TCP client that sends to a failed node waits 15 minutes, "+
		"an HTTP upload fails if its server reads nothing for 15 seconds, "+
		"and a caller that an access rule revokes is cut off but notices only when it next sends a packet: %w",
		model.Fix("use a kernel with CONFIG_INET_DIAG_DESTROY, or set timeouts in the clients"))
}
