// Package sendbuffer finds out how a TCP socket on this node can get a send buffer of a fixed size.
package sendbuffer

import "golang.org/x/sys/unix"

// Method is a way to set the size.
type Method int

// The results of Probe.
const (
	// Capped means that net.core.wmem_max is too low, and that this process may not exceed it, as in a user namespace.
	Capped Method = iota
	// Plain means that SO_SNDBUF is enough.
	Plain
	// Forced means that SO_SNDBUFFORCE is needed, and that the kernel allows it.
	Forced
)

// Probe tries both options on a new socket.
func Probe(size int) Method {
	switch {
	case trySize(unix.SO_SNDBUF, size):
		return Plain
	case trySize(unix.SO_SNDBUFFORCE, size):
		return Forced
	}
	return Capped
}

func trySize(option, size int) bool {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer func() { _ = unix.Close(fd) }()
	if unix.SetsockoptInt(fd, unix.SOL_SOCKET, option, size/2) != nil { // the kernel doubles the value
		return false
	}
	got, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_SNDBUF)
	return err == nil && got >= size
}
