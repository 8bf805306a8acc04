package kubernetes

import (
	"context"
	"io"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/sleep"
)

const (
	// maxForwarded limits the connections that one process forwards concurrently. Each peer needs one.
	maxForwarded = 256
	// dialTimeout limits the time to connect to the leader.
	dialTimeout = 5 * time.Second
	// listenRetryInterval is the time between attempts to open the port.
	listenRetryInterval = 2 * time.Second
)

// Forwarder forwards connections from other meshes, which can reach any federator replica, to the leader,
// which runs the sessions. It does not inspect the traffic, which is encrypted end to end.
type Forwarder struct {
	// Listen opens the port. To returns the leader's host:port, or "" if it is unknown.
	Listen func(ctx context.Context) (net.Listener, error)
	To     func() string
	Log    *slog.Logger
}

// Run forwards connections until ctx is canceled. It returns once the port and all connections are closed.
func (f *Forwarder) Run(ctx context.Context) {
	var passing sync.WaitGroup
	defer passing.Wait()
	free := make(chan struct{}, maxForwarded)
	for ctx.Err() == nil {
		l, err := f.Listen(ctx)
		if err == nil {
			f.acceptConnections(ctx, l, &passing, free)
			continue
		}
		f.Log.Error("cannot forward federation sessions", "error", err)
		sleep.For(ctx, listenRetryInterval)
	}
}

// acceptConnections forwards connections until ctx is canceled or the listener fails. Open connections outlive
// the listener. Each is tracked in passing and holds a slot in free.
func (f *Forwarder) acceptConnections(ctx context.Context, l net.Listener, passing *sync.WaitGroup, free chan struct{}) {
	stop := context.AfterFunc(ctx, func() { _ = l.Close() })
	defer stop()
	defer l.Close()
	for {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		select {
		case free <- struct{}{}:
		default:
			_ = conn.Close()
			continue
		}
		passing.Go(func() {
			defer func() { <-free }()
			f.forwardConnection(ctx, conn)
		})
	}
}

// forwardConnection copies data in both directions until either side closes.
func (f *Forwarder) forwardConnection(ctx context.Context, from net.Conn) {
	defer from.Close()
	address := f.To()
	if address == "" {
		return
	}
	to, err := (&net.Dialer{Timeout: dialTimeout}).DialContext(ctx, "tcp", address)
	if err != nil {
		f.Log.Debug("the process that runs the sessions is unreachable", "address", address, "error", err)
		return
	}
	defer to.Close()
	ctx, end := context.WithCancel(ctx)
	defer end()
	for _, d := range [][2]net.Conn{{from, to}, {to, from}} {
		go func() {
			defer end()
			_, _ = io.Copy(d[0], d[1]) // an error only means that one side has closed
		}()
	}
	<-ctx.Done()
}
