package pods

import (
	"errors"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/registrar/internal/host/conntrack"
)

const (
	portDNS = 53
	// originRetryDelay follows a failure. A kernel without the feature would try to load a module for each query.
	originRetryDelay = 2 * time.Second
	// originCloseDelay is as in nft.CloseLate.
	originCloseDelay = time.Second
)

// originFinder finds the addresses that a pod's queries had before they were redirected. Only conntrack has them for UDP.
// Safe for concurrent use.
type originFinder struct {
	dialer *dialer
	log    *slog.Logger

	mu sync.Mutex
	// socket is nil before the first lookup, and after a failure.
	socket *netlink.Conn
	// retryAt is zero unless the last lookup has failed.
	retryAt time.Time
}

// find returns the client and the server that it has asked. received has the addresses as mesh DNS sees them. ok is false if
// the server is unknown, or if the query was sent to the port of mesh DNS itself.
func (f *originFinder) find(protocol uint8, received conntrack.Tuple) (origin conntrack.Tuple, ok bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if time.Now().Before(f.retryAt) {
		return origin, false
	}
	flow, err := f.findFlowLocked(protocol, conntrack.Tuple{From: received.To, To: received.From})
	if err == nil || errors.Is(err, unix.ENOENT) || errors.Is(err, net.ErrClosed) {
		f.retryAt = time.Time{}
		return flow.Original, flow.Original.To.Port() == portDNS
	}
	if f.retryAt.IsZero() {
		f.log.Warn("cannot find the nameserver that a pod has asked", "error", err,
			"hint", "the pod's own nameservers answer instead: use a kernel with CONFIG_NF_CT_NETLINK")
	}
	f.retryAt = time.Now().Add(originRetryDelay)
	f.closeLocked()
	return origin, false
}

func (f *originFinder) findFlowLocked(protocol uint8, reply conntrack.Tuple) (conntrack.Flow, error) {
	if f.socket == nil {
		err := f.dialer.enter(func() (err error) {
			f.socket, err = netlink.Dial(unix.NETLINK_NETFILTER, nil)
			return err
		})
		if err != nil {
			return conntrack.Flow{}, err
		}
	}
	return conntrack.FindFlow(f.socket, protocol, reply)
}

// close releases the socket, which keeps the namespace alive. The dialer must be closed first.
func (f *originFinder) close() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.closeLocked()
}

func (f *originFinder) closeLocked() {
	if socket := f.socket; socket != nil {
		time.AfterFunc(originCloseDelay, func() { _ = socket.Close() })
	}
	f.socket = nil
}
