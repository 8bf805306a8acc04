package dns

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"

	dnsv1 "github.com/portolan-mesh/portolan/api/dns/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/host/unixsocket"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/sleep"
)

const (
	// minReconnectDelay and maxReconnectDelay are the initial and maximum delay between connections.
	minReconnectDelay = 20 * time.Millisecond
	maxReconnectDelay = time.Second
	// connectTimeout limits the time until the process accepts the connection.
	connectTimeout = 5 * time.Second
	// ackTimeout limits the time to apply one revision. The process only opens a few sockets per pod, so a
	// process that takes longer is considered hung.
	ackTimeout = 15 * time.Second
)

// Run keeps the process's table in sync with the values that were set, until ctx is canceled. It reconnects
// after at most a second.
func (c *Client) Run(ctx context.Context) error {
	c.awaitInitialState(ctx)
	delay := minReconnectDelay
	for ctx.Err() == nil {
		err := c.runConnection(ctx)
		if c.markDisconnected(err) {
			delay = minReconnectDelay
		}
		c.metrics.reconnects.Inc()
		sleep.For(ctx, delay/2+rand.N(delay/2)) //nolint:gosec // G404: jitter needs no secure randomness
		delay = min(2*delay, maxReconnectDelay)
	}
	return nil
}

// awaitInitialState waits until all names and pods have been set, or ctx is canceled.
func (c *Client) awaitInitialState(ctx context.Context) {
	_ = c.awaitCondition(ctx, func() error {
		if !c.haveNames || !c.havePods {
			return c.lastErr
		}
		return nil
	})
}

// markDisconnected resets what the process had acknowledged. It reports whether the client was
// connected.
func (c *Client) markDisconnected(err error) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	was := c.connected
	news := was || c.lastErr == nil || c.lastErr.Error() != err.Error()
	if news && !errors.Is(err, context.Canceled) {
		c.cfg.Log.Warn("mesh DNS not connected", "socket", c.cfg.Socket, "error", err)
	}
	c.connected, c.lastErr = false, err
	c.revision, c.ackedRevision, c.acked, c.sent = 0, 0, 0, 0
	for _, p := range c.pods {
		p.revision, p.status = 0, nil
	}
	c.dirty.reset(true)
	c.metrics.connected.Set(0)
	c.notifyLocked()
	return was
}

// runConnection runs one connection and returns the reason why it closed.
func (c *Client) runConnection(ctx context.Context) error {
	conn, err := grpc.NewClient("passthrough:///mesh-dns",
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithStaticStreamWindowSize(unixsocket.Window), grpc.WithStaticConnWindowSize(unixsocket.Window),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.DefaultConfig, MinConnectTimeout: connectTimeout}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(dnsv1.MaxMessage)),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			var d net.Dialer
			return d.DialContext(ctx, "unix", c.cfg.Socket)
		}))
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stream, err := dnsv1.NewMeshDNSServiceClient(conn).Sync(ctx)
	if err != nil {
		return err
	}
	received := make(chan struct{})
	acks := make(chan struct{}, 1)
	go func() {
		defer close(received)
		cancel(c.receiveAcks(stream, acks))
	}()
	hangs := time.AfterFunc(c.ackTimeout, func() {
		cancel(fmt.Errorf("no acknowledgement within %s", c.ackTimeout))
	})
	c.sendRevisions(ctx, stream, ackWaiter{acks: acks, watchdog: hangs})
	hangs.Stop()
	cancel(nil)
	<-received
	return context.Cause(ctx)
}

// ackWaiter holds what sendRevisions needs to wait for an acknowledgment.
type ackWaiter struct {
	// acks receives a value when the last revision is acknowledged.
	acks <-chan struct{}
	// watchdog closes the connection unless it is stopped in time.
	watchdog *time.Timer
}

// sendRevisions sends each revision after the previous revision is acknowledged, coalescing the changes in
// between. It returns when ctx is canceled. A closed stream cancels ctx with the reason.
func (c *Client) sendRevisions(ctx context.Context, stream dnsv1.MeshDNSService_SyncClient, with ackWaiter) {
	for {
		c.mu.Lock()
		chunks := c.nextLocked()
		c.mu.Unlock()
		if chunks == nil {
			with.watchdog.Stop()
			select {
			case <-ctx.Done():
				return
			case <-c.wake:
			}
			continue
		}
		with.watchdog.Reset(c.ackTimeout)
		for _, m := range chunks {
			// receiveAcks reports why the stream closed.
			if err := stream.Send(m); err != nil {
				<-ctx.Done()
				return
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-with.acks:
		}
	}
}

// receiveAcks processes the responses. It sends to acks when the last revision is acknowledged.
func (c *Client) receiveAcks(stream dnsv1.MeshDNSService_SyncClient, acks chan<- struct{}) error {
	for {
		resp, err := stream.Recv()
		if err != nil {
			return err
		}
		if err := resp.Validate(); err != nil {
			return fmt.Errorf("response of mesh DNS: %w", err)
		}
		ack, whole := c.recordResponse(resp)
		if whole {
			select {
			case acks <- struct{}{}:
			default:
			}
		}
		if c.cfg.OnAck != nil {
			c.cfg.OnAck(ack)
		}
	}
}

// recordResponse stores a response. It reports whether it acknowledges a new revision.
func (c *Client) recordResponse(resp *dnsv1.SyncResponse) (Ack, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	ack := Ack{Revision: resp.GetRevision()}
	for _, m := range resp.GetPods() {
		st := podStatusFrom(m)
		ack.Pods = append(ack.Pods, st)
		if p := c.pods[st.Key]; p != nil {
			p.status = &st
		}
	}
	news := resp.GetRevision() > c.ackedRevision && resp.GetRevision() == c.revision
	if news {
		c.ackedRevision = resp.GetRevision()
		c.acked = c.sent
		if !c.connected {
			c.connected, c.lastErr = true, nil
			c.metrics.connected.Set(1)
			c.cfg.Log.Info("mesh DNS connected", "names", len(c.names), "pods", len(c.pods))
		}
	}
	c.notifyLocked()
	return ack, news
}

func podStatusFrom(m *dnsv1.PodStatus) PodStatus {
	st := PodStatus{
		Key:      model.KeyOf(m.GetAttachment()),
		Captured: m.GetCaptured(), CaptureErr: m.GetCaptureError(), Err: m.GetError(), Overloaded: m.GetOverloaded(),
	}
	switch m.GetState() {
	case dnsv1.PodState_POD_STATE_SERVING, dnsv1.PodState_POD_STATE_DISABLED:
		st.Serving = true
	default:
		if st.Err == "" {
			st.Err = "its state is " + m.GetState().String()
		}
	}
	return st
}
