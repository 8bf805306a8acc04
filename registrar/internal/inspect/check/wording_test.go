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
	"github.com/portolan-mesh/portolan/scripts/harness/checktext"
)

func listMessages(findings []Finding) (texts []string) {
	for _, f := range findings {
		texts = append(texts, f.String())
	}
	return texts
}

// printUnfolded returns the output of `check --verbose`, with one line for each finding.
func printUnfolded(t *testing.T, results ...Result) string {
	t.Helper()
	var out strings.Builder
	if err := NewReport(results).Print(&out, true); err != nil {
		t.Fatal(err)
	}
	wantShortChains(t, out.String())
	return checktext.Unfold(out.String())
}

// separator matches a colon or semicolon between clauses, and the quotations and parentheses that can hide one.
var separator = regexp.MustCompile("[:;] |`[^`]*`|\"(?:[^\"\\\\]|\\\\.)*\"|\\([^()]*\\)")

// countSeparators returns the number of colons and semicolons that chain a text's clauses.
func countSeparators(text string) int {
	return len(slices.DeleteFunc(separator.FindAllString(text, -1), func(match string) bool { return match != ": " && match != "; " }))
}

// wantShortChains fails for each line of the output whose message has more than one colon or semicolon, and for a long headline.
func wantShortChains(t *testing.T, out string) {
	t.Helper()
	if headline, _, _ := strings.Cut(out, "\n"); len(strings.Fields(headline)) > maxHeadlineWords || countSeparators(headline) > 2 {
		t.Errorf("the headline is too long: %s", headline)
	}
	label := regexp.MustCompile(`^\w+: |  (FAILED|warning|note|detail|fix): `)
	for line := range strings.Lines(out) {
		if countSeparators(label.ReplaceAllString(line, " ")) > 1 {
			t.Errorf("this line chains several clauses: %s", line)
		}
	}
}

// wantOutput checks the start of each line after the headline that matches a pattern. Runs of white space count as one space.
func wantOutput(t *testing.T, f NodeFacts, pattern string, want ...string) {
	t.Helper()
	_, out, _ := strings.Cut(printUnfolded(t, f.Check()...), "\n")
	var got []string
	selected := regexp.MustCompile(pattern)
	for line := range strings.Lines(out) {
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
		fmt.Sprintf("%d passed, 1 not tested", len(NodeFacts{}.Check())-1))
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
	const failed = "calls warning: shop/web port 80: "
	wantOutput(t, newFailingCalls(outcome.NoReadyPod), "^calls", failed+"no ready pod (20 of 20 calls failed, from shop/a): the port has a ready pod now: repeat the call")
	wantOutput(t, newFailingCalls(outcome.ServerError), "^calls", failed+"the application returned an error")
}

func TestOnePlaintextConnection(t *testing.T) {
	t.Parallel()
	wantOutput(t, NodeFacts{Plaintext: []status.PlaintextCount{{Service: "shop/web", Port: 80, Admitted: 1}}}, "^plaintext ok", "plaintext ok 1 connection from")
}
