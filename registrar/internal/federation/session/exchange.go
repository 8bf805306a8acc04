package session

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync"
	"time"
	"unicode"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	hamletdiscovery "github.com/portolan-mesh/portolan/api/hamlet/discovery/v1alpha2"
	hamlettypes "github.com/portolan-mesh/portolan/api/hamlet/types/v1alpha2"
)

// syncedURL is the type of the response that marks the end of the initial catalog between Portolan meshes.
// With a resource ID, it instead tells the peer to keep its last version of that object, because the owner
// cannot send the object or may have it again soon.
const syncedURL = "type.googleapis.com/portolan.federation.v1.Synced"

const (
	// window is the limit of unacknowledged objects for a Portolan mesh. Other implementations get one at a
	// time.
	window = 64
	// peerTimeout is how long a peer may take to acknowledge an object, to read a frame, or to send its first
	// frame.
	peerTimeout = 30 * time.Second
	// helloTimeout is how long a dialed peer has to identify itself as a Portolan mesh.
	helloTimeout = 5 * time.Second
	// maxSent stays safely below the 4 MiB that other implementations accept.
	maxSent = 7 << 19
	// maxText limits each string in an acknowledgment, in bytes.
	maxText = 1024
	// maxWaiting limits the total size of the responses that wait to be applied, in bytes. It exceeds the
	// largest frame.
	maxWaiting = 2 * maxReceived
)

var (
	errAckTimeout = status.Error(codes.DeadlineExceeded, "no acknowledgment of an object within 30 seconds")
	errNotReading = status.Error(codes.DeadlineExceeded, "nothing was read for 30 seconds")
	errDraft      = status.Error(codes.InvalidArgument, "an object without ID or contents: this is a draft of v1alpha2 from before 2021-04-06")
)

// frames is the client or server side of a stream.
type frames interface {
	Send(f *hamletdiscovery.BidirectionalStream) error
	Recv() (*hamletdiscovery.BidirectionalStream, error)
}

// exchange is one bidirectional stream with a peer. It uses three goroutines: one reads frames, one writes
// frames, and one passes objects to the Receiver.
type exchange struct {
	link   *link
	frames frames
	// context is repeated in each frame.
	context string
	// isPortolan reports whether the peer announced itself as a Portolan mesh. It may block until the first
	// frame.
	isPortolan func() bool
	// cancel stops the exchange. The first cause is kept.
	cancel context.CancelCauseFunc

	queue    *queue
	received chan *hamletdiscovery.StreamResponse
	acks     chan *hamletdiscovery.StreamRequest
	// room is the unused part of maxWaiting.
	room *semaphore.Weighted

	// introduced is closed once portolan is known, and readerDone when the reader has exited.
	introduced, readerDone chan struct{}
	introduce              sync.Once

	mu       sync.Mutex
	portolan bool
	// waiting holds the unacknowledged responses, by nonce.
	waiting map[string]sent
	// marker is true if the end-of-catalog marker must be sent once the queue is empty.
	marker bool
	// retry holds the resend timers for objects that the peer could not store, by resource ID. The key "" is
	// for the marker.
	retry map[string]*time.Timer
}

// sent is a response that the peer has not acknowledged yet.
type sent struct {
	*hamletdiscovery.StreamResponse
	ackTimer *time.Timer
}

// isObject is false for end-of-catalog and keep markers.
func (s sent) isObject() bool { return s.GetResourceUrl() != syncedURL }

func newExchange(l *link, f frames, token string, isPortolan func() bool) *exchange {
	return &exchange{
		link: l, frames: f, context: token, isPortolan: isPortolan,
		queue:      l.peerConfig().Catalog.newQueue(),
		received:   make(chan *hamletdiscovery.StreamResponse, window),
		acks:       make(chan *hamletdiscovery.StreamRequest, window),
		room:       semaphore.NewWeighted(maxWaiting),
		introduced: make(chan struct{}),
		readerDone: make(chan struct{}),
		waiting:    map[string]sent{},
		retry:      map[string]*time.Timer{},
	}
}

// run runs the exchange until the stream closes or ctx is canceled, and returns the cause. The reader and
// writer goroutines exit when the caller closes the stream. Nothing is passed to the Receiver after run
// returns.
func (x *exchange) run(ctx context.Context) error {
	ctx, x.cancel = context.WithCancelCause(ctx)
	defer x.stop()
	unknown := time.AfterFunc(helloTimeout, func() { x.setPeerIsPortolan(false) })
	defer unknown.Stop()
	go func() {
		defer close(x.readerDone)
		x.cancel(x.readFrames(ctx))
	}()
	go func() {
		if err := x.writeFrames(ctx); !errors.Is(err, io.EOF) {
			x.cancel(err)
		} // after io.EOF, the reader gets the actual error
	}()
	x.applyResponses(ctx)
	return context.Cause(ctx)
}

func (x *exchange) stop() {
	x.queue.close()
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, s := range x.waiting {
		s.ackTimer.Stop()
	}
	for _, t := range x.retry {
		t.Stop()
	}
}

// setPeerIsPortolan records whether the peer is a Portolan mesh. A Portolan mesh whose first frame is late is
// at first treated as another implementation, but it still needs the marker.
func (x *exchange) setPeerIsPortolan(portolan bool) {
	x.mu.Lock()
	if portolan && !x.portolan {
		x.portolan, x.marker = true, true
	}
	x.mu.Unlock()
	x.introduce.Do(func() { close(x.introduced) })
	x.queue.signalChange()
}

// toPortolan reports whether the peer is known to be a Portolan mesh.
func (x *exchange) toPortolan() bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.portolan
}

// readFrames handles frames until the stream closes.
func (x *exchange) readFrames(ctx context.Context) error {
	for first := true; ; first = false {
		f, err := x.frames.Recv()
		if err != nil {
			return err
		}
		if first {
			x.setPeerIsPortolan(x.isPortolan())
		}
		x.link.recordReceived()
		if r := f.GetRequest(); r != nil {
			if err := x.handleRequest(r); err != nil {
				return err
			}
		}
		if r := f.GetResponse(); r != nil {
			if err := x.enqueueResponse(ctx, r); err != nil {
				return err
			}
		}
	}
}

// enqueueResponse gives a response to the goroutine that applies it.
func (x *exchange) enqueueResponse(ctx context.Context, r *hamletdiscovery.StreamResponse) error {
	// In drafts of the protocol, resource had the field number that resource_id has now. Such an ID starts
	// with '\n', the tag of an encoded string field.
	id := r.GetResourceId()
	marker := r.GetResourceUrl() == syncedURL
	if id != "" && id[0] == '\n' || r.GetResource() == nil && r.GetOperation() != hamletdiscovery.StreamResponse_DELETE && !marker {
		return errDraft
	}
	if longest := max(len(r.GetNonce()), len(r.GetResourceUrl())); longest > maxText { // the acknowledgment repeats them
		return status.Errorf(codes.InvalidArgument, "a nonce or resource_url has %d bytes, at most %d are allowed", longest, maxText)
	}
	if err := x.room.Acquire(ctx, int64(proto.Size(r))); err != nil {
		return context.Cause(ctx)
	}
	select {
	case x.received <- r:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// handleRequest handles a subscription or an acknowledgment.
func (x *exchange) handleRequest(r *hamletdiscovery.StreamRequest) error {
	if r.GetResponseNonce() == "" && r.GetStatus() == nil {
		return checkSubscription(r)
	}
	x.mu.Lock()
	s, ok := x.waiting[r.GetResponseNonce()]
	delete(x.waiting, r.GetResponseNonce())
	x.mu.Unlock()
	if !ok {
		return nil // an unknown nonce or a duplicate, which must not count for another object
	}
	s.ackTimer.Stop()
	code := codes.Code(r.GetStatus().GetCode())
	x.link.recordAnswer(s, Answer{Code: code, Message: sanitizeText(r.GetStatus().GetMessage())})
	if code == codes.Unavailable && x.toPortolan() {
		x.sendAgain(s)
	}
	x.queue.signalAck()
	return nil
}

// checkSubscription refuses a subscription to an unsupported resource type.
func checkSubscription(r *hamletdiscovery.StreamRequest) error {
	if r.GetResourceUrl() != hamlettypes.URL {
		return status.Errorf(codes.InvalidArgument, "resource_url %q is unknown; only %s is supported", r.GetResourceUrl(), hamlettypes.URL)
	}
	return nil
}

// sendAgain resends an object that the peer could not store, after a delay.
func (x *exchange) sendAgain(s sent) {
	x.mu.Lock()
	defer x.mu.Unlock()
	id := s.GetResourceId()
	if former := x.retry[id]; former != nil {
		former.Stop()
	}
	x.retry[id] = time.AfterFunc(peerTimeout, func() {
		x.mu.Lock()
		delete(x.retry, id)
		x.marker = x.marker || !s.isObject()
		x.mu.Unlock()
		if s.isObject() {
			x.queue.requeue(id)
		} else {
			x.queue.signalChange()
		}
	})
}

// sanitizeText truncates a string from a peer and replaces control characters, which a terminal would
// interpret.
func sanitizeText(text string) string {
	if len(text) > maxText {
		text = text[:maxText] + "..."
	}
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, text)
}
