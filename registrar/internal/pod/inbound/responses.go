package inbound

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"os"
	"syscall"
	"unsafe"

	"github.com/google/nftables/expr"
	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/netns"
	"github.com/portolan-mesh/portolan/plugins/nft"
)

const (
	// unsolicitedMark is the mark of datagrams from port 53 that answer no query.
	unsolicitedMark = 0x706f727c
	// responseBuffer limits the unread copies of one socket. The kernel doubles it, and charges about 1 KiB for a response.
	responseBuffer = 128 << 10
	udpHeaderSize  = 8
)

// buildUnsolicitedRule returns a rule that hides forged responses from a ResponseSocket. Otherwise any host that reaches the
// pod could rename its calls. A socket filter cannot read conntrack, but it can read the mark. The packet is routed already,
// and is delivered as before.
func buildUnsolicitedRule(isForged []expr.Any) rule {
	return newRule("datagrams from port 53 that answer no query", nft.MatchL4Proto(unix.IPPROTO_UDP), nft.MatchPort(nft.OffsetSourcePort, portDNS),
		isForged, nft.MatchMark(0), nft.SetMark(unsolicitedMark))
}

// ResponseSocket gets a copy of each successful DNS response that a pod receives over UDP in one IP family. If it is not read,
// the kernel drops only the copies. It keeps the network namespace alive until Close.
type ResponseSocket struct {
	file *os.File
	raw  syscall.RawConn
	v4   bool
}

// OpenResponseSockets opens a socket for each IP family of the kernel in the namespace at path. If the namespace no longer
// exists, the error wraps fs.ErrNotExist.
func OpenResponseSockets(path string) (sockets []*ResponseSocket, err error) {
	err = netns.Do(path, func() error {
		for _, v4 := range []bool{true, false} {
			switch s, err := openResponseSocket(v4); {
			case err == nil:
				sockets = append(sockets, s)
			case v4 || !errors.Is(err, unix.EAFNOSUPPORT):
				return err
			}
		}
		return nil
	})
	if err != nil {
		for _, s := range sockets {
			s.Close()
		}
		return nil, fmt.Errorf("copy the DNS responses in %s: %w", path, err)
	}
	return sockets, nil
}

func openResponseSocket(v4 bool) (*ResponseSocket, error) {
	family := unix.AF_INET6
	if v4 {
		family = unix.AF_INET
	}
	filter, err := buildResponseFilter(v4)
	if err != nil {
		return nil, err
	}
	fd, err := unix.Socket(family, unix.SOCK_RAW|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, unix.IPPROTO_UDP)
	if err != nil {
		return nil, os.NewSyscallError("socket", err)
	}
	s := &ResponseSocket{file: os.NewFile(uintptr(fd), "DNS responses"), v4: v4}
	s.raw, err = s.file.SyscallConn()
	err = errors.Join(err, os.NewSyscallError("setsockopt", errors.Join(
		unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}),
		unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, responseBuffer))))
	if err != nil {
		s.Close()
		return nil, err
	}
	for isQueued := true; isQueued; { // discard what arrived before the filter
		_, isQueued = s.Receive(make([]byte, 1))
	}
	return s, nil
}

// buildResponseFilter returns a classic BPF program that accepts responses from port 53 with an answer. Most responses in a pod
// are failures for its search domains, and do not wake the reader.
func buildResponseFilter(v4 bool) ([]unix.SockFilter, error) {
	const flags, answers, response, rcode = udpHeaderSize + 2, udpHeaderSize + 6, 0x8000, 0x000f
	// Only an IPv4 packet starts with its IP header.
	findUDP := bpf.Instruction(bpf.LoadConstant{Dst: bpf.RegX})
	if v4 {
		findUDP = bpf.LoadMemShift{}
	}
	program := []bpf.Instruction{findUDP}
	require := func(load bpf.Instruction, test bpf.JumpTest, value uint32) {
		program = append(program, load, bpf.JumpIf{Cond: test, Val: value, SkipTrue: 1}, bpf.RetConstant{})
	}
	require(bpf.LoadIndirect{Off: nft.OffsetSourcePort, Size: 2}, bpf.JumpEqual, portDNS)
	require(bpf.LoadIndirect{Off: flags, Size: 2}, bpf.JumpBitsSet, response)
	require(bpf.LoadIndirect{Off: flags, Size: 2}, bpf.JumpBitsNotSet, rcode)
	require(bpf.LoadIndirect{Off: answers, Size: 2}, bpf.JumpNotEqual, 0)
	require(bpf.LoadExtension{Num: bpf.ExtMark}, bpf.JumpNotEqual, unsolicitedMark)
	assembled, err := bpf.Assemble(append(program, bpf.RetConstant{Val: math.MaxUint32}))
	filter := make([]unix.SockFilter, len(assembled))
	for i, in := range assembled {
		filter[i] = unix.SockFilter{Code: in.Op, Jt: in.Jt, Jf: in.Jf, K: in.K}
	}
	return filter, err
}

// Await waits until a response is queued. It returns false after Close.
func (s *ResponseSocket) Await() bool {
	return s.raw.Read(func(fd uintptr) bool {
		_, _, err := unix.Recvfrom(int(fd), nil, unix.MSG_PEEK)
		return !errors.Is(err, unix.EAGAIN)
	}) == nil
}

// Receive returns the next DNS message, which is a part of buffer and is cut to fit. It returns false instead of waiting. It may
// be called during Await.
func (s *ResponseSocket) Receive(buffer []byte) (message []byte, ok bool) {
	_ = s.raw.Control(func(fd uintptr) { // fails only after Close
		if n, err := unix.Read(int(fd), buffer); err == nil {
			message, ok = stripHeaders(buffer[:n], s.v4), true
		}
	})
	return message, ok
}

// stripHeaders returns a packet's UDP payload, or nil if the packet is malformed.
func stripHeaders(packet []byte, v4 bool) []byte {
	if v4 && len(packet) > 0 {
		packet = packet[min(len(packet), int(packet[0]&0x0f)*4):]
	}
	if len(packet) < udpHeaderSize {
		return nil
	}
	return packet[udpHeaderSize:max(udpHeaderSize, min(len(packet), int(binary.BigEndian.Uint16(packet[4:]))))]
}

// CountDropped returns how many copies did not fit into the socket's buffer. It wraps around. While the buffer is full, newer
// kernels also count the pod's other UDP packets.
func (s *ResponseSocket) CountDropped() uint32 {
	var info [unix.SK_MEMINFO_VARS]uint32
	size := uint32(unsafe.Sizeof(info))
	_ = s.raw.Control(func(fd uintptr) { // fails only after Close
		// x/sys/unix has no function for SO_MEMINFO.
		_, _, _ = unix.Syscall6(unix.SYS_GETSOCKOPT, fd, unix.SOL_SOCKET, unix.SO_MEMINFO, uintptr(unsafe.Pointer(&info)), uintptr(unsafe.Pointer(&size)), 0)
	})
	return info[unix.SK_MEMINFO_DROPS]
}

// Close closes the socket.
func (s *ResponseSocket) Close() { _ = s.file.Close() }
