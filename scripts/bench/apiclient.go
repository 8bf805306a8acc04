package main

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	"k8s.io/client-go/rest"
)

// maxEventSize is more than the size of any ServiceEndpoint in the benchmark.
const maxEventSize = 1 << 14

// apiClient is a simulated registrar. It has its own HTTP/2 connection to the API server, and counts events without
// decoding them.
type apiClient struct {
	host string
	http *http.Client
	// received counts the bytes of the connection, including TLS and HTTP/2 framing.
	received atomic.Int64
	// events counts the changes that its watch has delivered.
	events atomic.Int64
}

// countingConn adds the bytes that it reads to a counter.
type countingConn struct {
	net.Conn

	received *atomic.Int64
}

// Read implements net.Conn.
func (c countingConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.received.Add(int64(n))
	return n, err
}

func newAPIClient(tb testing.TB, config *rest.Config) *apiClient {
	tb.Helper()
	c := &apiClient{host: config.Host}
	config = rest.CopyConfig(config)
	config.DisableCompression = true // the recorded headers decide
	config.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return countingConn{conn, &c.received}, nil
	}
	var err error
	c.http, err = rest.HTTPClientFor(config)
	must(tb, err)
	return c
}

// sendRequest returns a successful response. The caller closes its body.
func (c *apiClient) sendRequest(ctx context.Context, r apiRequest) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, r.method, c.host+r.uri, strings.NewReader(r.body))
	if err != nil {
		return nil, fmt.Errorf("repeat a request: %w", err)
	}
	req.Header = r.header.Clone()
	resp, err := c.http.Do(req)
	if err != nil {
		return nil, fmt.Errorf("repeat a request: %w", err)
	}
	if resp.StatusCode >= http.StatusMultipleChoices {
		defer resp.Body.Close()
		text, _ := io.ReadAll(resp.Body)
		return nil, fmt.Errorf("%s %s: %s: %s", r.method, r.uri, resp.Status, text)
	}
	return resp, nil
}

// readList sends a streaming list and reads it to its end.
func (c *apiClient) readList(tb testing.TB, list apiRequest) {
	tb.Helper()
	resp, err := c.sendRequest(tb.Context(), list)
	must(tb, err)
	defer resp.Body.Close()
	body := resp.Body
	if resp.Header.Get("Content-Encoding") == "gzip" {
		body, err = gzip.NewReader(body)
		must(tb, err)
	}
	for lines := bufio.NewReaderSize(body, maxEventSize); ; {
		line, err := lines.ReadSlice('\n')
		must(tb, err)
		if bytes.Contains(line, []byte("k8s.io/initial-events-end")) {
			return
		}
	}
}

// startWatch starts the watch with which a registrar continues a streaming list at a resource version. If the API
// server closes the watch, it calls fail.
func (c *apiClient) startWatch(ctx context.Context, list apiRequest, version string, fail func(error)) error {
	uri, err := url.Parse(list.uri)
	if err != nil {
		return fmt.Errorf("repeat a watch: %w", err)
	}
	query := uri.Query()
	query.Del("sendInitialEvents")
	query.Del("resourceVersionMatch")
	query.Set("resourceVersion", version)
	list.uri = uri.Path + "?" + query.Encode()
	resp, err := c.sendRequest(ctx, list) //nolint:bodyclose // closed by the goroutine
	if err != nil {
		return err
	}
	go func() {
		defer resp.Body.Close()
		for lines := bufio.NewReaderSize(resp.Body, maxEventSize); ; {
			line, err := lines.ReadSlice('\n')
			if err != nil {
				fail(fmt.Errorf("a watch was closed: %w", err))
				return
			}
			if !bytes.HasPrefix(line, []byte(`{"type":"BOOKMARK"`)) {
				c.events.Add(1)
			}
		}
	}()
	return nil
}
