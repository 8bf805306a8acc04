package node

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"html"
	"os"
	"os/exec"
	"regexp"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/page"
	"github.com/portolan-mesh/portolan/scripts/harness/programtest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// A node's console shows a port with its pods, callers and calls. It lists a refused call and a hanging application in
// plain words, and their links lead to explanations that do not say that the call works.
func TestConsole(t *testing.T) {
	n := startNode(t, node.Options{})
	client := addClient(t, n, "client")
	addPod(t, n, multiPort("payments-1"))
	waitHealthy(t, n, 8080, 1)
	waitHealthy(t, n, 9090, 1)
	url := startConsole(t, n)
	// The calls continue, because rates cover only the last minute.
	const payments = "http://payments.aether.internal"
	load.Get(t, client, "-rate", "5", payments+":8080/")
	load.Get(t, client, "-rate", "5", payments+":7777/")
	load.Get(t, client, "-rate", "5", "-timeout", "500ms", payments+":9090/?hold=1h")
	body := awaitPage(t, url,
		`default/payments 8080 http 1/1 1 [0-9.]+/s 0 [0-9.]+ m?s [0-9.]+ m?s anyone`,
		`default/client → default/payments:7777 (no such port|no pod serves this name and port)`,
		`failing default/client → default/payments:9090 [a-z ;]*the client gave up before a response arrived`,
		`Latency, p95 [0-9.]+ m?s Slowest: default/payments:`,
		`Checks: (healthy|warning|failing)`)
	for _, port := range []string{"7777", "9090"} {
		link := regexp.MustCompile(`<a class="edge [^"]*" href="/(explain[^"]*port=` + port + `[^"]*)"`).FindStringSubmatch(body)
		if link == nil {
			t.Fatalf("the edge to port %s has no link to its explanation:\n%s", port, body)
		}
		awaitPage(t, url+html.UnescapeString(link[1]), `registrar explain default/client payments.aether.internal:`+port+` fails `)
	}
	for namespaces, hasCalls := range map[string]bool{"": true, "other,default": true, "other": false} {
		if calls := readScopedCalls(t, n, namespaces); calls == nil || (len(calls) > 0) != hasCalls {
			t.Errorf("--namespaces=%s: got the calls %#v", namespaces, calls)
		}
	}
}

// readScopedCalls takes a reading as the kubectl plugin does. The result is nil if Envoy did not respond.
func readScopedCalls(t *testing.T, n *node.Node, namespaces string) []struct{ Service string } {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), n.Binary("registrar"), "console", "--node", "-o", "json", "--gzip", "--namespaces="+namespaces).Output()
	if err != nil {
		t.Fatal(err)
	}
	text, err := gzip.NewReader(bytes.NewReader(out))
	if err != nil {
		t.Fatal(err)
	}
	var reading struct{ Calls []struct{ Service string } }
	if err := json.NewDecoder(text).Decode(&reading); err != nil {
		t.Fatal(err)
	}
	return reading.Calls
}

// awaitPage waits until the text of a console page matches all patterns, and returns its HTML.
func awaitPage(t *testing.T, url string, patterns ...string) (body string) {
	t.Helper()
	wait.Within(t, readyTimeout, func() string {
		body = scrapeMetrics(t, url)
		text := page.ExtractText(body)
		for _, pattern := range patterns {
			if !regexp.MustCompile(pattern).MatchString(text) {
				return "no " + pattern + " in\n" + text
			}
		}
		return ""
	})
	return body
}

// startConsole serves the console of a node until the test ends, and returns its address.
func startConsole(t *testing.T, n *node.Node) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), n.Binary("registrar"), "console", "--node", "--address=127.0.0.1:0")
	cmd.Stderr = os.Stderr
	return wait.Output(t, readyTimeout, programtest.StartCommand(t, cmd).Log, `\Ahttp://\S+/`)
}
