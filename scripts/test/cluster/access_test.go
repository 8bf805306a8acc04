package cluster

import (
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/cni/protected"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// A service goes from observation to a dry run to an enforced rule, with the commands that `kubectl portolan` prints.
// Each of its two nodes sees only some of the callers. The test runs serially, because it checks the whole cluster.
func TestAccessWorkflow(t *testing.T) {
	a := startAccessApp(t, "access")
	observed := []meshCall{
		{a.pods["checkout"], "http://payments.access.aether.internal:9090/"}, // only on node2
		{a.pods["reports"], "http://payments/"},                              // only on node1
	}
	a.awaitStatus(t, "200", observed[0])
	a.awaitResponses(t, observed[1].from, observed[1].url, mutualTLS, "payments-1:8080")
	scrape := plainCall{a.clientInPod(a.pods["scraper"]), a.pods["payments-2"].Status.PodIP + ":9100"}
	awaitAdmitted(t, scrape)
	scraper := a.pods["scraper"].Status.PodIP
	list := []string{"access", "-n", "access", "payments"}
	a.awaitPlugin(t, 0, list, `ns/access/sa/checkout allowed`, `ns/access/sa/reports allowed`, scraper+` \(pod access/scraper\) in plaintext allowed`)

	// The first calls to the Service may have gone through kube-proxy, in plaintext.
	rule := `8080=ns/access/sa/reports( \S+/32)?; 9090=ns/access/sa/checkout; 9100=` + scraper + `/32; \*=none`
	proposal := a.awaitPlugin(t, 0, append(list, "--propose"), `(?m)^kubectl annotate .*=`+rule+`'$`)
	a.runScript(t, strings.ReplaceAll(proposal, "allow.", "dry-run."))
	stranger := meshCall{a.pods["stranger"], observed[0].url}
	a.awaitStatus(t, "200", stranger)
	a.awaitPlugin(t, 0, list, `ns/access/sa/stranger would be refused`)

	a.runScript(t, proposal)
	denied := []meshCall{stranger, {a.pods["checkout"], observed[1].url}}
	a.awaitStatus(t, "403", denied...)
	for _, server := range []string{"payments-1", "payments-2"} {
		awaitRefused(t, plainCall{a.clientOutside(), a.pods[server].Status.PodIP + ":9100"})
	}
	for _, call := range observed {
		if problem := a.describeStatus(t, "200", call); problem != "" {
			t.Errorf("the proposed rule refuses an observed caller: %s", problem)
		}
	}
	if problem := scrape.describeMismatch(t.Context(), admitted); problem != "" {
		t.Errorf("the proposed rule refuses an observed caller: %s", problem)
	}
	a.awaitPlugin(t, 0, list, `ns/access/sa/stranger refused`)

	const target, entry = "payments.access.aether.internal:9090", `"9090=ns/access/sa/checkout" in allow.inbound.aether.io/payments on the namespace`
	a.awaitPlugin(t, 2, []string{"explain", "access/stranger", target}, `^the access rule of access/payments-2 denies ns/access/sa/stranger on port 9090 because of `+entry)
	a.awaitPlugin(t, 0, []string{"explain", "access/checkout", target}, `admitted by `+entry)

	a.awaitPlugin(t, 0, []string{"check"}, `node1 probes ok a test probe passed`, `node2 probes ok a test probe passed`,
		`plaintext note: access/payments port 9100: \d+ admitted, \d+ refused`, `namespace rules ok`)
	a.kubectl(t, "annotate", "namespace", "access", "allow.inbound.aether.io/paymints=*=none")
	a.awaitPlugin(t, 2, []string{"check"}, `allow.inbound.aether.io/paymints matches no pod`)
}

// accessApp is the service payments and its callers.
type accessApp struct {
	*cluster
	pods map[string]*corev1.Pod
}

// startAccessApp starts the pods in a labeled namespace. Only the scraper is outside the mesh. The Kubernetes Service
// payments leads only to payments-1, and only payments-2 declares port 9090.
func startAccessApp(t *testing.T, namespace string) accessApp {
	t.Helper()
	const manifest = `
apiVersion: v1
kind: ServiceAccount
metadata: {name: %[2]s}
---
apiVersion: v1
kind: Pod
metadata: {name: %[1]s, labels: {app: %[1]s}, annotations: {%[4]s}}
spec: {serviceAccountName: %[2]s, nodeName: %[3]s, terminationGracePeriodSeconds: 1, containers: [%[5]s]}
---
`
	const client = `endpoint.aether.io/ports: none`
	a := accessApp{newScenario(t, namespace), map[string]*corev1.Pod{}}
	a.setServicesLabel(t, namespace, mutualTLS)
	all := []struct{ name, account, node, annotations string }{
		{"payments-1", "payments", "node1", `endpoint.aether.io/ports: "8080"`},
		{"payments-2", "payments", "node2", `endpoint.aether.io/ports: "8080,9090"`},
		{"checkout", "checkout", "node1", client},
		{"stranger", "stranger", "node1", client},
		{"reports", "reports", "node2", ""},
		{"scraper", "scraper", "node1", `aether.io/managed: "false"`},
	}
	var manifests strings.Builder
	for _, p := range all {
		fmt.Fprintf(&manifests, manifest, p.name, p.account, p.node, p.annotations, renderContainer("http:8080 http:9090 http:9100", ""))
	}
	a.apply(t, namespace, manifests.String()+renderService("payments", "payments-1", httpPort))
	pods := a.awaitPods(t, namespace, "", len(all))
	for i := range pods {
		a.pods[pods[i].Name] = &pods[i]
	}
	return a
}

// meshCall is an HTTP request from a pod in the mesh.
type meshCall struct {
	from *corev1.Pod
	url  string
}

// describeStatus sends the request, and returns "" if the response has this status. Otherwise it returns a message.
func (c *cluster) describeStatus(t *testing.T, status string, call meshCall) string {
	t.Helper()
	got := sortedKeys(c.sendRequests(t, call.from, call.url).Answers)
	if len(got) != 1 || !strings.HasPrefix(got[0], status) {
		return fmt.Sprintf("%s from %s: got %q, want %s", call.url, call.from.Name, got, status)
	}
	return ""
}

// awaitStatus waits until each call gets a response with this status.
func (c *cluster) awaitStatus(t *testing.T, status string, calls ...meshCall) {
	t.Helper()
	for _, call := range calls {
		wait.Within(t, waitTimeout, func() string { return c.describeStatus(t, status, call) })
	}
}

// awaitPlugin waits until `kubectl portolan` exits with this status and its output matches all patterns, in which a space
// stands for any whitespace. It returns the output.
func (c *cluster) awaitPlugin(t *testing.T, status int, args []string, patterns ...string) (out string) {
	t.Helper()
	wait.Within(t, waitTimeout, func() string {
		var err error
		out, err = c.runPlugin(t, args...)
		if exit, ok := errors.AsType[*exec.ExitError](err); status == 0 && err != nil || status != 0 && (!ok || exit.ExitCode() != status) {
			return fmt.Sprintf("%s: got %v, want exit status %d:\n%s", args, err, status, out)
		}
		for _, pattern := range patterns {
			if !regexp.MustCompile(strings.ReplaceAll(pattern, " ", `\s+`)).MatchString(out) {
				return fmt.Sprintf("%s: no %s in:\n%s", args, pattern, out)
			}
		}
		return ""
	})
	logChecked(t, "kubectl portolan %s\n%s", strings.Join(args, " "), out)
	return out
}

// runScript runs a shell script in which kubectl is the administrator's.
func (c *cluster) runScript(t *testing.T, script string) {
	t.Helper()
	cmd := c.lab.Command(t.Context(), "sh", "-euc", script)
	_, pathVariable := c.installPlugin(t)
	cmd.Env = append(cmd.Env, pathVariable)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
}

// createProtectedNamespace creates a strict namespace whose pods join the mesh by its label, and returns its name when
// every node has stored that the namespace has a rule.
func (c *cluster) createProtectedNamespace(t *testing.T, name string) string {
	t.Helper()
	c.createNamespace(t, name)
	c.setServicesLabel(t, name, mutualTLS)
	c.kubectl(t, "annotate", "namespace", name, "inbound.aether.io/strict=true")
	for node := 1; node <= nodes; node++ {
		stateDir, err := c.lab.File(node, "/var/lib/portolan")
		if err != nil {
			t.Fatal(err)
		}
		wait.Within(t, waitTimeout, func() string {
			if list, err := protected.Read(stateDir); !slices.Contains(list, name) {
				return fmt.Sprintf("node%d protects %v (%v), want %s", node, list, err, name)
			}
			return ""
		})
	}
	return name
}
