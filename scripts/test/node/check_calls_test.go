package node

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// `registrar check` fails while calls fail because of the configuration, and stops failing as soon as the port is fixed
// or the service is deleted. Errors of the application are a warning.
func TestCheckReportsCalls(t *testing.T) {
	n := startNode(t, node.Options{})
	client := addClient(t, n, "client")
	// awaitCalls repeats a call, unless path is empty, until the check prints want.
	awaitCalls := func(path, want string) {
		t.Helper()
		wait.Within(t, readyTimeout, func() string {
			if path != "" {
				_, _ = client.Curl(t.Context(), "http://payments.aether.internal:8080"+path) // the check reports the outcome
			}
			type result struct {
				Name, Found        string
				Problems, Warnings []string
			}
			results := nodetest.QueryRegistrar[[]result](t, n, "check")
			r := results[slices.IndexFunc(results, func(r result) bool { return r.Name == "calls" })]
			if got := fmt.Sprintf("problems %s, warnings %s, %s", r.Problems, r.Warnings, r.Found); !strings.Contains(got, want) {
				return fmt.Sprintf("got %q, want %q", got, want)
			}
			return ""
		})
	}
	const failed = "default/payments port 8080: "
	awaitCalls("", "problems [], warnings [], no recent calls")
	spec := paymentsPod("payments-1", "8080")
	spec.Servers = nil
	server := addPod(t, n, spec)
	awaitCalls("/", "problems ["+failed+"no ready pod")

	_, err := server.Serve(t.Context(), node.Server{Container: "app", Listen: []string{"http:8080"}})
	must(t, err)
	awaitCalls("", "problems [], warnings ["+failed+"no ready pod")
	awaitCalls("", "from default/client): the port has a ready pod now")
	awaitCalls("/", "problems [], warnings [], recent calls succeeded")
	awaitCalls("/status/500", "problems [], warnings ["+failed+"the application returned an error")
	// The quick start calls a port that no pod declares, and then expects check to pass.
	wait.Until(t, "the call to port 7777 is counted", func() bool {
		_, _ = client.Curl(t.Context(), "http://payments.aether.internal:7777/")
		return strings.Contains(string(nodetest.QueryRegistrar[json.RawMessage](t, n, "console", "--node")), ":7777")
	})
	if problems := nodetest.ListProblems(t, n); strings.Contains(problems, "7777") {
		t.Errorf("check fails with %s", problems)
	}

	removePod(t, server)
	awaitCalls("/", ": the service has no pods in the mesh now")
}
