// Package traffic compares requests from pod to pod that are sent directly, through the
// mesh, and through Envoys with a hand-written configuration of the same hops.
package traffic

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"time"
)

const (
	// loadDuration is the duration of one load.
	loadDuration = 500 * time.Millisecond
	// manyConnections saturate an Envoy with two workers.
	manyConnections = 16
)

// Fortio runs fortio in a client pod and returns its output.
type Fortio func(ctx context.Context, args ...string) (string, error)

// Load is a number of clients that each send their next request as soon as they have a response.
type Load struct {
	name string
	// format prints a value with its unit.
	format    string
	clients   int
	keepAlive bool
}

// OneConnection returns the load that measures latency.
func OneConnection() Load {
	return Load{name: "latency of one connection", format: "%.3f ms", clients: 1, keepAlive: true}
}

// OpenConnections returns the load that measures throughput.
func OpenConnections() Load {
	return Load{name: fmt.Sprintf("requests over %d connections", manyConnections), format: "%.0f/s", clients: manyConnections, keepAlive: true}
}

// NewConnections returns the load that opens a connection for each request.
func NewConnections() Load {
	return Load{name: fmt.Sprintf("new connections of %d clients", manyConnections), format: "%.0f/s", clients: manyConnections}
}

// isRate reports whether the load saturates the path, so that its rate matters and not its latency.
func (l Load) isRate() bool { return l.clients > 1 }

// result holds fortio's results and the Envoys' CPU time per request.
type result struct {
	p50, envoy time.Duration
	qps        float64
	requests   int64
}

// send sends the load. It resolves a hostname only once, so that a new connection costs the same by name and by address.
func (l Load) send(ctx context.Context, fortio Fortio, url string) (result, error) {
	report, err := fortio(ctx, "load", "-quiet", "-loglevel", "error", "-c", strconv.Itoa(l.clients), "-keepalive="+strconv.FormatBool(l.keepAlive),
		"-no-reresolve", "-qps", "0", "-t", loadDuration.String(), "-r", "0.000005", "-p", "50", "-json", "-", url)
	if err != nil {
		return result{}, err
	}
	return readResult(report)
}

// Latency returns the median time of requests over one connection.
func Latency(ctx context.Context, fortio Fortio, url string) (time.Duration, error) {
	r, err := OneConnection().send(ctx, fortio, url)
	return r.p50, err
}

// FortioServer returns the arguments with which fortio serves only HTTP on port 8080.
func FortioServer() []string {
	return []string{
		"server", "-http-port", "8080", "-grpc-port", "disabled", "-redirect-port", "disabled",
		"-tcp-port", "disabled", "-udp-port", "disabled", "-loglevel", "error",
	}
}

// readResult reads fortio's report. It returns an error if any response was not a 200.
func readResult(report string) (result, error) {
	var r struct {
		ActualQPS         float64
		RetCodes          map[string]int64
		DurationHistogram struct {
			Percentiles []struct{ Value float64 }
		}
	}
	if err := json.Unmarshal([]byte(report), &r); err != nil {
		return result{}, fmt.Errorf("read fortio's report: %w", err)
	}
	if len(r.DurationHistogram.Percentiles) == 0 || len(r.RetCodes) != 1 || r.RetCodes["200"] == 0 {
		return result{}, fmt.Errorf("fortio's answers were %v", r.RetCodes)
	}
	return result{
		p50: time.Duration(r.DurationHistogram.Percentiles[0].Value * float64(time.Second)),
		qps: r.ActualQPS, requests: r.RetCodes["200"],
	}, nil
}
