package dns

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/registrar/internal/dns/table"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// The values that a registrar sends to mesh DNS; see package table.
type (
	// VIP holds the addresses of one service.
	VIP = table.VIP
	// Settings apply to all pods.
	Settings = table.Settings
	// Pod is one pod in whose network namespace DNS is served.
	Pod = table.Pod
	// OwnName is the mesh name of one pod, as that pod itself resolves it.
	OwnName = table.OwnName
)

// ClientConfig configures a Client.
type ClientConfig struct {
	// Socket of the mesh-DNS process.
	Socket string
	// Settings are the initial settings.
	Settings Settings
	// OnAck is called with everything that the process reports, from one goroutine. It must
	// not block and may be nil.
	OnAck func(Ack)
	// Registerer of the client's metrics. May be nil.
	Registerer prometheus.Registerer
	// Log is required.
	Log *slog.Logger
}

// Ack is what the mesh-DNS process reports.
type Ack struct {
	// Revision is the last applied revision. Numbering restarts with every connection.
	Revision uint64
	// Pods lists the pods whose state has changed.
	Pods []PodStatus
}

// PodStatus is the state of one pod in the mesh-DNS process.
type PodStatus struct {
	// Key of the pod.
	Key model.AttachmentKey
	// Serving is true when all of the pod's sockets are open.
	Serving bool
	// Err explains why the pod is not served.
	Err string
	// Captured is true while the pod's port 53 is redirected to mesh DNS.
	Captured bool
	// CaptureErr explains why Captured is false.
	CaptureErr string
	// Overloaded is true if a query was recently refused because too many were waiting for upstream resolvers.
	Overloaded bool
}

// ClientStatus is the state of the connection.
type ClientStatus struct {
	// Connected is true when the process has the whole table.
	Connected bool
	// Err explains why Connected is false.
	Err string
	// Names and Pods count the entries of the desired table.
	Names, Pods int
	// States lists the pods that the process has reported since the connection began.
	States []PodStatus
}

// Client keeps the table of the mesh-DNS process in sync with the values set here. Setting a value never
// waits for the process. The client coalesces changes while an earlier revision is in flight, and resends the
// whole table after reconnecting.
//
// It sends nothing until both SetNames and SetPods have been called, because the process may hold a more
// complete table than a registrar that has just started. All methods are safe for concurrent use.
type Client struct {
	cfg     ClientConfig
	metrics *clientMetrics
	// session orders concurrently running registrars by start time.
	session uint64
	// ackTimeout equals the package constant, except in tests.
	ackTimeout time.Duration

	mu sync.Mutex
	// mu guards all fields below.

	// settings, names and pods are the desired table.
	settings Settings
	names    map[string]VIP
	pods     map[model.AttachmentKey]*clientPod
	// haveNames and havePods are true once SetNames and SetPods, respectively, have been called.
	haveNames, havePods bool
	// changes counts the changes; acked is the count that the process has acknowledged.
	changes, acked uint64
	// dirty holds the changes that have not been sent yet.
	dirty dirty
	// connected is true once the process has acknowledged the whole table on this
	// connection.
	connected bool
	// lastErr explains why the client is not connected.
	lastErr error
	// revision is the last revision sent. It includes the changes up to number sent.
	revision, sent uint64
	// ackedRevision is the last acknowledged revision.
	ackedRevision uint64
	// changed is closed, and replaced, at every event for which a caller may wait.
	changed chan struct{}
	// wake has a buffer of one; a value means that there is something to send.
	wake chan struct{}
}

// dirty is the content of the next revision.
type dirty struct {
	// full makes the next revision a full state.
	full bool
	// ping forces a revision even if nothing has changed.
	ping  bool
	names map[string]struct{}
	pods  map[model.AttachmentKey]struct{}
}

func (d *dirty) hasChanges() bool { return d.full || d.ping || len(d.names)+len(d.pods) > 0 }

func (d *dirty) reset(full bool) {
	*d = dirty{full: full, names: map[string]struct{}{}, pods: map[model.AttachmentKey]struct{}{}}
}

// clientPod is the client's record of one pod.
type clientPod struct {
	conf Pod
	// revision is the last revision that included the pod; 0 if the pod was not sent on this connection.
	revision uint64
	// status is the last status reported on this connection. It applies to conf once revision is
	// acknowledged.
	status *PodStatus
}

// NewClient returns a client without names and pods. An error means that the configuration
// is wrong.
func NewClient(cfg ClientConfig) (*Client, error) {
	if !filepath.IsAbs(cfg.Socket) {
		return nil, fmt.Errorf("socket %q of mesh DNS is not an absolute path", cfg.Socket)
	}
	if cfg.Log == nil {
		return nil, errors.New("mesh-DNS client: Log is required")
	}
	if err := cfg.Settings.Message().Validate(); err != nil {
		return nil, fmt.Errorf("mesh-DNS client: %w", err)
	}
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &now); err != nil {
		return nil, fmt.Errorf("mesh-DNS client: read the clock since boot: %w", err)
	}
	c := &Client{
		cfg: cfg, metrics: newClientMetrics(cfg.Registerer), session: uint64(now.Nano()), ackTimeout: ackTimeout,
		settings: cfg.Settings, names: map[string]VIP{}, pods: map[model.AttachmentKey]*clientPod{},
		changed: make(chan struct{}), wake: make(chan struct{}, 1),
		lastErr: errors.New("the registrar does not know all names and pods yet"),
	}
	c.dirty.reset(true)
	return c, nil
}

// notifyLocked wakes all waiting callers.
func (c *Client) notifyLocked() {
	close(c.changed)
	c.changed = make(chan struct{})
}

// Connected reports whether the process has the whole table.
func (c *Client) Connected() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.connected
}

// Status returns the state of the connection and of each pod.
func (c *Client) Status() ClientStatus {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := ClientStatus{Connected: c.connected, Names: len(c.names), Pods: len(c.pods)}
	if c.lastErr != nil {
		s.Err = c.lastErr.Error()
	}
	for _, p := range c.pods {
		if p.status != nil {
			s.States = append(s.States, *p.status)
		}
	}
	return s
}

// AwaitPod waits until DNS is served with the pod's latest configuration, or the pod is disabled. If ctx is
// canceled first, the error reports either the missing connection or the pod's failure, which the process
// keeps retrying.
func (c *Client) AwaitPod(ctx context.Context, key model.AttachmentKey) error {
	return c.awaitCondition(ctx, func() error { return c.podLocked(key) })
}

// errUnknownPod makes AwaitPod return immediately.
var errUnknownPod = errors.New("mesh DNS: the pod is not set, or was removed")

func (c *Client) podLocked(key model.AttachmentKey) error {
	p := c.pods[key]
	switch {
	case p == nil:
		return fmt.Errorf("%w: %s", errUnknownPod, key)
	case p.conf.Disabled:
		return nil
	case !c.connected:
		return c.notConnectedLocked()
	case p.revision == 0 || p.revision > c.ackedRevision || p.status == nil:
		return fmt.Errorf("mesh DNS has not acknowledged pod %s yet", key)
	case !p.status.Serving:
		return fmt.Errorf("mesh DNS does not serve pod %s: %s", key, p.status.Err)
	}
	return nil
}

func (c *Client) notConnectedLocked() error {
	return fmt.Errorf("mesh DNS not connected: %w (is `registrar dns` running?)", c.lastErr)
}

// Await waits until the process has applied everything that was set before the call. If ctx is canceled
// first, the error describes what is still pending.
func (c *Client) Await(ctx context.Context) error {
	c.mu.Lock()
	upTo := c.changes
	c.mu.Unlock()
	return c.awaitCondition(ctx, func() error {
		switch {
		case !c.connected:
			return c.notConnectedLocked()
		case c.acked < upTo:
			return errors.New("mesh DNS has not acknowledged the last change yet")
		}
		return nil
	})
}

// Ping waits until the process has acknowledged a revision sent after the call. If ctx is canceled first, the
// error describes what is still pending.
func (c *Client) Ping(ctx context.Context) error {
	c.mu.Lock()
	c.dirty.ping = true
	c.touchLocked()
	c.mu.Unlock()
	return c.Await(ctx)
}

// awaitCondition calls done, under the lock, after every change until it returns nil.
func (c *Client) awaitCondition(ctx context.Context, done func() error) error {
	for {
		c.mu.Lock()
		err := done()
		changed := c.changed
		c.mu.Unlock()
		if err == nil || errors.Is(err, errUnknownPod) {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-changed:
		}
	}
}
