package destinations

import (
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
	// countsPin is the pin of observer.counts, after the programs' path prefix.
	countsPin = "observations"
	// maxObserved limits the ClusterIPs and ports with counts. Further ports are not observed.
	maxObserved = 1 << 14
	// maxPending limits the connections that wait for their first bytes. Beyond it, the oldest are not counted.
	maxPending = 1 << 13
)

// observer provides capture.ProgramObserve, and reads its counts. It is safe for concurrent use.
type observer struct {
	mu sync.Mutex
	// counts holds a model.Observation for each key. It is nil until the map is opened.
	counts *ebpf.Map
	// failure is why the program is missing. Calls do not need it, so only ReadObservations reports this.
	failure error
}

// open creates the missing pins.
func (o *observer) open(programs string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.failure = o.pinCounts(programs)
	if path := programs + capture.ProgramObserve; o.failure == nil && !exists(path) {
		o.failure = pinObserver(path, o.counts)
	}
}

func (o *observer) pinCounts(programs string) (err error) {
	path := programs + countsPin
	switch {
	case o.counts != nil:
	case exists(path):
		o.counts, err = ebpf.LoadPinnedMap(path, nil)
	default:
		_ = os.Remove(programs + capture.ProgramObserve) // if it exists, it writes to a lost map
		o.counts, err = ebpf.NewMap(&ebpf.MapSpec{
			Name: "portolan_counts", Type: ebpf.Hash, KeySize: keySize, ValueSize: uint32(binary.Size(model.Observation{})),
			MaxEntries: maxObserved, Flags: unix.BPF_F_NO_PREALLOC,
		})
	}
	if err != nil || exists(path) {
		return err
	}
	return errors.Join(o.counts.Unpin(), o.counts.Pin(path))
}

func pinObserver(path string, counts *ebpf.Map) error {
	pending, err := ebpf.NewMap(&ebpf.MapSpec{Name: "portolan_flows", Type: ebpf.LRUHash, KeySize: keySize, ValueSize: flowSize, MaxEntries: maxPending})
	if err != nil {
		return err
	}
	defer func() { _ = pending.Close() }() // the program keeps the map
	program, err := ebpf.NewProgram(&ebpf.ProgramSpec{Name: "portolan_watch", Type: ebpf.SocketFilter, Instructions: buildObserver(pending, counts)})
	if err != nil {
		return err
	}
	return errors.Join(program.Pin(path), program.Close())
}

// dropDeleted deletes the counts of deleted ports, because another Service can get the ClusterIP.
func (o *observer) dropDeleted(changes map[netip.AddrPort]model.Destination) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for at, d := range changes {
		if d == model.NotCaptured && o.counts != nil {
			_ = o.counts.Delete(new(encodeKey(at))) // most ports have no counts
		}
	}
}

func (o *observer) close() {
	o.mu.Lock()
	defer o.mu.Unlock()
	_ = o.counts.Close() // accepts nil
	o.counts = nil
}

// ReadObservations returns how the raw TCP connections of this node's pods to Services began, by ClusterIP and port.
// It does not open the table.
func (t *Table) ReadObservations() (map[netip.AddrPort]model.Observation, error) {
	o := &t.observer
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.failure != nil {
		return nil, explainError("load the BPF program that recognizes HTTP", o.failure)
	}
	out := map[netip.AddrPort]model.Observation{}
	if o.counts == nil {
		return out, nil
	}
	var k key
	var value model.Observation
	entries := o.counts.Iterate()
	for entries.Next(&k, &value) {
		out[k.decode()] = value
	}
	if err := entries.Err(); err != nil {
		return nil, fmt.Errorf("read the observed protocols: %w", err)
	}
	return out, nil
}
