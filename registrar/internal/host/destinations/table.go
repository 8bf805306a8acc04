package destinations

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"sync"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// retryInterval is how long Open returns the same failure, because every pod of the node may ask.
const retryInterval = 10 * time.Second

// Table is the node's destination map or its port map. It is safe for concurrent use.
type Table struct {
	layout

	dir      string
	observer observer
	// writing serializes Update and Replace. It is separate from mu, so that a large write delays no pod's ADD.
	writing sync.Mutex

	mu       sync.Mutex // guards what follows
	entries  *ebpf.Map  // nil until the map is opened
	refusals *ebpf.Map  // nil until it is opened
	programs string     // empty until Open has succeeded
	closed   bool
	failure  error
	failedAt time.Time
}

// Dir returns the directory for the pins, which is next to the directory of the pinned network namespaces.
func Dir(netnsDir string) string { return capture.BPFDir(netnsDir) }

// New returns the destination map, with its pins in dir. Nothing is mounted or loaded until the table is used.
func New(dir string) *Table { return &Table{layout: newServicesLayout(), dir: dir} }

// NewPorts is like New for the port map.
func NewPorts(dir string) *Table { return &Table{layout: newPortsLayout(), dir: dir} }

// Open mounts the BPF file system, opens or creates the map and its programs, and checks that the kernel accepts the
// rules that use them. After a success, it only restores pins that have disappeared. If the kernel lacks a feature,
// the error is a *capture.FeatureError.
func (t *Table) Open() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.closed:
		return fmt.Errorf("the BPF map in %s is closed", t.dir)
	case t.programs != "" && t.hasPins(t.dir, t.programs):
		return nil
	case t.failure != nil && time.Since(t.failedAt) < retryInterval:
		return t.failure
	}
	t.failure = t.openLocked()
	t.failedAt = time.Now()
	return t.failure
}

func (t *Table) openLocked() error {
	err := mountBPF(t.dir)
	if err != nil {
		return err
	}
	if t.entries == nil {
		if t.entries, err = openMap(filepath.Join(t.dir, t.pin), keySize, 4, t.capacity); err != nil {
			return err
		}
	}
	if t.refusals == nil {
		if t.refusals, err = openMap(filepath.Join(t.dir, t.pin+refusalsSuffix), 2*keySize, 8, maxRefusals); err != nil {
			return err
		}
	}
	programs, err := t.pinAll(t.dir, t.entries, t.refusals)
	if err == nil && t.observes {
		t.observer.open(programs)
	}
	if err == nil {
		err = t.probe(programs)
	}
	if err == nil {
		t.programs = programs
	}
	return err
}

// Programs returns the value for ServicePrograms or PortPrograms in capture.Config, or "" if Open has not succeeded yet.
func (t *Table) Programs() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.programs
}

// Close releases the map. The pins and entries stay, and the Table cannot be used again.
func (t *Table) Close() {
	t.writing.Lock()
	defer t.writing.Unlock()
	t.mu.Lock()
	defer t.mu.Unlock()
	_ = t.entries.Close() // accepts nil
	_ = t.refusals.Close()
	t.entries, t.refusals, t.closed = nil, nil, true
	t.observer.close()
}

// Update sets the entries in changes, and deletes those that are model.NotCaptured. It opens the table if necessary.
// After an error, some of the changes may have been made.
func (t *Table) Update(changes map[netip.AddrPort]model.Destination) error {
	return t.withMap(func(m *ebpf.Map) error { return t.writeEntries(m, changes) })
}

// Replace is like Update, but also deletes all other entries. It writes only the difference.
func (t *Table) Replace(want map[netip.AddrPort]model.Destination) error {
	return t.withMap(func(m *ebpf.Map) error {
		stale, err := readEntries(m)
		if err != nil {
			return err
		}
		changes := make(map[netip.AddrPort]model.Destination)
		for at, d := range want {
			at = encodeKey(at).decode()
			if stale[at] != d {
				changes[at] = d
			}
			delete(stale, at)
		}
		for at := range stale {
			changes[at] = model.NotCaptured
		}
		return t.writeEntries(m, changes)
	})
}

// Read returns all entries. It opens the table if necessary.
func (t *Table) Read() (entries map[netip.AddrPort]model.Destination, err error) {
	err = t.withMap(func(m *ebpf.Map) error {
		entries, err = readEntries(m)
		return err
	})
	return entries, err
}

// Find returns one entry, or model.NotCaptured. It opens the table if necessary.
func (t *Table) Find(at netip.AddrPort) (model.Destination, error) {
	var value uint32
	err := t.withMap(func(m *ebpf.Map) error { return m.Lookup(new(encodeKey(at)), &value) })
	if err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) {
		return model.NotCaptured, fmt.Errorf("look up %s in the BPF map: %w", at, err)
	}
	return model.Destination(value), nil
}

func (t *Table) withMap(fn func(*ebpf.Map) error) error {
	t.writing.Lock()
	defer t.writing.Unlock()
	if err := t.Open(); err != nil {
		return err
	}
	// Once Open has succeeded, only Close changes t.entries, and Close needs t.writing.
	return fn(t.entries)
}

func readEntries(m *ebpf.Map) (map[netip.AddrPort]model.Destination, error) {
	out := make(map[netip.AddrPort]model.Destination)
	var k key
	var value uint32
	entries := m.Iterate()
	for entries.Next(&k, &value) {
		out[k.decode()] = model.Destination(value)
	}
	if err := entries.Err(); err != nil {
		return nil, fmt.Errorf("read the BPF map: %w", err)
	}
	return out, nil
}

// writeEntries adds before it deletes, so that a connection that is captured before and after the change is also
// captured during it. It continues after an error, so that deletions make room for the next attempt, and returns the
// first error.
func (t *Table) writeEntries(m *ebpf.Map, changes map[netip.AddrPort]model.Destination) error {
	var first error
	for at, d := range changes {
		if d != model.NotCaptured {
			first = cmp.Or(first, t.putEntry(m, at, d))
		}
	}
	var deleted []netip.AddrPort
	for at, d := range changes {
		if d == model.NotCaptured {
			first = cmp.Or(first, deleteEntry(m, at))
			deleted = append(deleted, at)
		}
	}
	t.DropObservations(deleted)
	return first
}

func (l layout) putEntry(m *ebpf.Map, at netip.AddrPort, d model.Destination) error {
	if !at.IsValid() {
		return fmt.Errorf("add port %d to the BPF map: the address is missing", at.Port())
	}
	err := m.Put(new(encodeKey(at)), new(uint32(d)))
	if errors.Is(err, unix.E2BIG) {
		return fmt.Errorf("add %s to the BPF map: it is full with %d %s", at, m.MaxEntries(), l.fullHint)
	}
	if err != nil {
		return fmt.Errorf("add %s to the BPF map: %w", at, err)
	}
	return nil
}

func deleteEntry(m *ebpf.Map, at netip.AddrPort) error {
	if err := m.Delete(new(encodeKey(at))); err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) {
		return fmt.Errorf("delete %s from the BPF map: %w", at, err)
	}
	return nil
}
