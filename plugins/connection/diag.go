package connection

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/internal/netns"
	"github.com/portolan-mesh/portolan/plugins/sockdiag"
)

// diag is a sock_diag socket in a network namespace.
type diag struct {
	path   string
	socket *nl.NetlinkSocket
	// inUse is the number of TCP sockets in the namespace, including listeners, when the diag was opened; -1 if it
	// is unknown.
	inUse int
}

// openDiag opens a diag; the caller closes it.
func openDiag(path string) (diag, error) {
	d := diag{path: path}
	var err error
	d.socket, err = netns.Open(path, func() (*nl.NetlinkSocket, error) {
		d.inUse = socketsInUse()
		return nl.Subscribe(unix.NETLINK_INET_DIAG)
	})
	if err != nil {
		return d, fmt.Errorf("open sock_diag in %s: %w", path, err)
	}
	return d, nil
}

func (d diag) close() { d.socket.Close() }

// socketsInUse returns the kernel's count for the network namespace of the calling thread.
func socketsInUse() int {
	all := 0
	for _, name := range []string{"sockstat", "sockstat6"} {
		text, err := os.ReadFile("/proc/thread-self/net/" + name)
		if errors.Is(err, fs.ErrNotExist) && name == "sockstat6" {
			continue // the kernel has no IPv6
		}
		n, ok := parseInUse(string(text))
		if err != nil || !ok {
			return -1
		}
		all += n
	}
	return all
}

// parseInUse parses the line "TCP: inuse 27 orphan 0 ..." of sockstat, or the TCP6 line of sockstat6.
func parseInUse(sockstat string) (n int, ok bool) {
	for line := range strings.Lines(sockstat) {
		fields := strings.Fields(line)
		if len(fields) >= 3 && (fields[0] == "TCP:" || fields[0] == "TCP6:") && fields[1] == "inuse" {
			n, err := strconv.Atoi(fields[2])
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
	if d.hasOnlyListeners() {
		return nil, nil
	}
	var out []socket
	for _, port := range ports {
		found, err := d.dumpSockets(oldRequest{states: connected, id: sockdiag.NewID(netip.AddrPortFrom(netip.Addr{}, port), 0)})
		if err != nil {
			return nil, err
		}
		out = append(out, found...)
	}
	return slices.DeleteFunc(out, func(s socket) bool { return len(to) > 0 && !slices.Contains(to, s.Local.Addr()) }), nil
}

// hasOnlyListeners reports whether a search for connections can be skipped. The kernel keeps the connections of all
// namespaces in one table, whose size depends on the machine's memory, so a search takes milliseconds. Listeners are
// in a separate table.
func (d diag) hasOnlyListeners() bool {
	if d.inUse < 0 {
		return false
	}
	listeners, err := d.dumpSockets(oldRequest{states: listening})
	return err == nil && len(listeners) >= d.inUse
}

// dumpSockets returns the matching sockets of both families. Port 0 matches all ports.
func (d diag) dumpSockets(wanted oldRequest) ([]socket, error) {
	responses, err := d.sendRequest(oldGetSock, unix.NLM_F_DUMP, wanted.encode())
	if err != nil && !errors.Is(err, nl.ErrDumpInterrupted) {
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
	responses, err := d.sendRequest(nl.SOCK_DIAG_BY_FAMILY, 0, encodeRequest(known))
	if errors.Is(err, unix.ENOENT) {
		return socket{}, false, nil
	}
	if err != nil {
		return socket{}, false, fmt.Errorf("look up a connection in %s: %w", d.path, err)
	}
	for _, response := range responses {
		if s, ok := parseSocket(response); ok && s.hasState(states) {
			return s, true, nil
		}
	}
	return socket{}, false, nil
}

func (d diag) destroySocket(s socket) error {
	_, err := d.sendRequest(nl.SOCK_DESTROY, unix.NLM_F_ACK, encodeRequest(s))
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
	if d.hasOnlyListeners() {
		return nil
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

func (d diag) sendRequest(kind, flags int, body []byte) ([][]byte, error) {
	message := nl.NewNetlinkRequest(kind, flags)
	message.Sockets = map[int]*nl.SocketHandle{unix.NETLINK_INET_DIAG: {Socket: d.socket}}
	message.AddRawData(body)
	return message.Execute(unix.NETLINK_INET_DIAG, 0)
}

// Offsets in struct tcp_info.
const (
	infoState              = 0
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

// encodeRequest returns a request for one socket in any state.
func encodeRequest(s socket) []byte {
	return sockdiag.Request{Family: s.Family, Extensions: infoExtension, States: math.MaxUint32, ID: s.ID}.Append(nil)
}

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
