package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"time"

	"github.com/containernetworking/plugins/pkg/ns"

	"github.com/portolan-mesh/portolan/scripts/harness/streamtest"
)

// uploadRate is how many bytes the receiver of an upload reads per second. The last megabytes are therefore still on their way when
// the sender has closed.
const uploadRate = 3_000_000

// Upload sends size random bytes to the receiver's pod IP, and closes the connection, as a Job does before it exits. Unless that
// fails, the caller must call await, which reports whether the receiver has got all bytes and then EOF.
func (c Client) Upload(ctx context.Context, receiver Client, size int) (await func() error, err error) {
	address, err := netip.ParseAddr(receiver.IP)
	if err != nil {
		return nil, fmt.Errorf("the address of %s: %w", receiver.Caller.Pod, err)
	}
	var listener *net.TCPListener
	if err := ns.WithNetNSPath(receiver.Netns, func(ns.NetNS) (err error) {
		listener, err = net.ListenTCP("tcp4", &net.TCPAddr{IP: address.AsSlice()})
		return err
	}); err != nil {
		return nil, fmt.Errorf("listen in %s: %w", receiver.Caller.Pod, err)
	}
	var sent, received digest
	deadline, done := time.Now().Add(callTimeout), make(chan error, 1)
	go func() { done <- receiveUpload(listener, deadline, &received) }()
	conn, err := c.dial(ctx, listener.Addr().String())
	if err != nil {
		return nil, err
	}
	if err := errors.Join(conn.SetDeadline(deadline), sent.sendRandom(conn, size), conn.Close()); err != nil {
		return nil, err
	}
	return func() error {
		if err := <-done; err != nil {
			return fmt.Errorf("after %d bytes: %w", received.size, err)
		}
		return received.verify(sent, size)
	}, nil
}

func receiveUpload(listener *net.TCPListener, deadline time.Time, to io.Writer) error {
	defer listener.Close()
	if err := listener.SetDeadline(deadline); err != nil {
		return err
	}
	conn, err := listener.Accept()
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := conn.SetDeadline(deadline); err != nil {
		return err
	}
	_, err = io.Copy(to, streamtest.Throttle(conn, uploadRate))
	return err
}
