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

// loadDuration is the duration of one load.
const loadDuration = 700 * time.Millisecond

// load holds fortio's results and the Envoys' CPU time per request.
type load struct {
	p50      time.Duration
	qps      float64
	requests int64
	envoy    float64 // microseconds of CPU time
}

// fortioLoad returns the arguments with which fortio sends the next request as soon as it receives a response.
func fortioLoad(connections int, url string) []string {
	return []string{
		"load", "-quiet", "-loglevel", "error", "-c", strconv.Itoa(connections), "-qps", "0",
		"-t", loadDuration.String(), "-r", "0.000005", "-p", "50", "-json", "-", url,
	}
}

// Latency returns the median time of requests over one connection. Fortio runs fortio in the
// client pod and returns its output.
func Latency(ctx context.Context, fortio func(ctx context.Context, args ...string) (string, error), url string) (time.Duration, error) {
	report, err := fortio(ctx, fortioLoad(1, url)...)
	if err != nil {
		return 0, err
	}
	l, err := readLoad(report)
	return l.p50, err
}

// FortioServer returns the arguments with which fortio serves only HTTP on port 8080.
func FortioServer() []string {
	return []string{
		"server", "-http-port", "8080", "-grpc-port", "disabled", "-redirect-port", "disabled",
		"-tcp-port", "disabled", "-udp-port", "disabled", "-loglevel", "error",
	}
}

// readLoad reads fortio's report. It returns an error if any response was not a 200.
func readLoad(report string) (load, error) {
	var r struct {
		ActualQPS         float64
		RetCodes          map[string]int64
		DurationHistogram struct {
			Percentiles []struct{ Value float64 }
		}
	}
	if err := json.Unmarshal([]byte(report), &r); err != nil {
		return load{}, fmt.Errorf("read fortio's report: %w", err)
	}
	if len(r.DurationHistogram.Percentiles) == 0 || len(r.RetCodes) != 1 || r.RetCodes["200"] == 0 {
		return load{}, fmt.Errorf("fortio's answers were %v", r.RetCodes)
	}
	return load{
		p50: time.Duration(r.DurationHistogram.Percentiles[0].Value * float64(time.Second)),
		qps: r.ActualQPS, requests: r.RetCodes["200"],
	}, nil
}
