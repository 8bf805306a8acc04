// Package client makes calls from a pod's network namespace, and classifies their results for package model. The sockets
// belong to the soak test's process, so the calls continue while the API server is down.
package client

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"strconv"
	"syscall"
	"time"

	"github.com/portolan-mesh/portolan/scripts/cmd/soak/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
)

const (
	// callTimeout limits the wait for each response. It exceeds the 30 seconds for which the mesh may try to connect.
	callTimeout = 35 * time.Second
	// reasonHeader has the reason of a response from the mesh.
	reasonHeader = "x-portolan-reason"
)

// Client makes the calls of one pod.
type Client struct {
	Caller model.Caller
	// Netns is the path of the pod's network namespace, and IP is its address.
	Netns, IP string
	// Nameserver is the address of the cluster's DNS.
	Nameserver string
}

// FindServicePort returns the port of a Service that leads to a pod's port.
func FindServicePort(podPort uint16) uint16 { return podPort / 100 }

// FormatAddress returns the host and port that a request dials.
func FormatAddress(r model.Request) string {
	port := r.Port
	if r.Via == model.ViaService {
		port = FindServicePort(port)
	}
	return net.JoinHostPort(r.Host, strconv.Itoa(int(port)))
}

// dial resolves a hostname and connects to it, both from the pod.
func (c Client) dial(ctx context.Context, address string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	if _, err := netip.ParseAddr(host); err != nil {
		resolver := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return node.Dial(ctx, c.Netns, network, c.Nameserver)
		}}
		addresses, err := resolver.LookupNetIP(ctx, "ip4", host+".")
		if err != nil {
			return nil, err
		}
		host = addresses[0].Unmap().String()
	}
	return node.Dial(ctx, c.Netns, "tcp", net.JoinHostPort(host, port))
}

func (c Client) beginCall(r model.Request) model.Call {
	now := time.Now()
	return model.Call{Request: r, Caller: c.Caller, Dialed: now, Begin: now}
}

// finishCall completes a call. Unless it has a result, err decides.
func finishCall(call model.Call, err error) model.Call {
	call.End = time.Now()
	if call.Opened.IsZero() {
		call.Opened = call.End
	}
	if err != nil {
		call.Detail = err.Error()
	}
	if call.Result == "" {
		call.Result = classifyError(err, call.Pod != "")
	}
	return call
}

func classifyError(err error, hasResponded bool) model.Result {
	var lookup *net.DNSError
	var network net.Error
	switch {
	case err == nil:
		return model.Served
	case errors.Is(err, errTruncated):
		return model.Truncated
	case errors.As(err, &lookup):
		return model.Unresolved
	case errors.As(err, &network) && network.Timeout(), errors.Is(err, syscall.EHOSTUNREACH):
		if hasResponded {
			return model.Other // a stream must not hang
		}
		return model.TimedOut
	case errors.Is(err, syscall.ECONNREFUSED):
		return model.Refused
	case !isClosed(err):
		return model.Other
	case hasResponded:
		return model.Broken
	}
	return model.Closed
}

func isClosed(err error) bool {
	for _, closed := range []error{io.EOF, io.ErrUnexpectedEOF, syscall.ECONNRESET, syscall.ECONNABORTED, syscall.EPIPE, syscall.ENOTCONN, net.ErrClosed} {
		if errors.Is(err, closed) {
			return true
		}
	}
	// net/http does not export this error.
	return errors.Unwrap(err) != nil && errors.Unwrap(err).Error() == "http: server closed idle connection"
}

// classifyReason returns the result of a response from the mesh. docs/reference/errors.md lists the reasons.
func classifyReason(reason string) model.Result {
	switch reason {
	case "not allowed":
		return model.Denied
	case "rate limited":
		return model.Limited
	case "injected fault":
		return model.Aborted
	case "no route matches":
		return model.NoRoute
	case "no ready pod", "no such port", "no such name or port", "too many unknown names":
		return model.NoPod
	case "pod not reached", "application not reached":
		return model.Unreachable
	case "connection ended without an answer":
		return model.Closed
	}
	return model.Other
}
