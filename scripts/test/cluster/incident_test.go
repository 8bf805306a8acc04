package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/page"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const (
	incidentNamespace = "incident"
	// incidentRate is how many requests per second each client sends, to web and to votes in turn.
	incidentRate = 40
	// canaryRuleKey holds the canary's own access rule.
	canaryRuleKey = "allow.inbound.aether.io/web-v2"
	// clientsOnly follows a key, and admits only client.
	clientsOnly = "=8080=ns/incident/sa/client"
)

// A canary has its own ServiceAccount, which the access rule of catalog refuses, so the canary responds with 500. Meanwhile
// catalog has an injected delay, and votes fails 3% of its calls by itself. explain, check and the console each name the
// refusal first and once. When the canary and the fault are gone, votes alone needs no attention.
//
// The test is serial, because it checks the whole cluster.
func TestIncident(t *testing.T) {
	a := startIncidentApp(t)
	console := a.serveConsole(t)
	a.startCanary(t)
	a.awaitPlugin(t, 0, []string{"fault", "-n", incidentNamespace, "deploy/catalog", "--port=80", "--from=mesh", "--delay=200ms", "--for=1h"})
	var loads load.Group
	for i := range a.clients {
		loads = append(loads, a.startLoad(t, &a.clients[i], incidentRate, "http://web/", "http://votes/"))
	}

	var explained string
	t.Run("explain", func(t *testing.T) {
		explained = a.awaitReport(t, 2, judgeIncidentExplain, "explain", "-n", incidentNamespace, "client", "web:80")
	})
	t.Run("check", func(t *testing.T) {
		a.awaitReport(t, 2, judgeIncidentCheck, "check", "--strict")
		a.awaitReport(t, 0, judgeVotesNote, "check", "--verbose")
	})
	t.Run("console", func(t *testing.T) {
		wait.Within(t, waitTimeout, func() string {
			body, err := a.lab.Command(t.Context(), "curl", "-sS", console).Output()
			if err = cmp.Or(err, judgeIncidentConsole(string(body))); err != nil {
				return err.Error()
			}
			return ""
		})
	})

	// The rule still refuses the canary's ServiceAccount, and votes still fails.
	a.removeCanary(t)
	a.awaitPlugin(t, 0, []string{"fault", "-n", incidentNamespace, "deploy/catalog", "--clear"})
	t.Run("afterward", func(t *testing.T) {
		a.awaitReport(t, 0, judgeQuietCheck, "check", "--strict")
		for range 4 {
			if _, problem := a.readReport(t, 0, judgeQuietCheck, "check", "--strict"); problem != "" {
				t.Errorf("after check has passed once: %s", problem)
			}
		}
		a.awaitReport(t, 0, judgeVotesNote, "check", "--strict", "--verbose")
	})
	loads.Stop(t, load.Want{Failures: map[string]int{"500": load.Unlimited}})

	// The printed command admits the canary, and no other caller.
	t.Run("advice", func(t *testing.T) {
		command := regexp.MustCompile(admitCommand).FindString(explained)
		if command == "" {
			t.Fatal("explain has printed no command")
		}
		canaries := a.startCanary(t)
		a.runScript(t, command)
		for i := range nodes {
			a.awaitStatus(t, "200", meshCall{&canaries[i], "http://catalog/"})
		}
		for i := range nodes {
			load.Check(t, "web", a.sendRequests(t, &a.clients[i], "-n=200", "-c=4", "http://web/"), load.Want{})
			a.awaitStatus(t, "403", meshCall{&a.clients[i], "http://catalog/"})
		}
	})
}

// admitCommand matches the command that adds the canary to the rule of catalog.
const admitCommand = `kubectl annotate .*allow.inbound.aether.io/catalog=8080=ns/incident/sa/web ns/incident/sa/web-v2'`

// judgeIncidentExplain checks that the first two lines have the cause and its fix, and that nothing else gets the blame.
func judgeIncidentExplain(out string) error {
	return errors.Join(
		wantMatches(out, 1, `\A\d+ of \d+ calls failed: incident/web-v2 fails, probably because .*incident/catalog.*web-v2.*\nnext: .*`+admitCommand),
		wantMatches(out, 1, `(?m)^failed +backend +Service incident/web-v2:80 gets 10%`),
		wantMatches(out, 0, `(?m)^passed:.* (backend|recent calls)\b|check the application|sticky|votes`),
	)
}

// judgeIncidentCheck checks that the refusal is the headline and the first row, followed by the fault and the canary's errors.
func judgeIncidentCheck(out string) error {
	const refusal = `warning: incident/catalog port 80→8080 .*refuses ns/incident/sa/web-v2 \(\d+ of \d+ calls refused\)`
	return errors.Join(
		wantMatches(out, 1, `\A`+refusal+`, and 2 more findings\n\ncallers +`+refusal+`\n`+
			` +detail: .*probably .*\d+ calls to incident/web-v2 port 80 failed.*\n +fix: .*`+admitCommand+`\n`+
			`faults +warning: incident/catalog port 80→8080 has an injected fault.*\n +detail: .*delay=200ms.*\n +fix: .*\n`+
			`calls +warning: incident/web-v2 port 80: the application returned an error .*\n +detail: .*probably because .* incident/catalog port 80`),
		wantMatches(out, 3, `(?m)^\S.* (FAILED|warning|note): `),
		wantMatches(out, 0, `node\d|votes`),
	)
}

// judgeVotesNote checks that the output of `check --verbose` has one note for votes.
func judgeVotesNote(out string) error {
	return errors.Join(
		wantMatches(out, 1, `(?m)^calls +note: incident/votes port 80: the application returned an error.*\d+ of \d+ calls failed`),
		wantMatches(out, 1, `incident/votes`),
	)
}

// judgeQuietCheck checks that the verdict is healthy, and that nothing of the incident remains.
func judgeQuietCheck(out string) error {
	return errors.Join(wantMatches(out, 1, `\Ahealthy: `), wantMatches(out, 0, `incident/`))
}

// judgeIncidentConsole checks that the overview lists the rows of check in the same order, and that its map marks the fault.
func judgeIncidentConsole(body string) error {
	list := regexp.MustCompile(`(?s)<ul class="problems">.*?</ul>`).FindString(body)
	var rows []string
	for _, row := range regexp.MustCompile(`(?s)<li .*?</li>`).FindAllString(list, -1) {
		rows = append(rows, page.ExtractText(row))
	}
	text := page.ExtractText(body)
	if err := errors.Join(
		wantMatches(strings.Join(rows, "\n"), 1, `\Arefused incident/web-v2 → incident/catalog:80 .*Probably .* incident/web-v2:80 fail.*\n`+
			`fault incident/catalog:80 .*200ms.*\nfailing incident/client → incident/web-v2:80 .*Probably because of incident/catalog:80 .*\n`+
			`note incident/client → incident/votes:80 .*\z`),
		wantMatches(text, 1, `Needs attention 3 `),
		wantMatches(text, 1, `Who calls which port .* catalog injected fault on 80 `),
	); err != nil {
		return fmt.Errorf("%w\nin:\n%s", err, text)
	}
	return nil
}

// wantMatches returns an error unless the pattern matches this many times.
func wantMatches(text string, want int, pattern string) error {
	if got := len(regexp.MustCompile(pattern).FindAllString(text, -1)); got != want {
		return fmt.Errorf("got %d matches of %s, want %d", got, pattern, want)
	}
	return nil
}

// readReport runs the plugin, and returns the output as a user sees it. problem is empty if the exit status is as wanted,
// and judge accepts the output.
func (c *cluster) readReport(t *testing.T, status int, judge func(string) error, args ...string) (out, problem string) {
	t.Helper()
	cmd := c.portolanCommand(t.Context(), t, args...)
	printed, err := cmd.CombinedOutput()
	if _, hasExited := errors.AsType[*exec.ExitError](err); err != nil && !hasExited {
		t.Fatal(err)
	}
	out = string(printed)
	got := cmd.ProcessState.ExitCode()
	if err := judge(out); got != status || err != nil {
		problem = fmt.Sprintf("%s: got exit status %d, want %d\n%v\nin:\n%s", args, got, status, err, out)
	}
	return out, problem
}

// awaitReport waits until readReport finds no problem, and returns the output.
func (c *cluster) awaitReport(t *testing.T, status int, judge func(string) error, args ...string) (out string) {
	t.Helper()
	wait.Within(t, waitTimeout, func() (problem string) {
		out, problem = c.readReport(t, status, judge, args...)
		return problem
	})
	logChecked(t, "kubectl portolan %s\n%s", strings.Join(args, " "), out)
	return out
}

// incidentApp is a namespace with enforced access rules, in which client calls web and votes, and web calls catalog.
type incidentApp struct {
	*cluster
	clients []corev1.Pod
}

// startIncidentApp returns when every call succeeds on both nodes.
func startIncidentApp(t *testing.T) incidentApp {
	t.Helper()
	a := incidentApp{cluster: newScenario(t, incidentNamespace)}
	a.setServicesLabel(t, incidentNamespace, mutualTLS)
	a.apply(t, incidentNamespace, renderIncidentWorkload("client", "http:8080")+
		renderIncidentService("web", needsCatalog)+renderIncidentService("catalog", "http:8080")+renderIncidentService("votes", "http:8080,fail=3"))
	a.awaitPods(t, incidentNamespace, "", 4*nodes)
	a.kubectl(t, "annotate", "namespace", incidentNamespace, "allow.inbound.aether.io/web"+clientsOnly, "allow.inbound.aether.io/votes"+clientsOnly,
		"allow.inbound.aether.io/catalog=8080=ns/incident/sa/web", "inbound.aether.io/allow=*=none")
	a.clients = a.awaitPods(t, incidentNamespace, "app=client", nodes)
	for i := range a.clients {
		a.awaitStatus(t, "200", meshCall{&a.clients[i], "http://web/"}, meshCall{&a.clients[i], "http://votes/"})
	}
	return a
}

// needsCatalog is the server of both versions of web.
const needsCatalog = "http:8080,needs=http://catalog/"

// startCanary gives web-v2 10% of web. It returns the canary's pods when catalog refuses them.
func (a incidentApp) startCanary(t *testing.T) []corev1.Pod {
	t.Helper()
	a.apply(t, incidentNamespace, renderIncidentService("web-v2", needsCatalog))
	a.kubectl(t, "annotate", "namespace", incidentNamespace, canaryRuleKey+clientsOnly)
	pods := a.awaitPods(t, incidentNamespace, "app=web-v2", nodes)
	for i := range pods {
		a.awaitStatus(t, "403", meshCall{&pods[i], "http://catalog/"})
	}
	a.apply(t, incidentNamespace, `
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: web}
spec:
  parentRefs: [{group: "", kind: Service, name: web, port: 80}]
  rules:
  - backendRefs: [{name: web, port: 80, weight: 90}, {name: web-v2, port: 80, weight: 10}]
`)
	a.awaitRouteAccepted(t, incidentNamespace, "httproutes", "web")
	return pods
}

// removeCanary undoes startCanary.
func (a incidentApp) removeCanary(t *testing.T) {
	t.Helper()
	a.kubectl(t, "-n", incidentNamespace, "delete", "httproute/web")
	a.kubectl(t, "-n", incidentNamespace, "delete", "service/web-v2", "deployment/web-v2", "serviceaccount/web-v2")
	a.awaitPods(t, incidentNamespace, "app=web-v2", 0)
	a.kubectl(t, "annotate", "namespace", incidentNamespace, canaryRuleKey+"-")
}

// renderIncidentService returns a workload, and a Service that maps port 80 to its port 8080.
func renderIncidentService(name, server string) string {
	return renderService(name, name, httpPort) + renderIncidentWorkload(name, server)
}

// renderIncidentWorkload returns a Deployment with its own ServiceAccount, and a pod on each node.
func renderIncidentWorkload(name, server string) string {
	return fmt.Sprintf(`
apiVersion: v1
kind: ServiceAccount
metadata: {name: %[1]s}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: %[1]s}
spec:
  replicas: %[2]d
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}}
    spec:
      serviceAccountName: %[1]s
      terminationGracePeriodSeconds: 1
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: %[1]s}}}]
      containers: [%[3]s]
---
`, name, nodes, renderContainer(server, "readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}"))
}
