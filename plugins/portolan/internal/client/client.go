package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials/insecure"

	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
)

// Client is a connection to one registrar.
type Client struct {
	socket string
	conn   *grpc.ClientConn
	api    cniv1.RegistrarServiceClient

	mu      sync.Mutex // guards the fields below
	dialed  bool       // the socket could be opened at least once
	dialErr error      // of the last attempt
}

// New returns a client for the registrar at socket, an absolute path, and starts connecting. The connection stays
// open until Close or process exit.
func New(socket string) (*Client, error) {
	c := &Client{socket: socket}
	conn, err := grpc.NewClient("passthrough:registrar",
		grpc.WithTransportCredentials(insecure.NewCredentials()), // a unix socket in a 0700 directory; the registrar checks our uid
		grpc.WithContextDialer(c.dialSocket),
		grpc.WithNoProxy(),
		grpc.WithDisableServiceConfig(),
		grpc.WithIdleTimeout(0),
		// With dynamic windows, gRPC measures the bandwidth with a ping after each response.
		grpc.WithStaticStreamWindowSize(cniv1.MaxMessage), grpc.WithStaticConnWindowSize(cniv1.MaxMessage),
		grpc.WithConnectParams(grpc.ConnectParams{
			// A registrar that is being replaced is back within a second.
			Backoff:           backoff.Config{BaseDelay: 50 * time.Millisecond, Multiplier: 1.5, Jitter: 0.2, MaxDelay: 250 * time.Millisecond},
			MinConnectTimeout: time.Second,
		}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(cniv1.MaxMessage), grpc.MaxCallSendMsgSize(cniv1.MaxMessage)),
	)
	if err != nil {
		return nil, fmt.Errorf("client for %s: %w", socket, err)
	}
	c.conn, c.api = conn, cniv1.NewRegistrarServiceClient(conn)
	conn.Connect()
	return c, nil
}

// Close closes the connection and cancels every call on it.
func (c *Client) Close() error { return c.conn.Close() }

// dialSocket opens the socket and records the error, because gRPC's errors do not identify the cause.
func (c *Client) dialSocket(ctx context.Context, _ string) (net.Conn, error) {
	conn, err := (&net.Dialer{}).DialContext(ctx, "unix", c.socket)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.dialErr = err
	c.dialed = c.dialed || err == nil
	return conn, err
}

// Await waits until the registrar's socket can be opened. It returns an error if ctx is done
// first.
func (c *Client) Await(ctx context.Context) error {
	for {
		state := c.conn.GetState()
		if state == connectivity.Ready {
			return nil
		}
		c.conn.Connect()
		if !c.conn.WaitForStateChange(ctx, state) {
			return ctx.Err()
		}
	}
}

// Connected reports whether the registrar's socket was opened at least once, so that the
// registrar may have received a request.
func (c *Client) Connected() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.dialed
}

// Adding is an Add after the registrar's decision.
type Adding struct {
	// Decision is valid.
	Decision *cniv1.AddResponse

	client *Client
	stream grpc.ServerStreamingClient[cniv1.AddResponse]
}

// Add calls the registrar for a pod and returns its decision. If the registrar is unavailable, Add waits until ctx
// is done if wait is true, and otherwise fails immediately. The error is a *Failure. If ctx is done before Proven
// returns, the registrar removes the pod.
func (c *Client) Add(ctx context.Context, req *cniv1.AddRequest, wait bool) (*Adding, error) {
	stream, err := c.api.Add(ctx, req, grpc.WaitForReady(wait))
	if err != nil {
		return nil, c.wrapError("Add", err)
	}
	decision, err := stream.Recv()
	switch {
	case errors.Is(err, io.EOF):
		return nil, c.wrapError("Add", errNoDecision)
	case err != nil:
		return nil, c.wrapError("Add", err)
	}
	if err := decision.Validate(); err != nil {
		return nil, c.wrapError("Add", fmt.Errorf("invalid response: %w", err))
	}
	return &Adding{Decision: decision, client: c, stream: stream}, nil
}

// Proven waits until the registrar has confirmed that the pod's listeners are open. The error is a *Failure.
func (a *Adding) Proven() error {
	for {
		_, err := a.stream.Recv()
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return a.client.wrapError("Add", err)
		}
		// A newer registrar may send progress after the decision.
	}
}

// Del detaches a pod and returns what the registrar did for it; the error is a *Failure.
func (c *Client) Del(ctx context.Context, req *cniv1.DelRequest) (*cniv1.DelResponse, error) {
	response, err := c.api.Del(ctx, req)
	return response, c.wrapError("Del", err)
}

// Postpone returns whether a pod with undelivered data may keep its network. It waits for an unavailable registrar until ctx is
// done. The error is a *Failure.
func (c *Client) Postpone(ctx context.Context, req *cniv1.PostponeRequest) (bool, error) {
	response, err := c.api.Postpone(ctx, req, grpc.WaitForReady(true))
	return response.GetPostponed(), c.wrapError("Postpone", err)
}

// Check returns the registrar's state of a pod; the error is a *Failure.
func (c *Client) Check(ctx context.Context, req *cniv1.CheckRequest) (*cniv1.CheckResponse, error) {
	response, err := c.api.Check(ctx, req)
	if err == nil {
		err = response.Validate()
	}
	return response, c.wrapError("Check", err)
}

// GC sends the list of live attachments to the registrar; the error is a *Failure.
func (c *Client) GC(ctx context.Context, req *cniv1.GCRequest) (*cniv1.GCResponse, error) {
	response, err := c.api.GC(ctx, req)
	return response, c.wrapError("GC", err)
}

// Status returns whether an Add could succeed now; the error is a *Failure.
func (c *Client) Status(ctx context.Context) (*cniv1.StatusResponse, error) {
	response, err := c.api.Status(ctx, &cniv1.StatusRequest{})
	return response, c.wrapError("Status", err)
}
