package rulecache

import (
	"errors"

	"golang.org/x/sys/unix"
)

// routeSocket receives the notifications about a network namespace's routing, which has no generation.
type routeSocket int

// openRouteSocket subscribes in the calling thread's namespace. Close the result even after an error.
func openRouteSocket() (routeSocket, error) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_ROUTE)
	if err != nil {
		return -1, err
	}
	address := &unix.SockaddrNetlink{}
	for _, group := range []int{
		unix.RTNLGRP_IPV4_ROUTE, unix.RTNLGRP_IPV6_ROUTE, unix.RTNLGRP_IPV4_RULE, unix.RTNLGRP_IPV6_RULE,
		// These changes delete or disable routes without a notification about the routes.
		unix.RTNLGRP_LINK, unix.RTNLGRP_IPV4_IFADDR, unix.RTNLGRP_IPV6_IFADDR, unix.RTNLGRP_NEXTHOP,
		unix.RTNLGRP_IPV4_NETCONF, unix.RTNLGRP_IPV6_NETCONF,
	} {
		address.Groups |= 1 << (group - 1)
	}
	// The smallest buffer is enough, because an overflow says as much as the notifications.
	return routeSocket(fd), errors.Join(unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, 0), unix.Bind(fd, address))
}

// drain discards the notifications, and reports whether there were any.
func (s routeSocket) drain() (found bool, err error) {
	var start [1]byte
	for {
		_, err := unix.Read(int(s), start[:])
		if errors.Is(err, unix.EAGAIN) {
			return found, nil
		}
		if err != nil && !errors.Is(err, unix.ENOBUFS) {
			return true, err
		}
		found = true
	}
}
