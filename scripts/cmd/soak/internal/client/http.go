package client

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/scripts/cmd/soak/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/answer"
)

// datedConn is a connection with the times of its handshake.
type datedConn struct {
	net.Conn

	dialed, connected time.Time
}

// NewTransport returns Go's default transport for the pod.
func (c Client) NewTransport() *http.Transport {
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.Proxy = nil
	transport.DialContext = func(ctx context.Context, _, address string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		dialed := time.Now()
		conn, err := c.dial(ctx, address)
		if err != nil {
			return nil, err
		}
		return datedConn{conn, dialed, time.Now()}, nil
	}
	return transport
}

// Post sends a request on a new connection. Neither Go nor the mesh may repeat it once a server has read it.
func (c Client) Post(ctx context.Context, r model.Request) model.Call {
	transport := c.NewTransport()
	transport.DisableKeepAlives = true
	call := c.beginCall(r)
	call.Order = rand.Text()
	err := sendRequest(ctx, transport, http.MethodPost, &call)
	return finishCall(call, err)
}

// PostAndClose is like Post, but closes the connection without reading, as PHP scripts do.
func (c Client) PostAndClose(ctx context.Context, r model.Request) model.Call {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTimeout)
	defer cancel()
	call := c.beginCall(r)
	conn, err := c.dial(ctx, FormatAddress(r))
	if err != nil {
		return finishCall(call, err)
	}
	call.Connected, call.Order = time.Now(), rand.Text()
	_, err = fmt.Fprintf(conn, "POST %s HTTP/1.1\r\nHost: %s\r\n%s: %s\r\nContent-Length: 8\r\n\r\nan order", r.Path, FormatAddress(r), answer.OrderHeader, call.Order)
	if err = errors.Join(err, conn.Close()); err == nil {
		call.Result = model.Unawaited
	}
	return finishCall(call, err)
}

// Get sends a request over one of a transport's connections.
func (c Client) Get(ctx context.Context, transport *http.Transport, r model.Request) model.Call {
	call := c.beginCall(r)
	err := sendRequest(ctx, transport, http.MethodGet, &call)
	return finishCall(call, err)
}

// sendRequest fills in the response. The request finishes even if ctx is canceled.
func sendRequest(ctx context.Context, transport *http.Transport, method string, call *model.Call) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTimeout)
	defer cancel()
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) {
		conn := info.Conn.(datedConn)
		call.Dialed, call.Connected = conn.dialed, conn.connected
		call.Sent = cmp.Or(call.Sent, time.Now())
	}})
	var body io.Reader = http.NoBody
	if method == http.MethodPost {
		body = strings.NewReader("an order")
	}
	req, err := http.NewRequestWithContext(ctx, method, "http://"+FormatAddress(call.Request)+call.Path, body)
	if err != nil {
		return err
	}
	req.Header.Set(model.UserHeader, call.User)
	if call.Order != "" {
		req.Header.Set(answer.OrderHeader, call.Order)
	}
	if call.ForCanary {
		req.Header.Set(model.CanaryHeader, "true")
	}
	resp, err := (&http.Client{Transport: transport}).Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		reason := resp.Header.Get(reasonHeader)
		call.Result = classifyReason(reason)
		text, _ := io.ReadAll(resp.Body) // only for the report
		return fmt.Errorf("%s (%s): %s", resp.Status, reason, strings.TrimSpace(string(text)))
	}
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return err
	}
	var echo answer.Echo
	if err := json.Unmarshal(text, &echo); err != nil {
		return err
	}
	call.Pod, call.PodPort, call.Identity = echo.Pod, echo.Port, echo.XFCC
	return nil
}
