package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/answer"
)

// expectedTimeout limits the calls that are expected to get a response. A passing test never reaches it.
const expectedTimeout = 30 * time.Second

// reachCommand calls all URLs concurrently, each once and over a new connection. It prints a list with the result for
// each URL. An established connection alone does not count as a response, because a proxy may have accepted it.
func reachCommand(flags *flag.FlagSet) func(context.Context, []string, io.Writer) error {
	timeout := flags.Duration("timeout", 10*time.Second, "timeout of each call")
	expected := flags.Int("expect", 0, "start the timeout only when the calls to this many leading URLs have finished")
	return func(ctx context.Context, args []string, stdout io.Writer) error {
		if len(args) == 0 {
			return usageError{errors.New("reach: want at least one URL")}
		}
		targets := make([]*url.URL, len(args))
		for i, arg := range args {
			target, err := url.Parse(arg)
			if err != nil || target.Scheme != "http" && target.Scheme != "tcp" {
				return usageError{fmt.Errorf("reach: %q: want http://HOST:PORT/PATH or tcp://HOST:PORT/LINE", arg)}
			}
			targets[i] = target
		}
		return printJSON(stdout, reachAll(ctx, targets, *expected, *timeout))
	}
}

// reachAll gives the other calls more time than the expected ones have needed, however slow the machine is.
func reachAll(ctx context.Context, targets []*url.URL, expected int, timeout time.Duration) []answer.Reach {
	ctx, cancel := context.WithTimeout(ctx, expectedTimeout+timeout)
	defer cancel()
	results := make([]answer.Reach, len(targets))
	var leading, others sync.WaitGroup
	for i, target := range targets {
		reach, calls := reachHTTP, &others
		if target.Scheme == "tcp" {
			reach = reachTCP
		}
		if i < expected {
			calls = &leading
		}
		calls.Go(func() {
			var err error
			if results[i].Origin, err = reach(ctx, target); err != nil {
				results[i].Error = err.Error()
			}
		})
	}
	leading.Wait()
	defer time.AfterFunc(timeout, cancel).Stop()
	others.Wait()
	return results
}

// reachHTTP returns the server that responds to a GET request.
func reachHTTP(ctx context.Context, target *url.URL) (answer.Origin, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, target.String(), http.NoBody)
	if err != nil {
		return answer.Origin{}, err
	}
	response, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(request)
	if err != nil {
		return answer.Origin{}, err
	}
	defer response.Body.Close()
	server := answer.OriginOf(response.Header.Get)
	if server.Pod == "" {
		body, _ := io.ReadAll(response.Body) // it only describes the failure
		return server, fmt.Errorf("%s: %s", response.Status, body)
	}
	return server, nil
}

// reachTCP sends the URL's path as a line, and returns the server that echoes it.
func reachTCP(ctx context.Context, target *url.URL) (answer.Origin, error) {
	var dialer net.Dialer
	conn, err := dialer.DialContext(ctx, "tcp", target.Host)
	if err != nil {
		return answer.Origin{}, err
	}
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()
	got := exchangeLines(conn, target.Path, false, time.Time{})
	if got.Lines == 0 {
		return answer.Origin{}, fmt.Errorf("no echo: %s", got.Error)
	}
	return answer.ParseBanner(got.Banner)
}
