package capture

import (
	"errors"
	"fmt"
	"time"

	"github.com/google/nftables"
	"github.com/mdlayher/netlink"
	route "github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/nft"
)

// ioTimeout limits one short exchange with the kernel, which normally responds in milliseconds. It keeps a lost
// response from blocking the caller forever.
const ioTimeout = 10 * time.Second

// sockets are the connections to a pod's namespace.
type sockets struct {
	nft *nftables.Conn
	// netfilter is nft's socket, for the messages that the library cannot encode.
	netfilter *netlink.Conn
	routes    *route.Handle
}

// openSockets opens the connections to the calling thread's namespace.
func openSockets() (sockets, error) {
	conn, netfilter, err := nft.Dial()
	if err != nil {
		return sockets{}, err
	}
	routes, err := openRoutes()
	if err != nil {
		return sockets{}, errors.Join(err, conn.CloseLasting())
	}
	return sockets{nft: conn, netfilter: netfilter, routes: routes}, nil
}

func (s sockets) close() error {
	s.routes.Close()
	return s.nft.CloseLasting()
}

// closeLate replaces close after a deletion. See nft.CloseLate.
func (s sockets) closeLate() {
	s.routes.Close()
	nft.CloseLate(s.nft)
}

// openRoutes opens a route connection to the calling thread's namespace.
func openRoutes() (*route.Handle, error) {
	h, err := route.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return nil, fmt.Errorf("open routes: %w", err)
	}
	if err := h.SetSocketTimeout(ioTimeout); err != nil {
		h.Close()
		return nil, fmt.Errorf("open routes: %w", err)
	}
	return h, nil
}

// dialNftables opens a connection to the nftables of the calling thread's namespace. It
// holds one socket, for several exchanges, until CloseLasting.
func dialNftables() (*nftables.Conn, error) {
	conn, _, err := nft.Dial()
	return conn, err
}
