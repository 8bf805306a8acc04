// Package admin is the client of an Envoy's admin interface on a Unix socket.
package admin

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/host/unixsocket"
)

const (
	// requestTimeout limits one request, including the time to read the response.
	requestTimeout = 5 * time.Second
	// maxStatsSize limits a response that is parsed in memory. A node's pods have a few thousand ports at most.
	maxStatsSize = 16 << 20
)

// Socket is the path of an Envoy's admin socket. Each request uses a new connection.
type Socket string

// Name returns the socket's file name without its extension. In a cluster, that is the name of the data plane pod.
func (s Socket) Name() string { return strings.TrimSuffix(filepath.Base(string(s)), ".sock") }

// Stats returns the counters and gauges whose names match the regular expression.
func (s Socket) Stats(ctx context.Context, filter string) (map[string]int, error) {
	return s.readStats(ctx, "/stats?filter="+url.QueryEscape(filter))
}

// UsedCounters returns the counters that Envoy has updated and whose names match the regular expression.
func (s Socket) UsedCounters(ctx context.Context, filter string) (map[string]int, error) {
	return s.readStats(ctx, "/stats?usedonly&type=Counters&filter="+url.QueryEscape(filter))
}

// OpenPrometheus returns the statistics whose names match the regular expression, in the Prometheus text
// format. The caller closes the result.
func (s Socket) OpenPrometheus(ctx context.Context, filter string) (io.ReadCloser, error) {
	return s.sendRequest(ctx, http.MethodGet, "/stats/prometheus?filter="+url.QueryEscape(filter))
}

// Post sends a command, such as /drain_listeners.
func (s Socket) Post(ctx context.Context, path string) error {
	body, err := s.sendRequest(ctx, http.MethodPost, path)
	if err != nil {
		return err
	}
	defer func() { _ = body.Close() }()
	_, err = io.Copy(io.Discard, body)
	return err
}

func (s Socket) readStats(ctx context.Context, path string) (map[string]int, error) {
	body, err := s.sendRequest(ctx, http.MethodGet, path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = body.Close() }()
	return parseStats(io.LimitReader(body, maxStatsSize))
}

// sendRequest returns the body of a successful response. The caller closes it.
func (s Socket) sendRequest(ctx context.Context, method, path string) (io.ReadCloser, error) {
	req, err := http.NewRequestWithContext(ctx, method, "http://envoy"+path, nil)
	if err != nil {
		return nil, err
	}
	client := unixsocket.Client(string(s))
	client.Timeout = requestTimeout
	resp, err := client.Do(req)
	if err != nil {
		return nil, fmt.Errorf("admin interface of Envoy: %w", err)
	}
	if resp.StatusCode != http.StatusOK {
		_ = resp.Body.Close()
		return nil, fmt.Errorf("admin interface %s of Envoy returned %s for %s", string(s), resp.Status, path)
	}
	return resp.Body, nil
}

// parseStats parses lines of the form "NAME: NUMBER". Any other line is an error: a drain must not treat a
// statistic that it cannot read as zero.
func parseStats(text io.Reader) (map[string]int, error) {
	stats := map[string]int{}
	lines := bufio.NewScanner(text)
	for lines.Scan() {
		name, value, _ := strings.Cut(lines.Text(), ": ")
		n, err := strconv.Atoi(value)
		if err != nil {
			return nil, fmt.Errorf("parse Envoy statistic %q: %w", lines.Text(), err)
		}
		stats[name] = n
	}
	if err := lines.Err(); err != nil {
		return nil, fmt.Errorf("read Envoy statistics: %w", err)
	}
	return stats, nil
}
