package node

import (
	"fmt"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/page"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// watchedCaller calls a port in one way, and counts its limited requests.
type watchedCaller struct {
	name    string
	send    sender
	limited atomic.Int64
}

func (c *watchedCaller) sendCounted() string {
	got := c.send()
	if strings.HasSuffix(got, "rate limited") {
		c.limited.Add(1)
	}
	return got
}

// listWatchedCallers returns callers with HTTP and gRPC. The node carries the calls to the pod's IP as raw TCP.
func (s limitScene) listWatchedCallers(t *testing.T, server limitedServer) []*watchedCaller {
	t.Helper()
	return []*watchedCaller{
		{name: "web", send: server.openFrom(t, s.web)},
		{name: "cli", send: httpCall{from: s.cli, address: podAddress(server.Pod, 8080)}.open(t)},
		{name: "batch", send: httpCall{from: s.batch, address: server.service.Address(90)}.openGRPC(t)},
		{name: "cron", send: httpCall{from: s.cron, address: podAddress(server.Pod, 9090)}.openGRPC(t)},
	}
}

// topReader runs top while the callers are busy.
type topReader struct {
	runPlugin func(args ...string) []byte
	callers   []*watchedCaller
}

// await keeps the callers busy until the output of top matches all patterns, and returns it.
func (r topReader) await(t *testing.T, args string, patterns ...string) (out string) {
	t.Helper()
	done, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		for {
			select {
			case <-done:
				return
			case <-time.After(50 * time.Millisecond):
				for _, c := range r.callers {
					c.sendCounted()
				}
			}
		}
	}()
	defer func() { close(done); <-stopped }()
	wait.Within(t, readyTimeout, func() string {
		out = string(r.runPlugin(append([]string{"top", "-n", shop, "--interval=1s"}, strings.Fields(args)...)...))
		for _, pattern := range patterns {
			if !regexp.MustCompile(pattern).MatchString(out) {
				return fmt.Sprintf("no %s in top %s:\n%s", pattern, args, out)
			}
		}
		return ""
	})
	return out
}

// checkWatchedLimit checks that every tool shows each limited request once, as a refusal with its reason.
func (s limitScene) checkWatchedLimit(t *testing.T) {
	t.Parallel()
	const reason = "over the port's rate limit"
	server := s.addLimited(t, "watched", map[string]string{annotation.KeyRateLimit: "8080 each=1; 9090 each=1; 9090=1000 dry-run"})
	s.ApplyRoute(t, routeOn(server.service, 80), sendTo(80, "watched"))
	callers, tap := s.listWatchedCallers(t, server), startTap(t, s.node, "watched")
	top := topReader{installPlugin(t, s.node), callers}
	var rows []string
	for _, c := range callers {
		rows = append(rows, `shop/`+c.name+` .*\n  .*refused: `+reason)
	}
	out := top.await(t, "watched --by=caller", rows...)
	out += top.await(t, "watched --by=pod", `8080 .* 0 .*\n  .*[0-9.]+/s refused: `+reason, `9090 .*\n  .*/s refused: `+reason)
	out += top.await(t, "watched --routes", `spec.rules\[0\].*\n  .*refused: `+reason)
	if strings.Contains(out, "failed:") || strings.Contains(out, "access rule") {
		t.Errorf("top blames something else:\n%s", out)
	}
	tap.awaitLine(t, `in shop/cli -> \S+:8080 POST / 429 rate limited`)
	tap.awaitLine(t, `in shop/batch -> \S+:9090 gRPC \S+ ResourceExhausted rate limited`)

	totals, counts := []string{`rate limit 8080 each=1`, `rate limit dry run 9090=1000 dry-run`}, []string{`rate limit: 8080 each=1 \(`}
	for _, c := range callers {
		totals = append(totals, fmt.Sprintf(`shop/%s shop/watched:\d+ (as \S+ )?%s \S+ %d `, c.name, reason, c.limited.Load()))
		counts = append(counts, fmt.Sprintf(`ns/shop/sa/%s +allowed +(\d+ passed, )?%d rate limited`, c.name, c.limited.Load()))
	}
	text := page.ExtractText(awaitPage(t, startConsole(t, s.node)+"service?all=1&name=shop/watched", totals...))
	if n := len(regexp.MustCompile(reason+` \S+ \d+ `).FindAllString(text, -1)); n != len(callers) {
		t.Errorf("the console lists %d refusals for %d callers:\n%s", n, len(callers), text)
	}
	awaitInspected(t, s.node, "access -n shop watched", 0, counts...)
	nodetest.AwaitMetric(t, int(callers[0].limited.Load()), "portolan_rate_limited_requests_total",
		`reporter="destination"`, `source_service="web"`, `destination_service="watched"`, `port="8080"`, `dry_run="false"`)
}

// checkWatchedFault checks that aborts are failures for any status, and that the console shows the fault.
func (s limitScene) checkWatchedFault(t *testing.T) {
	t.Parallel()
	const reason = "an injected fault aborted the request"
	server := s.addLimited(t, "broken", map[string]string{annotation.KeyPorts: "8080,9090=h2"})
	callers, tap := s.listWatchedCallers(t, server), startTap(t, s.node, "broken")
	top := topReader{installPlugin(t, s.node), callers}
	var rows []string
	for _, c := range callers {
		rows = append(rows, `shop/`+c.name+` .*\n  failed: `+reason)
	}
	setFaults := func(status int) {
		entry := fmt.Sprintf("from=mesh abort=%d until=%s", status, time.Now().Add(time.Hour).Format(time.RFC3339))
		s.AnnotatePod(t, server.Pod, map[string]string{annotation.KeyFault: "8080 " + entry + "; 9090 " + entry})
	}
	for _, status := range []int{400, 403, 429, 599} {
		setFaults(status)
		callers[0].send.awaitFirst(t, fmt.Sprint(status, " injected fault"))
		if out := top.await(t, "broken --by=caller", rows...); strings.Contains(out, "refused:") || strings.Contains(out, "returned an error") {
			t.Errorf("top blames something else for %d:\n%s", status, out)
		}
	}
	top.await(t, "broken --by=pod", `8080 .* 100\.0 .*\n  `+reason+"; injected fault 8080", `9090 .* 100\.0 .*\n  `+reason)
	tap.awaitLine(t, `in shop/cli -> \S+:8080 POST / 403 injected fault`)
	awaitInspected(t, s.node, "access -n shop broken", 0, `ns/shop/sa/cron +allowed +\d+ passed(, last seen[^\n]*|, connected)?\n`)
	awaitPage(t, startConsole(t, s.node)+"service?name=shop/broken", `injected fault 8080 from=mesh abort=599 percent=100 until=`)
}
