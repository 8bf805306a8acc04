package publisher

import (
	"errors"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// memoryPortMap is a port map that counts the entries passed to it. Package podnet tests the kernel's map.
type memoryPortMap struct {
	mu      sync.Mutex
	entries map[netip.AddrPort]model.Destination
	passed  int
	err     error
}

func (m *memoryPortMap) Update(changes map[netip.AddrPort]model.Destination) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.passed += len(changes)
	maps.Copy(m.entries, changes)
	maps.DeleteFunc(m.entries, func(_ netip.AddrPort, d model.Destination) bool { return d == model.NotCaptured })
	return m.err
}

func (m *memoryPortMap) Replace(all map[netip.AddrPort]model.Destination) error {
	m.edit(func() { clear(m.entries) })
	return m.Update(all)
}

func (m *memoryPortMap) Read() (map[netip.AddrPort]model.Destination, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.entries), nil
}

func (m *memoryPortMap) edit(change func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	change()
}

// expect lets the publisher finish its work, and checks the values of the entries.
func (m *memoryPortMap) expect(t *testing.T, when string, want ...model.Destination) {
	t.Helper()
	time.Sleep(5 * time.Second)
	synctest.Wait()
	m.edit(func() {
		if got := slices.Sorted(maps.Values(m.entries)); !slices.Equal(got, want) {
			t.Errorf("%s: the port map has %v, want the values %v", when, m.entries, want)
		}
	})
}

func newMemoryPortMap() *memoryPortMap {
	return &memoryPortMap{entries: map[netip.AddrPort]model.Destination{}}
}

func (m *memoryPortMap) configure(cfg *Config) { cfg.PortMap = m }

// The port map follows a port's state. A change writes only its service's entries, and builds no list of all ports.
func TestPortMapFollowsPorts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const open, closed = model.ToMeshTCP, model.Refused
		m := newMemoryPortMap()
		f := startSimulated(t, m.configure)
		must(t, f.ports.AwaitMap(t.Context()))
		f.ports.RenewPods()
		f.upsertPod("a", "10.1.0.2", 8080, "8080 -5432=tcp")
		m.expect(t, "not ready", closed, closed)
		m.edit(func() { m.passed = 0 })
		f.ports.mu.Lock()
		f.ports.table.services[model.ServiceKey{Namespace: "shop", Name: "db"}] = tcpService{address: Address{V4: netip.MustParseAddr("198.18.9.9")}, tcp: []uint16{1}}
		f.ports.mu.Unlock()
		f.upsertPod("a", "10.1.0.2", 8080, "8080 5432=tcp")
		m.expect(t, "ready", open, open)
		if m.passed != 2 || f.ports.table.sorted != nil || !f.IsPortMapReady() {
			t.Errorf("one port wrote %d entries and listed %v; the map is ready: %v", m.passed, f.ports.table.sorted, f.IsPortMapReady())
		}
		f.upsertPod("a", "10.1.0.2", 8080, "8080")
		m.expect(t, "no pod has the port", closed, closed)
		f.upsertPod("a", "10.1.0.2", 8080, "8080 5432")
		m.expect(t, "the port is HTTP")
	})
}

// An earlier process's entries stay until the pods are restored. From then on, damage is repaired periodically.
func TestPortMapIsAudited(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := newMemoryPortMap()
		stale := netip.MustParseAddrPort("198.18.9.9:1")
		m.entries[stale] = model.Refused
		f := startSimulated(t, m.configure)
		f.upsertPod("a", "10.1.0.2", 5432, "5432=tcp")
		m.expect(t, "before the pods are restored", model.Refused, model.ToMeshTCP, model.ToMeshTCP)
		f.ports.RenewPods()
		m.expect(t, "after the pods are restored", model.ToMeshTCP, model.ToMeshTCP)
		m.edit(func() { m.entries = map[netip.AddrPort]model.Destination{stale: model.Refused} })
		time.Sleep(portMapAuditInterval)
		m.expect(t, "after damage", model.ToMeshTCP, model.ToMeshTCP)
	})
}

// The records of local pods can be missing until the pods are restored, so their open ports stay open until then.
func TestPortMapKeepsOpenPortsUntilRestored(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := newMemoryPortMap()
		f := startSimulated(t, m.configure)
		f.upsertPod("a", "10.1.0.2", 5432, "5432=tcp")
		m.expect(t, "ready", model.ToMeshTCP, model.ToMeshTCP)
		f.upsertPod("a", "10.1.0.2", 5432, "-5432=tcp")
		m.expect(t, "before the pods are restored", model.ToMeshTCP, model.ToMeshTCP)
		f.ports.RenewPods()
		m.expect(t, "after the pods are restored", model.Refused, model.Refused)
	})
}

// If the port map cannot be written, the pods get the ports before the name resolves, and the log says why.
func TestPortMapFails(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := newMemoryPortMap()
		f := startSimulated(t, m.configure)
		var listed []model.TCPPort
		f.ports.SyncPods(func() {
			f.names.mu.Lock()
			_, resolves := f.names.last["payments.aether.internal"]
			f.names.mu.Unlock()
			if !resolves && !f.IsPortMapReady() {
				listed = f.TCPPorts()
			}
		})
		m.edit(func() { m.err = errors.New("it is full") })
		f.upsertPod("a", "10.1.0.2", 5432, "5432=tcp")
		f.names.waitFor(t, "payments.aether.internal")
		synctest.Wait()
		if logged := f.log.linesContaining("it is full"); len(listed) != 2 || len(logged) != 1 {
			t.Errorf("the pods had %v before the name resolved, and the log has %q", listed, logged)
		}
	})
}
