package destinations

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"sync"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	// servicesPin and podsPin are the pins of the observer's maps, after the programs' path prefix.
	servicesPin, podsPin = "observations", "pod-observations"
	// maxObserved limits the addresses and ports in each map. Further ports are not observed.
	maxObserved = 1 << 14
	// maxPending limits the connections that wait for their first bytes. Beyond it, the oldest are not counted.
	maxPending = 1 << 13
)

// observer provides capture.ProgramObserve, and reads its counts. It is safe for concurrent use.
type observer struct {
	mu sync.Mutex
	// services and pods hold a model.Observation for each key. They are nil until they are opened. Pod IPs have their own map, so
	// that a client that calls every pod leaves room for the ClusterIPs.
	services, pods *ebpf.Map
	// failure is why the program is missing. Calls do not need it, so only ReadObservations reports this.
	failure error
}

// open creates the missing pins.
func (o *observer) open(programs string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	program := programs + capture.ProgramObserve
	var servicesErr, podsErr error
	o.services, servicesErr = pinCounts(o.services, programs+servicesPin, program)
	o.pods, podsErr = pinCounts(o.pods, programs+podsPin, program)
	if o.failure = cmp.Or(servicesErr, podsErr); o.failure == nil && !exists(program) {
		o.failure = pinObserver(program, o.services, o.pods)
	}
}

// pinCounts returns the map that is pinned at path. counts is its last result.
func pinCounts(counts *ebpf.Map, path, program string) (_ *ebpf.Map, err error) {
	switch {
	case counts != nil:
	case exists(path):
		counts, err = ebpf.LoadPinnedMap(path, nil)
	default:
		_ = os.Remove(program) // if it exists, it writes to a lost map
		counts, err = ebpf.NewMap(&ebpf.MapSpec{
			Name: "portolan_counts", Type: ebpf.Hash, KeySize: keySize, ValueSize: uint32(binary.Size(model.Observation{})),
			MaxEntries: maxObserved, Flags: unix.BPF_F_NO_PREALLOC,
		})
	}
	if err != nil || exists(path) {
		return counts, err
	}
	return counts, errors.Join(counts.Unpin(), counts.Pin(path))
}

func pinObserver(path string, services, pods *ebpf.Map) error {
	pending, err := ebpf.NewMap(&ebpf.MapSpec{Name: "portolan_flows", Type: ebpf.LRUHash, KeySize: keySize, ValueSize: flowSize, MaxEntries: maxPending})
	if err != nil {
		return err
	}
	defer func() { _ = pending.Close() }() // the program keeps the map
	program, err := ebpf.NewProgram(&ebpf.ProgramSpec{Name: "portolan_watch", Type: ebpf.SocketFilter, Instructions: buildObserver(pending, services, pods)})
	if err != nil {
		return err
	}
	return errors.Join(program.Pin(path), program.Close())
}

// DropObservations deletes the counts of entries, because another Service or pod can get their address. A pod's entry for port 0
// stands for all of its ports.
func (t *Table) DropObservations(vacated []netip.AddrPort) {
	o := &t.observer
	o.mu.Lock()
	defer o.mu.Unlock()
	deletedPods := map[netip.Addr]bool{}
	for _, at := range vacated {
		switch {
		case at.Port() == 0:
			deletedPods[at.Addr().Unmap()] = true
		case o.services != nil:
			_ = o.services.Delete(new(encodeKey(at))) // most ports have no counts
		}
	}
	if len(deletedPods) == 0 {
		return
	}
	observed := map[netip.AddrPort]model.Observation{}
	_ = readCounts(o.pods, observed) // ReadObservations reports the error
	for at := range observed {
		if deletedPods[at.Addr()] {
			_ = o.pods.Delete(new(encodeKey(at))) // only a missing key fails
		}
	}
}

func (o *observer) close() {
	o.mu.Lock()
	defer o.mu.Unlock()
	_, _ = o.services.Close(), o.pods.Close() // Close accepts nil
	o.services, o.pods = nil, nil
}

// ReadObservations returns how the raw TCP connections of this node's pods began, by ClusterIP or pod IP and port. It includes
// those that are still open. It does not open the table.
func (t *Table) ReadObservations() (map[netip.AddrPort]model.Observation, error) {
	o := &t.observer
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.failure != nil {
		return nil, explainError("load the BPF program that recognizes HTTP", o.failure)
	}
	out := map[netip.AddrPort]model.Observation{}
	if err := errors.Join(readCounts(o.pods, out), readCounts(o.services, out)); err != nil {
		return nil, fmt.Errorf("read the observed protocols: %w", err)
	}
	return out, nil
}

// readCounts adds the entries of a map, which may be nil, to out.
func readCounts(counts *ebpf.Map, out map[netip.AddrPort]model.Observation) error {
	if counts == nil {
		return nil
	}
	var k key
	var value model.Observation
	entries := counts.Iterate()
	for entries.Next(&k, &value) {
		out[k.decode()] = value
	}
	return entries.Err()
}
