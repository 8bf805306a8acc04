package tap

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/record"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

const (
	// maxLine limits an event and the response's headers. It fits a record in which JSON escapes every byte.
	maxLine = 64 << 10
	// maxMessage limits the text of an error from the server.
	maxMessage = 400
	// silenceTimeout is how long the client waits for the next event.
	silenceTimeout = 30 * time.Second
)

var (
	// ErrNoResponse means that the connection failed before a response began.
	ErrNoResponse = errors.New("no response")
	// ErrOtherServer means that the server does not know the live view.
	ErrOtherServer = errors.New("the server does not know the live view")

	errSilent = fmt.Errorf("the registrar has sent nothing for %s", silenceTimeout)
)

// Pod names the pod to watch.
type Pod struct{ Namespace, Name string }

// String returns namespace/name.
func (p Pod) String() string { return p.Namespace + "/" + p.Name }

// Client has the network and address of a registrar's socket, as for net.Dial.
type Client struct{ Network, Address string }

// Watch connects to the registrar, and calls handle for each event of a pod, until ctx is canceled or handle fails. It
// returns an EndReason if the registrar closes the stream, and never returns nil.
//
// A pod's own application can be the server, so Watch cleans all text again, and attributes every record to pod.
func (c Client) Watch(ctx context.Context, pod Pod, f Filter, handle func(Event) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silence := time.AfterFunc(silenceTimeout, func() { cancel(errSilent) })
	defer silence.Stop()
	body, err := c.openStream(ctx, pod, f)
	if err == nil {
		defer body.Close()
		err = readEvents(body, pod, func(e Event) error {
			silence.Stop() // handle may wait for a pager
			defer silence.Reset(silenceTimeout)
			return handle(e)
		})
	}
	return cmp.Or(context.Cause(ctx), err)
}

func (c Client) openStream(ctx context.Context, pod Pod, f Filter) (io.ReadCloser, error) {
	query := f.encode()
	query.Set("pod", pod.String())
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+requestHost+Path+"?"+query.Encode(), nil)
	if err != nil {
		return nil, err
	}
	request.Header.Set(protocolHeader, protocolVersion)
	transport := &http.Transport{
		DisableKeepAlives: true, DisableCompression: true, MaxResponseHeaderBytes: maxLine,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, c.Network, c.Address)
		},
	}
	response, err := transport.RoundTrip(request) // unlike a client, it follows no redirects
	switch {
	case err != nil && strings.Contains(err.Error(), "malformed"): // net/http has no type for a response that is not HTTP
		return nil, ErrOtherServer
	case err != nil:
		return nil, fmt.Errorf("%w: %w", ErrNoResponse, err)
	case response.Header.Get(protocolHeader) == "":
		err = ErrOtherServer
	case response.StatusCode != http.StatusOK:
		text, _ := io.ReadAll(io.LimitReader(response.Body, maxLine)) // a part of the message is better than none
		err = errors.New(record.CleanText(cmp.Or(strings.TrimSpace(string(text)), response.Status), maxMessage))
	default:
		return response.Body, nil
	}
	_ = response.Body.Close()
	return nil, err
}

func readEvents(body io.Reader, pod Pod, handle func(Event) error) error {
	lines := bufio.NewScanner(body)
	lines.Buffer(nil, maxLine)
	for lines.Scan() {
		var e Event
		if json.Unmarshal(lines.Bytes(), &e) != nil || e.Share < 0 || e.Share > 1 || e.Dropped < 0 {
			// After a read error, the scanner returns the incomplete line.
			return fmt.Errorf("the stream broke off: %w", cmp.Or(lines.Err(), errors.New("invalid event")))
		}
		if e.End != "" {
			return EndReason(record.CleanText(string(e.End), maxMessage))
		}
		e.Note = record.CleanText(e.Note, maxMessage)
		if e.Record != nil {
			cleanRecord(e.Record, pod)
		}
		if err := handle(e); err != nil {
			return err
		}
	}
	return fmt.Errorf("the stream broke off: %w", cmp.Or(lines.Err(), io.ErrUnexpectedEOF))
}

func cleanRecord(r *record.Record, pod Pod) {
	local, remote := &r.Destination, &r.Source
	if r.Direction != record.Inbound {
		r.Direction, local, remote = record.Outbound, remote, local
	}
	local.Namespace, local.Pod, remote.Pod = pod.Namespace, pod.Name, ""
	names := []*string{&r.Dialed, &r.Reason}
	for _, p := range []*record.Party{local, remote} {
		names = append(names, &p.Namespace, &p.Service, &p.Identity, &p.Address)
	}
	if q := r.Request; q != nil {
		names = append(names, &q.Version, &q.Route)
		q.Method, q.Path, q.Traceparent = record.CleanText(q.Method, record.MaxMethod), record.CleanPath(q.Path), record.CleanTraceparent(q.Traceparent)
	}
	for _, name := range names {
		*name = record.CleanText(*name, record.MaxName)
	}
	r.Failure = outcome.Failure(record.CleanText(string(r.Failure), record.MaxName))
}
