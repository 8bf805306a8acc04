package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/portolan-mesh/portolan/scripts/harness/page"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const outsideGuide = "docs/guides/outside-calls.md"

// outsideZones is the part of the lab's Corefile with the outside hosts. The control plane's network namespace has their addresses.
const outsideZones = `example.com:53 example.net:53 example.org:53 {
  hosts /dev/null {
    192.0.2.10 api.example.com files.example.com
    192.0.2.20 db.example.net
    192.0.2.30 example.org
  }
}
`

const (
	// allowedFromPayments and allowedFromWeb are the calls from which the guide derives its policy. Any protocol can use
	// any port, so all servers speak HTTP.
	allowedFromPayments = "http://files.example.com:443/ http://api.example.com:443/ http://api.example.com:443/ http://db.example.net:5432/"
	allowedFromWeb      = "http://inventory.legacy/ http://192.0.2.7:9000/"
	blockedURL          = "http://example.org/"
	// probeURL shows whether the policy applies. Port 53 is not counted, so polling it leaves the table unchanged.
	probeURL = "http://192.0.2.30:53/"
)

// uncommonServices are a headless Service, and a Service whose endpoint is outside the cluster and has other ports.
const uncommonServices = `
{apiVersion: v1, kind: Service, metadata: {name: members}, spec: {clusterIP: None, selector: {app: inventory}}}
---
{apiVersion: v1, kind: Service, metadata: {name: machine}, spec: {ports: [{name: t, port: 80}, {name: u, port: 69, protocol: UDP}]}}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: machine, labels: {kubernetes.io/service-name: machine}},
  addressType: IPv4, ports: [{name: t, port: 8080}, {name: u, port: 7007, protocol: UDP}], endpoints: [{addresses: [192.0.2.40]}]}
`

// The commands of docs/guides/outside-calls.md print what the page shows, and each policy blocks only the hosts that were not
// in its workload's rows. Each blocked attempt counts once, as unanswered. --allow adds a host, and Undo allows all hosts.
// The rows outlive the pods, so restart the registrars before you repeat the test in a kept lab.
func TestOutsideGuide(t *testing.T) {
	s := startOutsideScenario(t)
	s.wantAllowedCalls(t)
	s.followSection(t, "## List the calls")
	s.followSection(t, "## Allow hostnames with Cilium")
	s.wantUncommonCalls(t)
	s.followSection(t, "## Propose NetworkPolicies")
	s.awaitProbes(t, false)
	s.wantUncommonCalls(t)

	s.followSection(t, "## Find a blocked host")
	for range 4 {
		s.wantBlocked(t, s.web)
	}
	s.wantCounts(t, outsideCounts{Opened: 5, Unanswered: 5})
	s.wantAllowedCalls(t)
	// HTTP requests can use a connection of Envoy that is older than the policy. A raw TCP connection is always new.
	s.kubectl(t, "-n", "shop", "exec", s.web.Name, "--", "sh", "-c", "{ echo PING; sleep 1; echo QUIT; } | nc cache 6379 | grep PONG")
	for key, counts := range s.readCounts(t) {
		if counts.Unanswered > 0 && key != "web example.org" {
			t.Errorf("%s is allowed, but has %+v", key, counts)
		}
	}

	s.followSection(t, "## Allow the host")
	before := s.readCounts(t)["web example.org"]
	if before.Opened != before.Unanswered+1 {
		t.Errorf("got %+v after the first successful call", before)
	}
	s.wantCalls(t, s.web, blockedURL)
	s.wantCounts(t, outsideCounts{Opened: before.Opened + 1, Unanswered: before.Unanswered})
	s.wantBlocked(t, s.payments)
	if problem := s.tryCalls(t, s.web, "http://db.example.net:5432/"); !isBlocked(problem) {
		t.Errorf("web is not blocked from the host of payments: %q", problem)
	}

	s.followSection(t, "## Undo")
	s.awaitProbes(t, true)
	s.wantCalls(t, s.payments, blockedURL)
	s.wantAllowedCalls(t)
}

// outsideScenario has the tutorial's application in the mesh, a Service outside the mesh, and hosts outside the cluster.
type outsideScenario struct {
	*cluster
	web, payments *corev1.Pod
	// dir holds the files that the page's commands write.
	dir string
}

func startOutsideScenario(t *testing.T) *outsideScenario {
	t.Helper()
	s := &outsideScenario{cluster: newPolicyScenario(t, "shop", "legacy"), dir: t.TempDir()}
	s.addOutsideZones(t)
	for _, address := range []string{"192.0.2.7:9000", "192.0.2.10:443", "192.0.2.20:5432", "192.0.2.30:80", "192.0.2.30:53", "192.0.2.40:8080"} {
		s.serveOutside(t, address)
	}
	serveTFTP(t, "192.0.2.40:7007")
	if err := s.lab.Run(t.Context(), "make", "--no-print-directory", "-C", s.lab.Root, "lab-tutorial-images"); err != nil {
		t.Fatal(err)
	}
	shop, err := os.ReadFile(repo.Path("testdata/tutorial/shop.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	s.apply(t, "shop", string(shop))
	s.apply(t, "legacy", renderPod("inventory", "inventory", "node2", renderContainer("http:8080", "readinessProbe: {httpGet: {port: 8080}, periodSeconds: 1}"))+
		renderService("inventory", "inventory", httpPort)+uncommonServices)
	s.awaitPods(t, "legacy", "", 1)
	s.awaitPods(t, "shop", "", 5)
	s.kubectl(t, "-n", "kube-system", "rollout", "status", "--timeout="+waitTimeout.String(), "deployment/coredns")
	s.awaitPods(t, "kube-system", "k8s-app=kube-dns", 1)
	s.web, s.payments = &s.awaitPods(t, "shop", "app=web", 1)[0], &s.awaitPods(t, "shop", "app=payments", 2)[0]
	// As in the tutorial, the label comes last. Calls to a Service that has no Ready pod yet would be in the table.
	s.setServicesLabel(t, "shop", mutualTLS)
	s.awaitNetwork(t)
	return s
}

// addOutsideZones restarts the cluster DNS with the outside hosts, unless an earlier run in this lab has added them.
func (s *outsideScenario) addOutsideZones(t *testing.T) {
	t.Helper()
	configMaps := s.client.CoreV1().ConfigMaps("kube-system")
	config, err := configMaps.Get(t.Context(), "coredns", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if strings.Contains(config.Data["Corefile"], outsideZones) {
		return
	}
	config.Data["Corefile"] += outsideZones
	if _, err := configMaps.Update(t.Context(), config, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	s.kubectl(t, "-n", "kube-system", "rollout", "restart", "deployment/coredns")
}

// serveOutside serves HTTP at an address on the nodes' switch, which is in this process's network namespace.
func (s *outsideScenario) serveOutside(t *testing.T, address string) {
	t.Helper()
	ip, _, _ := strings.Cut(address, ":")
	if err := s.lab.Run(t.Context(), s.lab.Script(), "wire", "ip", "address", "replace", ip+"/32", "dev", "br0"); err != nil {
		t.Fatal(err)
	}
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}), ReadHeaderTimeout: waitTimeout}
	server.SetKeepAlivesEnabled(false)
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.Close() })
}

// serveTFTP answers each read request with an empty file until the test ends. TFTP is the UDP protocol that curl speaks.
func serveTFTP(t *testing.T, address string) {
	t.Helper()
	conn, err := new(net.ListenConfig).ListenPacket(t.Context(), "udp", address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	const readRequest, firstBlock = "\x00\x01", "\x00\x03\x00\x01"
	go func() {
		for buffer := make([]byte, 512); ; {
			n, sender, err := conn.ReadFrom(buffer)
			if err != nil {
				return
			}
			if strings.HasPrefix(string(buffer[:n]), readRequest) {
				_, _ = conn.WriteTo([]byte(firstBlock), sender)
			}
		}
	}()
}

// awaitNetwork waits until the pods are in the mesh and all servers are reachable, without a call that the table would count.
func (s *outsideScenario) awaitNetwork(t *testing.T) {
	t.Helper()
	for _, call := range []struct{ from, url string }{{s.web.Name, "http://payments/headers"}, {s.payments.Name, "http://web/headers"}} {
		wait.Within(t, waitTimeout, func() string {
			if out, err := s.kubectlInput(t.Context(), "", "-n", "shop", "exec", call.from, "--", "curl", "-sS", call.url); !strings.Contains(out, "URI=spiffe://") {
				return fmt.Sprintf("%s has no identity: %v: %s", call.from, err, out)
			}
			return ""
		})
	}
	s.awaitPlugin(t, 0, []string{"outside", "-n", "shop"}, "found no calls outside the mesh from 5 mesh pods")
	clusterIP := s.kubectl(t, "-n", "legacy", "get", "service", "inventory", "-o", "jsonpath={.spec.clusterIP}")
	wait.Within(t, waitTimeout, func() string {
		if out, err := s.nodeCommand(t.Context(), s.web.Spec.NodeName, "curl", "-fsS", "--max-time", "2", "--noproxy", "*", "http://"+clusterIP).CombinedOutput(); err != nil {
			return fmt.Sprintf("%v: %s", err, out)
		}
		return s.tryCalls(t, s.web, "http://payments/cache/order")
	})
	s.awaitProbes(t, true)
}

// tryCalls makes one connection to each of the space-separated URLs, and describes the first failure.
func (s *outsideScenario) tryCalls(t *testing.T, pod *corev1.Pod, urls string) string {
	t.Helper()
	args := append([]string{"curl", "-fsS", "--fail-early", "--max-time", "3"}, strings.Fields(urls)...)
	if out, err := s.podCommand(t.Context(), pod, args...).CombinedOutput(); err != nil {
		return fmt.Sprintf("%s calls %s: %v: %s", pod.Name, urls, err, out)
	}
	return ""
}

func (s *outsideScenario) wantCalls(t *testing.T, pod *corev1.Pod, urls string) {
	t.Helper()
	if problem := s.tryCalls(t, pod, urls); problem != "" {
		t.Fatal(problem)
	}
}

// wantAllowedCalls makes the calls that must always work, outside and inside the mesh.
func (s *outsideScenario) wantAllowedCalls(t *testing.T) {
	t.Helper()
	s.wantCalls(t, s.payments, allowedFromPayments+" http://web/")
	s.wantCalls(t, s.web, allowedFromWeb+" http://payments/cache/order")
}

// wantUncommonCalls calls the API server, a headless Service, and a Service without pods over TCP and UDP.
func (s *outsideScenario) wantUncommonCalls(t *testing.T) {
	t.Helper()
	s.wantCalls(t, s.payments, "http://members.legacy:8080/ http://machine.legacy/ tftp://machine.legacy/file")
	s.kubectl(t, "-n", "shop", "exec", s.payments.Name, "--", "curl", "-ksS", "--max-time", "3", "https://kubernetes.default/livez")
}

// isBlocked reports whether the result of tryCalls is a refused or dropped connection.
func isBlocked(problem string) bool {
	return regexp.MustCompile(`curl: \((7|28)\) (Failed to connect|Connection timed out)`).MatchString(problem)
}

func (s *outsideScenario) wantBlocked(t *testing.T, pod *corev1.Pod) {
	t.Helper()
	if problem := s.tryCalls(t, pod, blockedURL); !isBlocked(problem) {
		t.Fatalf("%s is not blocked from %s: %q", pod.Name, blockedURL, problem)
	}
}

// awaitProbes waits until both callers can reach any host, or until a policy applies to both.
func (s *outsideScenario) awaitProbes(t *testing.T, wantOpen bool) {
	t.Helper()
	for _, pod := range []*corev1.Pod{s.web, s.payments} {
		wait.Within(t, waitTimeout, func() string {
			if problem := s.tryCalls(t, pod, probeURL); wantOpen && problem != "" || !wantOpen && !isBlocked(problem) {
				return fmt.Sprintf("the probe of %s got %q, want success: %t", pod.Name, problem, wantOpen)
			}
			return ""
		})
	}
}

type outsideCounts struct{ Opened, Unanswered int }

// readCounts returns the table's counts by caller and destination.
func (s *outsideScenario) readCounts(t *testing.T) map[string]outsideCounts {
	t.Helper()
	var table struct {
		Calls []struct {
			Caller, Destination string
			outsideCounts
		}
	}
	out, err := s.portolanCommand(t.Context(), t, "outside", "-n", "shop", "-o", "json").Output()
	if err == nil {
		err = json.Unmarshal(out, &table)
	}
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	all := map[string]outsideCounts{}
	for _, row := range table.Calls {
		all[row.Caller+" "+row.Destination] = row.outsideCounts
	}
	return all
}

func (s *outsideScenario) wantCounts(t *testing.T, want outsideCounts) {
	t.Helper()
	if got := s.readCounts(t)["web example.org"]; got != want {
		t.Errorf("the calls from web to example.org have %+v, want %+v", got, want)
	}
}

// followSection runs a section's commands, whose output must be the section's samples. In a sample, a line with three dots
// stands for any lines. One command fails on purpose, so the output decides, and not the exit status of each command.
func (s *outsideScenario) followSection(t *testing.T, heading string) {
	t.Helper()
	script, err := page.Script(repo.Path(outsideGuide), heading)
	if err != nil {
		t.Fatal(err)
	}
	sample, err := page.Sample(repo.Path(outsideGuide), heading)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	cmd := s.lab.Command(ctx, "sh", "-uc", withPlugin+"\n"+script)
	_, pathVariable := s.installPlugin(t)
	cmd.Dir, cmd.Env, cmd.WaitDelay = s.dir, append(cmd.Env, pathVariable), time.Second
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v:\n%s", heading, err, out)
	}
	pattern := strings.ReplaceAll(regexp.QuoteMeta(sample), `\.\.\.`+"\n", `(?:.*\n)*`)
	if sample != "" && !regexp.MustCompile("^"+pattern+"$").Match(out) {
		t.Errorf("%s: the page shows\n%s", heading, sample)
	}
	t.Logf("%s\n%s", heading, out)
}
