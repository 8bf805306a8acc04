package quickstart

import (
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/apiservertest"
	"github.com/portolan-mesh/portolan/scripts/harness/page"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const (
	curlFromWeb    = "kubectl -n shop exec deploy/web -- curl -sS "
	curlFromClient = "kubectl -n shop exec deploy/client -- curl -sS "
	canaryHeader   = "-H 'x-canary: true' "
)

// followTutorial runs every step of the tutorial, and checks what its text says about the results.
func (r reader) followTutorial(t *testing.T) {
	t.Helper()
	tutorial := readDocument(t, "docs/start/tutorial.md")
	installCRDs := tutorial.take(t, "## Before you begin")
	installCRDs.script = apiservertest.ReplaceGatewayURLs(t, installCRDs.script)
	r.runStep(t, installCRDs)
	r.runSection(t, tutorial, "## Deploy the application")
	const listPods = "kubectl -n shop get pods -o jsonpath='{.items[*].status.containerStatuses[*].containerID}'"
	containers := r.run(t, listPods)
	r.runSection(t, tutorial, "## Add it to the mesh")
	r.run(t, listPods, "^"+regexp.QuoteMeta(containers)+"$")

	wantPatterns(t, r.runStep(t, tutorial.take(t, "## See the calls")), `\nweb +80→8080 +http +1/1 +[1-9][0-9.]* +0 `)
	console := r.openTerminal(t, tutorial.take(t, "## See the calls").script)
	address := console.awaitOutput(t, `http://127\.0\.0\.1:\d+/`)
	awaitConsole(t, address, "payments")
	pauseForPictures(t, 2*time.Minute)
	takePicture(t, address, "tutorial-map")

	r.runSection(t, tutorial, "## Release a canary")
	if !*screenshots {
		r.checkSplit(t)
		r.checkRetries(t)
		r.checkTimeouts(t)
	}
	pauseForPictures(t, 4*time.Minute)

	r.findSlowService(t, tutorial)
	awaitConsole(t, address, `Slowest:.*shop/payments-v2:80\b`)
	pauseForPictures(t, time.Minute)
	takePicture(t, address, "tutorial-slow")
	r.runSection(t, tutorial, "## Roll the canary back")
	r.checkRollback(t)

	r.runSection(t, tutorial, "## Restrict the callers")
	r.checkAccess(t)
	console.interrupt(t)

	r.runStep(t, tutorial.take(t, "## Take the application out of the mesh"))
	r.checkOutsideMesh(t)
	r.runSection(t, tutorial, "## Take the application out of the mesh")
	r.run(t, "kubectl get serviceendpoints,httproutes -A", "^No resources found\n$")
	checkHelmCommands(t, tutorial.take(t, "## Remove the mesh"))
	tutorial.wantFinished(t)
}

// awaitConsole waits until the console's overview, read from outside the lab, matches the pattern.
func awaitConsole(t *testing.T, address, pattern string) {
	t.Helper()
	want := regexp.MustCompile(pattern)
	wait.Within(t, time.Minute, func() string {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, address, nil)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			return err.Error()
		}
		defer func() { _ = resp.Body.Close() }()
		if body, err := io.ReadAll(resp.Body); err != nil || resp.StatusCode != http.StatusOK || !want.Match(body) {
			return fmt.Sprintf("%s, %v:\n%s", resp.Status, err, body)
		}
		return ""
	})
}

// countCanary sends n requests from web to payments, and returns how many the canary has served. All must succeed.
func (r reader) countCanary(t *testing.T, flags string, n int) int {
	t.Helper()
	out := r.run(t, fmt.Sprintf("%s%s 'http://payments/env?[1-%d]'", curlFromWeb, flags, n))
	if served := strings.Count(out, `"HOSTNAME=payments-`); served != n {
		t.Fatalf("curl %s: payments has served %d of %d requests", flags, served, n)
	}
	return strings.Count(out, `"HOSTNAME=payments-v2-`)
}

// checkSplit checks that the canary gets all reads and writes with the header, and a tenth of those without it.
func (r reader) checkSplit(t *testing.T) {
	t.Helper()
	for _, method := range []string{"-X GET", "-X POST"} {
		if got := r.countCanary(t, canaryHeader+method, 50); got != 50 {
			t.Errorf("%s: the canary got %d of 50 requests with the header", method, got)
		}
		if got := r.countCanary(t, method, 1000); got < 50 || got > 150 { // five standard deviations
			t.Errorf("%s: the canary got %d of 1000 requests, want about 100", method, got)
		}
	}
}

// checkRetries counts the attempts for a request that gets a 503, in the servers' own metrics.
func (r reader) checkRetries(t *testing.T) {
	t.Helper()
	total := 0
	for _, c := range []struct {
		flags    string
		attempts int
	}{{"-X GET", 3}, {"-X POST", 1}, {canaryHeader + "-X POST", 1}} {
		r.run(t, curlFromWeb+c.flags+" -i http://payments/status/503", "^HTTP/1.1 503")
		total += c.attempts
		r.run(t, `for pod in $(kubectl -n shop get pods -l 'app in (payments, payments-v2)' -o name); do
				kubectl -n shop exec "$pod" -- curl -sS http://127.0.0.1:9100/metrics
			done | awk '$1 == "http_requests_total{status=\"503\"}" { sum += $2 } END { print "attempts:", sum }'`,
			fmt.Sprintf("attempts: %d\n", total))
	}
}

// checkTimeouts checks that each match has a timeout. podinfo delays the response to a POST only after its headers, so
// the timeout cuts off the body.
func (r reader) checkTimeouts(t *testing.T) {
	t.Helper()
	for _, header := range []string{"", canaryHeader} {
		r.run(t, curlFromWeb+header+"-i http://payments/delay/4", "^HTTP/1.1 504", "route timeout")
		r.run(t, curlFromWeb+header+"-X POST http://payments/chunked/4 || true", `curl: \(18\) transfer closed`)
	}
}

// findSlowService checks that top lists the canary first, and that tap prints the page's lines until Ctrl-C.
func (r reader) findSlowService(t *testing.T, tutorial *document) {
	t.Helper()
	const heading = "## Find a slow service"
	r.runStep(t, tutorial.take(t, heading))
	table := r.runStep(t, tutorial.take(t, heading))
	wantPatterns(t, table, `OPEN +BYTES/s\npayments-v2 +80→8080 `)
	for service, wantSlow := range map[string]bool{"payments-v2": true, "web": false, "payments": false} {
		row := regexp.MustCompile(`\n` + service + ` +80→8080(?: +\S+){5} +([0-9.]+)`).FindStringSubmatch(table)
		if row == nil {
			t.Fatalf("top has no median for %s", service)
		}
		if median, err := strconv.ParseFloat(row[1], 64); err != nil || median > 500 != wantSlow {
			t.Errorf("the median of %s is %s ms, want slow: %t", service, row[1], wantSlow)
		}
	}

	s := tutorial.take(t, heading)
	tap := r.openTerminal(t, s.script)
	wait.Within(t, commandTimeout, func() string {
		if out := tap.readOutput(t); len(s.listMissingLines(out)) > 0 {
			return "tap has not printed the page's lines:\n" + out
		}
		return ""
	})
	tap.interrupt(t)
	t.Logf("%s\n%s", s.script, tap.readOutput(t))
}

// checkRollback checks that only requests with the header still reach the canary.
func (r reader) checkRollback(t *testing.T) {
	t.Helper()
	wait.Within(t, time.Minute, func() string {
		if got := r.countCanary(t, "-X GET", 100); got > 0 {
			return fmt.Sprintf("the canary still got %d of 100 reads", got)
		}
		return ""
	})
	if got := r.countCanary(t, "-X POST", 200); got > 0 {
		t.Errorf("the canary still got %d of 200 writes", got)
	}
	if r.countCanary(t, canaryHeader, 1) != 1 {
		t.Error("a request with the header does not reach the canary")
	}
}

// checkOrder sends an order through web and payments, and reads it from the cache.
func (r reader) checkOrder(t *testing.T) {
	t.Helper()
	// web reports a failure of payments in the body.
	r.run(t, curlFromClient+"-d coffee http://web/echo", `^\[\s*""\s*\]$`)
	r.run(t, curlFromWeb+"http://payments/cache/order", "^coffee$")
}

// checkAccess checks that each of the three rules refuses other callers, and that orders still pass.
func (r reader) checkAccess(t *testing.T) {
	t.Helper()
	// The page has waited for one pod of payments. The other pods may be on the other node.
	r.run(t, "until "+curlFromClient+"-i http://payments-v2/ | grep '^HTTP/1.1 403'; do sleep 1; done")
	const ping = "kubectl -n shop exec deploy/%s -- sh -c '{ echo PING; sleep 1; } | nc cache 6379 || true'"
	wait.For(t, func() string { return regexp.MustCompile("PONG").FindString(r.run(t, fmt.Sprintf(ping, "web"))) })
	r.run(t, fmt.Sprintf(ping, "payments"), "PONG")
	r.run(t, curlFromClient+"-i http://payments/", "^HTTP/1.1 403")
	r.checkOrder(t)
}

// checkOutsideMesh checks that the application works without the label, and that new connections have no identity.
func (r reader) checkOutsideMesh(t *testing.T) {
	t.Helper()
	wait.Within(t, time.Minute, func() string {
		if out := r.run(t, curlFromClient+"http://payments/headers"); !strings.Contains(out, "User-Agent") || strings.Contains(out, "spiffe") {
			return "payments responds with\n" + out
		}
		return ""
	})
	r.checkOrder(t)
}

// checkHelmCommands checks that the step starts the commands that scripts/test/chart runs. Helm has not installed the
// mesh in this lab.
func checkHelmCommands(t *testing.T, s step) {
	t.Helper()
	tested, err := page.Script(repo.Path("docs/operate/uninstall.md"), "## Remove the mesh")
	if err != nil || !strings.HasPrefix(tested, s.script) {
		t.Errorf("the tutorial uninstalls with\n%s\nand docs/operate/uninstall.md with (%v)\n%s", s.script, err, tested)
	}
}
