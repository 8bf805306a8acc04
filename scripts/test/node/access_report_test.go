package node

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// A dry run refuses nobody and closes no connection. The report and the metrics show whom it would refuse. The command
// that --propose prints then refuses nobody who got through, by any way in, and refuses everybody else.
func TestAccessReport(t *testing.T) {
	c := startServicesCluster(t)
	callers := map[string]*node.Pod{}
	for _, name := range []string{"a", "b", "c", "session"} {
		spec := node.PodSpec{Name: name, Annotations: map[string]string{"endpoint.aether.io/ports": "none"}}
		callers[name] = c.addEdited(t, spec, func(p *corev1.Pod) { p.Spec.ServiceAccountName = name })
	}
	scraper := c.addOutsider(t, "scraper")
	spec := paymentsPod("payments-1", "8080,5432=tcp", "http:8080", "tcp:5432", "tcp:9100")
	spec.Annotations[annotation.KeyAllow] = "8080=ns/shop/sa/a ns/shop/sa/b; 5432=mesh; 9100=anyone"
	spec.Annotations[annotation.KeyDryRun] = "8080=ns/shop/sa/a; 5432=ns/shop/sa/a; *=mesh"
	server := c.addEdited(t, spec, func(*corev1.Pod) {})
	at := func(number uint16) string { return netip.AddrPortFrom(server.IP(), number).String() }
	web := c.addService(t, "payments", server)
	nodetest.AwaitCaptured(t, callers["a"], server)
	nodetest.AwaitCaptured(t, callers["session"], server)

	// Only Envoy's periodic reports show this caller, because its only call does not complete.
	session := openReportedSession(t, callers["session"], at(5432))
	plaintextSession := openReportedSession(t, scraper, at(9100))
	passing := []route{
		{callers["a"], "payments.shop.aether.internal:8080", probeByCurl},
		{callers["a"], at(5432), probeTCP},
		{callers["b"], web.Address(80), probeHTTP},
		{scraper, at(9100), probeTCP},
	}
	for _, r := range passing {
		awaitProbe(t, r, true)
	}
	if got, err := callers["c"].Curl(t.Context(), "http://payments.shop.aether.internal:8080/"); err != nil || got.Status != 403 {
		t.Fatalf("c got %v, %v", got, err)
	}
	awaitRefused(t, scraper, at(8080))

	plaintext := regexp.QuoteMeta(scraper.IP().String()) + " in plaintext"
	awaitAccessText(t, c.node, `(?s)^shop/payments, calls since .*`+
		`port 81→5432: 5432=mesh \(inbound.aether.io/allow on the pod\)\s+dry run: 5432=ns/shop/sa/a \(inbound.aether.io/dry-run on the pod\)\s+`+
		`ns/shop/sa/a +allowed +\d+ passed[^\n]*\s+ns/shop/sa/session +would be refused +connected\s+port 80→8080: [^\n]*\s+dry run: [^\n]*\s+`+
		`ns/shop/sa/a +allowed +\d+ passed[^\n]*\s+ns/shop/sa/b +would be refused +\d+ passed[^\n]*\s+ns/shop/sa/c +refused +1 refused, last seen <?\d+m ago\s+`+
		plaintext+` +refused +1 refused, last seen <?\d+m ago\s+port 9100: .*`+plaintext+` +would be refused +\d+ passed, connected`)
	readSince := func() string { return nodetest.QueryRegistrar[struct{ Since string }](t, c.node, "access").Since }
	if first, second := readSince(), readSince(); first == "" || first != second {
		t.Errorf("one Envoy has counted since %q, and then since %q", first, second)
	}
	checkAccessMetrics(t)
	session.echo(t)
	plaintextSession.echo(t)

	kubectlArgs := readProposal(t, c.node, fmt.Sprintf("5432=ns/shop/sa/a ns/shop/sa/session; 8080=ns/shop/sa/a ns/shop/sa/b; 9100=%s/32; *=none", scraper.IP()))
	late := []route{{callers["b"], web.Address(81), probeTCP}, {scraper, netip.AddrPortFrom(server.IPs()[1], 9100).String(), probeTCP}}
	for _, r := range late {
		awaitProbe(t, r, true)
	}
	c.Kubectl(t, kubectlArgs...)
	for _, r := range late {
		awaitProbe(t, r, false)
	}
	for _, r := range append(passing, route{callers["session"], at(5432), probeTCP}) {
		if _, err := r.probe(t.Context(), r.from, r.address); err != nil {
			t.Errorf("the proposed rule refuses %s at %s: %v", r.from.Spec.Name, r.address, err)
		}
	}
	session.echo(t)
	plaintextSession.echo(t)

	// A node without Envoy does not know its callers.
	must(t, c.node.Envoy.Kill())
	if out, err := runAccessCommand(t, c.node, "--propose"); err == nil || regexp.MustCompile(`(?m)^kubectl`).MatchString(out) || !strings.Contains(out, "# the result is incomplete: ") {
		t.Errorf("without Envoy, --propose returns %v and prints\n%s", err, out)
	}
}

func checkAccessMetrics(t *testing.T) {
	t.Helper()
	const refused, would, to = "portolan_access_refused_total", "portolan_access_would_refuse", `destination_service="payments"`
	nodetest.AwaitMetric(t, 1, refused, to, `via="mesh"`, `source_service="c"`, `port="8080"`)
	nodetest.AwaitMetric(t, 1, refused, to, `via="plaintext"`, `port="8080"`)
	nodetest.AwaitMetric(t, 1, would, to, `via="mesh"`, `source_service="b"`, `port="8080"`)
	nodetest.AwaitMetric(t, 1, would, to, `via="mesh"`, `source_service="session"`, `port="5432"`, `protocol="tcp"`)
	nodetest.AwaitMetric(t, 1, would, to, `via="plaintext"`, `port="9100"`)
	nodetest.AwaitMetric(t, 1, "portolan_plaintext_connections_total", to, `port="9100"`)
	for _, none := range [][]string{
		{would, `source_service="a"`}, {would, `source_service="c"`}, {refused, `source_service="b"`}, {"portolan_plaintext_connections_total", `port="8080"`},
	} {
		if got := nodetest.SumMetric(t, none[0], none[1]); got != 0 {
			t.Errorf("%s{%s} is %v", none[0], none[1], got)
		}
	}
}

// readProposal checks the rule that --propose prints, and returns the arguments that its script passes to kubectl.
func readProposal(t *testing.T, n *node.Node, want string) []string {
	t.Helper()
	out, err := runAccessCommand(t, n, "--propose", "-o", "json")
	var proposals []struct{ Value string }
	if err != nil || json.Unmarshal([]byte(out), &proposals) != nil || len(proposals) != 1 || proposals[0].Value != want {
		t.Fatalf("--propose returns %v and prints\n%s\nwant %s", err, out, want)
	}
	script, err := runAccessCommand(t, n, "--propose")
	must(t, err)
	args, err := exec.CommandContext(t.Context(), "/bin/sh", "-ec", `kubectl() { printf '%s\n' "$@"; }`+"\n"+script).Output()
	must(t, err)
	return strings.Split(strings.TrimSpace(string(args)), "\n")
}

func runAccessCommand(t *testing.T, n *node.Node, args ...string) (string, error) {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), n.Binary("registrar"), append([]string{"access", "-n", shop, "payments"}, args...)...).Output()
	return string(out), err
}

func awaitAccessText(t *testing.T, n *node.Node, pattern string) {
	t.Helper()
	want := regexp.MustCompile(pattern)
	wait.Within(t, readyTimeout, func() string {
		out, err := runAccessCommand(t, n)
		if err != nil || !want.MatchString(out) {
			return fmt.Sprintf("registrar access returns %v and prints\n%s\nwant %s", err, out, pattern)
		}
		return ""
	})
}

// probeByCurl is like probeHTTP, but resolves the hostname in the pod.
func probeByCurl(ctx context.Context, from *node.Pod, address string) (answer.Origin, error) {
	got, err := from.Curl(ctx, "--fail", "http://"+address+"/")
	return got.Echo.Origin, err
}

// awaitProbe waits until a call passes, or until one fails.
func awaitProbe(t *testing.T, r route, passes bool) {
	t.Helper()
	wait.Within(t, readyTimeout, func() string {
		if _, err := r.probe(t.Context(), r.from, r.address); (err == nil) != passes {
			return fmt.Sprintf("the call from %s to %s returns %v", r.from.Spec.Name, r.address, err)
		}
		return ""
	})
}

// reportedSession is an open connection to a raw TCP server.
type reportedSession struct {
	conn  net.Conn
	lines *bufio.Reader
}

// openReportedSession waits until the server sends its banner.
func openReportedSession(t *testing.T, from *node.Pod, address string) (s reportedSession) {
	t.Helper()
	wait.Within(t, readyTimeout, func() string {
		conn, err := node.Dial(t.Context(), from.Netns, "tcp", address)
		if err == nil {
			t.Cleanup(func() { _ = conn.Close() })
			s = reportedSession{conn, bufio.NewReader(conn)}
			must(t, conn.SetDeadline(time.Now().Add(3*readyTimeout)))
			_, err = s.lines.ReadString('\n')
		}
		if err != nil {
			return fmt.Sprintf("connect to %s: %v", address, err)
		}
		return ""
	})
	return s
}

func (s reportedSession) echo(t *testing.T) {
	t.Helper()
	_, err := io.WriteString(s.conn, "hello\n")
	must(t, err)
	if got, err := s.lines.ReadString('\n'); got != "hello\n" {
		t.Fatalf("the open connection returns %q, %v", got, err)
	}
}
