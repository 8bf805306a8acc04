package check

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// wantOutput checks the start of each line of `registrar check` that matches a pattern. Runs of white space count as one
// space.
func wantOutput(t *testing.T, f NodeFacts, pattern string, want ...string) {
	t.Helper()
	var out strings.Builder
	if err := Print(&out, f.Check()); err != nil {
		t.Fatal(err)
	}
	var got []string
	selected := regexp.MustCompile(pattern)
	for line := range strings.Lines(out.String()) {
		if line = strings.Join(strings.Fields(line), " "); selected.MatchString(line) {
			got = append(got, line)
		}
	}
	if !slices.EqualFunc(got, want, strings.HasPrefix) {
		t.Errorf("got the lines %q, want %q", got, want)
	}
}

// A check that could not run says so, and the summary does not count it as passed.
func TestUntestedChecks(t *testing.T) {
	t.Parallel()
	wantOutput(t, NodeFacts{}, "not tested", "probes not tested, because no pod of this node has a packet filter",
		fmt.Sprintf("healthy: %d passed, 1 not tested", len(NodeFacts{}.Check())-1))
	wantOutput(t, NodeFacts{SocketLB: SocketLBTest{Err: errors.New("no namespace")}}, "^socket", "socket load balancing warning: not tested: no namespace")
	wantOutput(t, NodeFacts{Status: status.Document{Node: "node1"}, Protocols: ProtocolFacts{Err: errors.New("no BPF")}}, "^protocols",
		"protocols warning: node1 cannot observe which ports carry HTTP: no BPF")
}

// A lost token that no pod depends on yet is described as a future failure.
func TestProbeWarning(t *testing.T) {
	t.Parallel()
	wantOutput(t, NodeFacts{Probe: ProbeTest{Pod: "shop/web-1", Err: errors.New("no token")}}, "^probes",
		"probes warning: with an access rule, the kubelet's probes fail on ports that refuse plaintext: shop/web-1: no token")
}

// A warning about failed calls names the failure, and then why it does not fail the check.
func TestCallWarnings(t *testing.T) {
	t.Parallel()
	const failed = "calls warning: shop/web port 80: all recent calls from shop/a failed: "
	wantOutput(t, newFailingCalls(outcome.NoReadyPod), "^calls", failed+"no ready pod; the port has a ready pod now: repeat the call")
	wantOutput(t, newFailingCalls(outcome.ServerError), "^calls", failed+"the application returned an error")
}
