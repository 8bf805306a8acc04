package main

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/containernetworking/plugins/pkg/ns"
	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/scripts/cmd/soak/internal/model"
	"github.com/portolan-mesh/portolan/scripts/lab"
)

// The offsets of the fields of an IPv4 packet without options that carries TCP.
const (
	versionOffset, ttlOffset, protocolOffset = 0, 8, 9
	sourceOffset, destinationOffset          = 12, 16
	sourcePortOffset, portOffset             = 20, 22
	sequenceOffset, flagsOffset              = 24, 33
)

// opening identifies a connection's first SYN and its retransmissions.
type opening struct {
	from, to netip.AddrPort
	sequence uint32
}

// addressOwner is a pod of the test.
type addressOwner struct {
	model.Caller

	service, ip string
	created     time.Time
}

// wiretap sees each plaintext connection between two pods. A server cannot tell whether raw TCP, or a call to its IP, was encrypted.
type wiretap struct {
	sockets []int

	mu       sync.Mutex
	owners   map[types.UID]addressOwner // guarded by mu
	seen     map[opening]time.Time      // guarded by mu
	unjudged []opening                  // guarded by mu
	err      error                      // guarded by mu
}

// newWiretap opens a socket in each node, which stays open until the process exits.
func newWiretap(l lab.Lab) (*wiretap, error) {
	w := &wiretap{owners: map[types.UID]addressOwner{}, seen: map[opening]time.Time{}}
	for node := 1; node <= nodes; node++ {
		root, err := l.File(node, "")
		if err != nil {
			return nil, err
		}
		if err := ns.WithNetNSPath(filepath.Join(filepath.Dir(root), "ns/net"), w.openSocket); err != nil {
			return nil, fmt.Errorf("open a packet socket in node%d: %w", node, err)
		}
	}
	for _, socket := range w.sockets {
		go w.readOpenings(socket)
	}
	return w, nil
}

// openSocket opens a socket that receives the SYNs without the mesh's marker that the node passes on. These have their final address.
func (w *wiretap) openSocket(ns.NetNS) error {
	const synOrAck, syn, firstMarkedTTL, lastMarkedTTL = 0x12, 0x02, 161, 192
	require := func(load bpf.Instruction, test bpf.JumpTest, value uint32) []bpf.Instruction {
		return []bpf.Instruction{load, bpf.JumpIf{Cond: test, Val: value, SkipTrue: 1}, bpf.RetConstant{}}
	}
	loadByte := func(offset uint32) bpf.Instruction { return bpf.LoadAbsolute{Off: offset, Size: 1} }
	program, err := bpf.Assemble(slices.Concat(
		require(bpf.LoadExtension{Num: bpf.ExtType}, bpf.JumpEqual, unix.PACKET_OUTGOING),
		require(loadByte(versionOffset), bpf.JumpEqual, 0x45),
		require(loadByte(protocolOffset), bpf.JumpEqual, unix.IPPROTO_TCP),
		require(bpf.LoadAbsolute{Off: portOffset, Size: 2}, bpf.JumpNotEqual, port.MeshInbound),
		[]bpf.Instruction{loadByte(flagsOffset)},
		require(bpf.ALUOpConstant{Op: bpf.ALUOpAnd, Val: synOrAck}, bpf.JumpEqual, syn),
		[]bpf.Instruction{loadByte(ttlOffset)},
		require(bpf.ALUOpConstant{Op: bpf.ALUOpSub, Val: firstMarkedTTL}, bpf.JumpGreaterThan, lastMarkedTTL-firstMarkedTTL),
		[]bpf.Instruction{bpf.RetConstant{Val: flagsOffset}},
	))
	if err != nil {
		return err
	}
	var filter []unix.SockFilter
	for _, i := range program {
		filter = append(filter, unix.SockFilter{Code: i.Op, Jt: i.Jt, Jf: i.Jf, K: i.K})
	}
	socket, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	w.sockets = append(w.sockets, socket)
	// Only a socket for all protocols sees outgoing packets.
	all := binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, unix.ETH_P_ALL))
	return errors.Join(
		unix.SetsockoptSockFprog(socket, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}),
		unix.SetsockoptInt(socket, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, 16<<20),
		unix.Bind(socket, &unix.SockaddrLinklayer{Protocol: all}),
	)
}

func (w *wiretap) readOpenings(socket int) {
	var packet [flagsOffset]byte
	readAddress := func(ipAt, portAt int) netip.AddrPort {
		return netip.AddrPortFrom(netip.AddrFrom4([4]byte(packet[ipAt:])), binary.BigEndian.Uint16(packet[portAt:]))
	}
	for {
		_, err := unix.Read(socket, packet[:])
		if errors.Is(err, unix.EINTR) {
			continue
		}
		o := opening{readAddress(sourceOffset, sourcePortOffset), readAddress(destinationOffset, portOffset), binary.BigEndian.Uint32(packet[sequenceOffset:])}
		w.mu.Lock()
		if w.err = errors.Join(w.err, err); err == nil && w.seen[o].IsZero() {
			w.seen[o], w.unjudged = time.Now(), append(w.unjudged, o)
		}
		w.mu.Unlock()
		if err != nil {
			return
		}
	}
}

// recordOwner records a pod's address. A pod can open connections before its status has one.
func (w *wiretap) recordOwner(pod *corev1.Pod) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if pod.Status.PodIP != "" {
		w.owners[pod.UID] = addressOwner{describeCaller(pod), pod.Labels["app"], pod.Status.PodIP, pod.CreationTimestamp.Time}
	}
}

// findOwner returns the last pod that had got an address at a time. The caller holds mu.
func (w *wiretap) findOwner(ip netip.Addr, at time.Time) (owner addressOwner, ok bool) {
	text := ip.String()
	for _, o := range w.owners {
		if o.ip == text && o.created.Before(at) && o.created.After(owner.created) {
			owner, ok = o, true
		}
	}
	return owner, ok
}

// judgeOpenings judges the plaintext connections since its last call, and returns how many of them the model permits. Call it
// when all pods have addresses.
func (w *wiretap) judgeOpenings(history *model.History, r *report) (permitted int, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, o := range w.unjudged {
		at := w.seen[o]
		from, isFromPod := w.findOwner(o.from.Addr(), at)
		to, isToPod := w.findOwner(o.to.Addr(), at)
		switch {
		case !isFromPod || !isToPod: // a probe, or a pod of Kubernetes
		case history.PermitsPlaintext(from.Namespace, model.Target{Namespace: to.Namespace, Service: to.service, DialedPod: to.Pod}, at):
			permitted++
		default:
			r.failf("plaintext between labeled pods: %s %s/%s to %s/%s port %d", at.Format(model.TimeLayout), from.Namespace, from.Pod, to.Namespace, to.Pod, o.to.Port())
		}
	}
	w.unjudged = nil
	// Only retransmissions need the old entries.
	maps.DeleteFunc(w.seen, func(_ opening, at time.Time) bool { return time.Since(at) > waitTimeout })
	for _, socket := range w.sockets {
		if stats, err := unix.GetsockoptTpacketStats(socket, unix.SOL_PACKET, unix.PACKET_STATISTICS); err != nil || stats.Drops > 0 {
			return permitted, errors.Join(fmt.Errorf("the capture of plaintext is incomplete: %+v", stats), err)
		}
	}
	return permitted, w.err
}
