package connection

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/netns"
	"github.com/portolan-mesh/portolan/plugins/sockdiag"
)

// diag is a sock_diag socket in a network namespace. After an error other than the kernel's response, it must be closed.
type diag struct {
	path string
	fd   int
	// sockstats are the namespace's open files sockstat and sockstat6. It is empty if they cannot be opened.
	sockstats []int
}

// openDiag opens a diag; the caller closes it.
func openDiag(path string) (diag, error) {
	d, err := netns.Open(path, func() (diag, error) {
		// The kernel prepares each response during the preceding system call, so a read never has to wait.
		fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_INET_DIAG)
		if err != nil {
			return diag{}, err
		}
		return diag{path: path, fd: fd, sockstats: openSockstats()}, nil
	})
	if err != nil {
		return d, fmt.Errorf("open sock_diag in %s: %w", path, err)
	}
	return d, nil
}

func (d diag) close() {
	for _, fd := range append(d.sockstats, d.fd) {
		_ = unix.Close(fd)
	}
}

// openSockstats returns diag.sockstats for the network namespace of the calling thread.
func openSockstats() []int {
	const path, flags = "/proc/thread-self/net/sockstat", unix.O_RDONLY | unix.O_CLOEXEC
	four, err := unix.Open(path, flags, 0)
	if err != nil {
		return nil
	}
	switch six, err := unix.Open(path+"6", flags, 0); {
	case err == nil:
		return []int{four, six}
	case errors.Is(err, unix.ENOENT): // the kernel has no IPv6
		return []int{four}
	}
	_ = unix.Close(four)
	return nil
}

// countInUse returns the number of TCP sockets in the namespace, or -1 if it is unknown. It includes listeners, but neither
// incoming handshakes nor the connections with timerTimeWait.
func (d diag) countInUse() int {
	if len(d.sockstats) == 0 {
		return -1
	}
	all := 0
	for _, fd := range d.sockstats {
		n, ok := readCount(fd, "inuse")
		if !ok {
			return -1
		}
		all += n
	}
	return all
}

// countOnMachine returns the number of TCP sockets in all namespaces, or 0 if it is unknown.
func (d diag) countOnMachine() (n int) {
	if len(d.sockstats) > 0 {
		n, _ = readCount(d.sockstats[0], "alloc")
	}
	return n
}

func readCount(sockstat int, name string) (n int, ok bool) {
	var text [512]byte // the line about TCP is the first or second
	size, err := unix.Pread(sockstat, text[:], 0)
	if err != nil {
		return 0, false
	}
	return parseCount(string(text[:size]), name)
}

// parseCount returns a number from the line "TCP: inuse 27 orphan 0 ..." of sockstat, or from the TCP6 line of sockstat6.
func parseCount(sockstat, name string) (n int, ok bool) {
	for line := range strings.Lines(sockstat) {
		fields := strings.Fields(line)
		if i := slices.Index(fields, name); i > 0 && i+1 < len(fields) && (fields[0] == "TCP:" || fields[0] == "TCP6:") {
			n, err := strconv.Atoi(fields[i+1])
			return n, err == nil && n >= 0
		}
	}
	return 0, false
}

// socket is a TCP socket with the fields of its struct tcp_info that this package uses.
type socket struct {
	sockdiag.Socket
	// quiet is how many milliseconds ago the pod sent its response, with the resolution of a clock tick. It is 0
	// while the pod has not responded.
	quiet uint32
	// segmentsIn counts all received segments, including probes.
	segmentsIn uint32
	// sinceAck is the time since the last acknowledgment.
	sinceAck time.Duration
	// acknowledged counts the bytes that the peer has acknowledged.
	acknowledged uint64
	// backoff counts the consecutive timeouts.
	backoff uint8
}

// Sets of the kernel's socket states, as bits.
const (
	// connected is the states in which the peer still reads, whether it has closed its own
	// side or not (TCP_ESTABLISHED, TCP_CLOSE_WAIT).
	connected = 1<<1 | 1<<8
	// sending adds the states in which a closed side still has data or its FIN to deliver
	// (TCP_FIN_WAIT1, TCP_LAST_ACK, TCP_CLOSING).
	sending   = connected | 1<<4 | 1<<9 | 1<<11
	listening = 1 << 10
	// live adds the states in which the peer can still deliver data, now or after the handshake (TCP_SYN_RECV,
	// TCP_FIN_WAIT2).
	live        = sending | handshaking | 1<<5
	handshaking = 1 << 3
)

// findConnections returns the connections with one of these local ports, and with one of these local addresses if
// there are any.
func (d diag) findConnections(ports []uint16, to []netip.Addr) ([]socket, error) {
	if isIdle, err := d.hasOnlyListeners(); isIdle || err != nil {
		return nil, err
	}
	found, err := d.dumpSockets(oldRequest{states: connected})
	return slices.DeleteFunc(found, func(s socket) bool {
		return !slices.Contains(ports, s.Local.Port()) || len(to) > 0 && !slices.Contains(to, s.Local.Addr())
	}), err
}

// hasOnlyListeners reports whether a search for connections can be skipped. The kernel keeps the connections of all
// namespaces in one table, whose size depends on the machine's memory, so a search takes milliseconds. Listeners are
// in a separate table.
func (d diag) hasOnlyListeners() (bool, error) {
	inUse := d.countInUse()
	if inUse < 0 {
		return false, nil
	}
	listeners, err := d.dumpSockets(oldRequest{states: listening})
	return err == nil && len(slices.DeleteFunc(listeners, socket.mayBeUncounted)) >= inUse, err
}

// upperLayerAttribute is INET_DIAG_ULP_INFO, which the kernel sends only with infoAttribute, and with CAP_NET_ADMIN.
const upperLayerAttribute = 19

// mayBeUncounted reports whether a listener is an IPv6 socket of Multipath TCP, as Go's listeners are by default. Many
// kernels since 5.12 omit such sockets from countInUse, because they copy TCP's operations for them before these have a counter.
func (s socket) mayBeUncounted() bool {
	upperLayer, _ := s.Attribute(upperLayerAttribute)
	return s.Family == unix.AF_INET6 && upperLayer != nil
}

// dumpSockets returns the matching sockets of both families. Port 0 matches all ports.
func (d diag) dumpSockets(wanted oldRequest) ([]socket, error) {
	responses, err := d.sendRequest(oldGetSock, unix.NLM_F_DUMP, wanted.encode())
	if err != nil {
		return nil, fmt.Errorf("list connections in %s: %w", d.path, err)
	}
	out := make([]socket, 0, len(responses))
	for _, response := range responses {
		if s, ok := parseSocket(response); ok {
			out = append(out, s)
		}
	}
	return out, nil
}

// refreshSockets returns the current state of the known connections that are still open.
func (d diag) refreshSockets(known []socket) ([]socket, error) {
	var out []socket
	for _, s := range known {
		now, isOpen, err := d.lookupSocket(s, connected)
		if err != nil {
			return nil, err
		}
		if isOpen {
			out = append(out, now)
		}
	}
	return out, nil
}

// lookupSocket returns the current state of a known connection, and whether it is in one of the states.
func (d diag) lookupSocket(known socket, states uint32) (now socket, isOpen bool, err error) {
	return d.requestSocket(sockdiag.Request{Family: known.Family, Extensions: infoExtension, States: states, ID: known.ID})
}

// requestSocket is like lookupSocket. The kernel ignores the states of such a request, so they are checked here.
func (d diag) requestSocket(wanted sockdiag.Request) (now socket, isOpen bool, err error) {
	responses, err := d.sendRequest(unix.SOCK_DIAG_BY_FAMILY, 0, wanted.Append(nil))
	if errors.Is(err, unix.ENOENT) {
		return socket{}, false, nil
	}
	if err != nil {
		return socket{}, false, fmt.Errorf("look up a connection in %s: %w", d.path, err)
	}
	for _, response := range responses {
		if s, ok := parseSocket(response); ok && s.hasState(wanted.States) {
			return s, true, nil
		}
	}
	return socket{}, false, nil
}

func (d diag) destroySocket(s socket) error {
	_, err := d.sendRequest(unix.SOCK_DESTROY, unix.NLM_F_ACK, sockdiag.Request{Family: s.Family, States: math.MaxUint32, ID: s.ID}.Append(nil))
	if errors.Is(err, unix.EOPNOTSUPP) {
		return ErrResetUnsupported
	}
	return err
}

// inspectConnections calls inspect, unless the network namespace no longer exists or has only listeners.
func inspectConnections(path string, inspect func(diag) error) error {
	d, err := openDiag(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer d.close()
	if isIdle, err := d.hasOnlyListeners(); isIdle || err != nil {
		return err
	}
	return inspect(d)
}

// resetConnections resets the connections that find returns, even with an error, and returns their peers. It calls find as
// inspectConnections does.
func resetConnections(path string, find func(diag) ([]socket, error)) (peers []netip.AddrPort, err error) {
	err = inspectConnections(path, func(d diag) error {
		found, err := find(d)
		for _, s := range found {
			switch err := d.destroySocket(s); {
			case err == nil:
				peers = append(peers, s.Remote)
			case !errors.Is(err, unix.ENOENT): // it may have closed meanwhile
				return fmt.Errorf("reset the connection to %s in %s: %w", s.Remote, path, err)
			}
		}
		return err
	})
	return peers, err
}

// maxDatagram is the size of the kernel's largest datagram in a dump.
const maxDatagram = 32 << 10

// sendRequest returns the bodies of the responses. Rejected: vishvananda/netlink, which allocates 64 KiB for each response.
func (d diag) sendRequest(kind, flags uint16, body []byte) (responses [][]byte, err error) {
	request := make([]byte, unix.SizeofNlMsghdr, unix.SizeofNlMsghdr+len(body))
	binary.NativeEndian.PutUint32(request, uint32(cap(request)))
	binary.NativeEndian.PutUint16(request[4:], kind)
	binary.NativeEndian.PutUint16(request[6:], unix.NLM_F_REQUEST|flags)
	if err := unix.Sendto(d.fd, append(request, body...), 0, nil); err != nil {
		return nil, err
	}
	var datagram [maxDatagram]byte
	for {
		size, err := unix.Read(d.fd, datagram[:])
		if err != nil {
			return nil, err
		}
		messages, err := syscall.ParseNetlinkMessage(bytes.Clone(datagram[:size]))
		if err != nil {
			return nil, err
		}
		for _, m := range messages {
			if m.Header.Type == unix.NLMSG_DONE || m.Header.Type == unix.NLMSG_ERROR {
				return responses, parseStatus(m.Data)
			}
			responses = append(responses, m.Data)
			if m.Header.Flags&unix.NLM_F_MULTI == 0 {
				return responses, nil
			}
		}
	}
}

// parseStatus returns the error in the message that ends a response, or nil.
func parseStatus(body []byte) error {
	if len(body) < 4 || binary.NativeEndian.Uint32(body) == 0 {
		return nil
	}
	return unix.Errno(-binary.NativeEndian.Uint32(body))
}

// Offsets in struct tcp_info.
const (
	infoState              = 0
	infoBackoff            = 4
	infoUnacknowledged     = 24
	infoLastSent           = 44
	infoLastReceive        = 52
	infoLastAck            = 56
	infoBytesAcknowledged  = 120
	infoSegmentsIn         = 140
	infoBytesNotSent       = 144
	infoBytesSent          = 200
	infoBytesRetransmitted = 208
)

// unknownQuiet is the value of quiet if the kernel reports no tcp_info.
const unknownQuiet = math.MaxUint32

// readTickMillis returns the time between two clock ticks, in milliseconds: 1 to 10.
func readTickMillis() uint32 {
	var resolution unix.Timespec
	if err := unix.ClockGetres(unix.CLOCK_MONOTONIC_COARSE, &resolution); err != nil {
		return maxTickMillis
	}
	return uint32(min(maxTickMillis, (resolution.Nano()+999_999)/1_000_000))
}

// maxTickMillis is the time between two clock ticks of the slowest kernels, in milliseconds.
const maxTickMillis = 10

// parseSocket parses one response from the kernel.
func parseSocket(response []byte) (s socket, ok bool) {
	parsed, err := sockdiag.ParseSocket(response)
	if err != nil {
		return socket{}, false
	}
	s = socket{Socket: parsed, quiet: unknownQuiet}
	info, err := parsed.Attribute(infoAttribute)
	if err != nil || len(info) < infoSegmentsIn+4 {
		return s, true
	}
	sent := binary.NativeEndian.Uint32(info[infoLastSent:])
	received := binary.NativeEndian.Uint32(info[infoLastReceive:])
	s.segmentsIn = binary.NativeEndian.Uint32(info[infoSegmentsIn:])
	s.sinceAck = time.Duration(binary.NativeEndian.Uint32(info[infoLastAck:])) * time.Millisecond
	s.acknowledged = binary.NativeEndian.Uint64(info[infoBytesAcknowledged:])
	s.backoff = info[infoBackoff]
	s.quiet = sent
	if s.Unread > 0 || sent > received {
		s.quiet = 0
	}
	return s, true
}

const (
	// infoAttribute is INET_DIAG_INFO, the attribute with struct tcp_info.
	infoAttribute = 2
	// infoExtension is the request extension that selects infoAttribute.
	infoExtension = 1 << (infoAttribute - 1)
)

// oldGetSock is TCPDIAG_GETSOCK, the kind of message that oldRequest belongs to.
const oldGetSock = 18

// oldRequest is struct inet_diag_req of the kernel, which finds both families in one
// request.
type oldRequest struct {
	id     sockdiag.ID
	states uint32
	// brief omits infoAttribute, which is most of a response.
	brief bool
}

func (r oldRequest) encode() []byte {
	extensions := byte(infoExtension)
	if r.brief {
		extensions = 0
	}
	b := append([]byte{unix.AF_INET, 0, 0, extensions}, r.id[:]...)
	b = binary.NativeEndian.AppendUint32(b, r.states)
	return binary.NativeEndian.AppendUint32(b, 0)
}
