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

// reachCommand calls all URLs concurrently, each once and over a new connection. It prints a list with the server that
// responded to each URL, which is the zero value if none did. An established connection alone does not count, because a
// proxy may have accepted it.
func reachCommand(flags *flag.FlagSet) func(context.Context, []string, io.Writer) error {
	timeout := flags.Duration("timeout", 10*time.Second, "timeout of each call")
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
		ctx, cancel := context.WithTimeout(ctx, *timeout)
		defer cancel()
		servers := make([]answer.Origin, len(targets))
		var calls sync.WaitGroup
		for i, target := range targets {
			reach := reachHTTP
			if target.Scheme == "tcp" {
				reach = reachTCP
			}
			calls.Go(func() { servers[i] = reach(ctx, target) })
		}
		calls.Wait()
		return printJSON(stdout, servers)
	}
}

// reachHTTP returns the server that responds to a GET request.
func reachHTTP(ctx context.Context, target *url.URL) answer.Origin {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, target.String(), http.NoBody)
	if err != nil {
		return answer.Origin{}
	}
	response, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(request)
	if err != nil {
		return answer.Origin{}
	}
	defer response.Body.Close()
	return answer.OriginOf(response.Header.Get)
}

// reachTCP sends the URL's path as a line, and returns the server that echoes it.
func reachTCP(ctx context.Context, target *url.URL) answer.Origin {
	var dialer net.Dialer
	conn, err := dialer.DialContext(ctx, "tcp", target.Host)
	if err != nil {
		return answer.Origin{}
	}
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()
	got := exchangeLines(conn, target.Path, false, time.Time{})
	server, err := answer.ParseBanner(got.Banner)
	if err != nil || got.Lines == 0 {
		return answer.Origin{}
	}
	return server
}
