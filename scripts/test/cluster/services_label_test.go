package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
	"github.com/portolan-mesh/portolan/scripts/lab"
)

// The label brings a running application into the mesh, and removing the label takes it out again. No call fails, no
// connection is closed and no container restarts. In between, every new connection between the nodes has mutual TLS,
// even while the registrars restart. Before and afterward, the capture can read the payload.
func TestServicesLabel(t *testing.T) {
	s := startShop(t, "shop")
	packets := startCapture(t)
	callers := append(slices.Clone(s.stores), *s.tools)
	running := s.listContainers(t, s.namespace)
	stops := []func(){s.startSteadyLoad(t)}
	// enter waits until the load reaches every server with the transport, and returns a mark of the capture.
	enter := func(want transport) int {
		// Envoy pools its HTTP connections, so it can open the last one to a server as soon as the label has changed.
		before := packets.mark()
		s.setServicesLabel(t, s.namespace, want)
		s.awaitRecords(t, want)
		s.awaitEnvoyEndpoints(t, want)
		since := packets.mark()
		wait.Within(t, waitTimeout, func() string { return packets.describeUnreached(before, callers, s.servers, want) })
		// Each raw TCP call has its own connection.
		wait.Within(t, waitTimeout, func() string { return packets.describeUnreached(since, callers, s.stores, want) })
		return packets.mark()
	}

	since := enter(plaintext)
	stops = append(stops, s.holdConnections(t))
	packets.wantOnly(t, since, slices.Concat(callers, s.runJob(t, "before", 1, plaintext)), s.servers, plaintext)

	since = enter(mutualTLS)
	stops = append(stops, s.holdConnections(t))
	completions := 50
	if testing.Short() {
		completions = 6
	}
	jobs := s.runJob(t, "labeled", completions, mutualTLS)
	t.Run("every name of a Service", s.checkNames)
	t.Run("the registrars are replaced", s.replaceRegistrars)
	t.Run("the registrars restart without the API server", s.restartWithoutAPIServer)
	packets.wantOnly(t, since, slices.Concat(callers, jobs), s.servers, mutualTLS)

	since = enter(plaintext)
	packets.wantOnly(t, since, slices.Concat(callers, s.runJob(t, "afterward", 1, plaintext)), s.servers, plaintext)
	for _, stop := range stops {
		stop()
	}
	now := s.listContainers(t, s.namespace)
	for pod, containers := range running {
		if now[pod] != containers {
			t.Errorf("the containers of %s were %s, and are %s", pod, containers, now[pod])
		}
	}
}

// awaitRecords waits until the ServiceEndpoints of the servers and of the pod tools announce this transport.
func (s *shop) awaitRecords(t *testing.T, want transport) {
	t.Helper()
	pods := append(slices.Clone(s.servers), *s.tools)
	wait.Within(t, waitTimeout, func() string {
		records, err := s.listEndpoints(t.Context(), s.namespace)
		if err != nil {
			return err.Error()
		}
		joined := map[string]bool{}
		for i := range records {
			_, joined[records[i].Spec.PodName] = records[i].Spec.Metadata["aether.io/services"]
		}
		for i := range pods {
			if joined[pods[i].Name] != (want == mutualTLS) {
				return fmt.Sprintf("the ServiceEndpoint of %s does not announce %s", pods[i].Name, want)
			}
		}
		return ""
	})
}

// awaitEnvoyEndpoints waits until no node's Envoy would call a server of a Service with the other transport. A client
// that connected through the mesh stays connected to Envoy, which learns of a changed ServiceEndpoint later than the test.
func (s *shop) awaitEnvoyEndpoints(t *testing.T, want transport) {
	t.Helper()
	for node := 1; node <= nodes; node++ {
		wait.Within(t, waitTimeout, func() string {
			clusters, err := s.lab.Get(t.Context(), node, lab.EnvoySocket, "/clusters")
			if err != nil {
				return err.Error()
			}
			for line := range strings.Lines(string(clusters)) {
				name, rest, _ := strings.Cut(line, "::")
				// Only an endpoint in the mesh has a hostname, which is its SNI. Behind a relay, its address ends a URL.
				host, sni, found := strings.Cut(strings.TrimSpace(rest), "::hostname::")
				to, err := netip.ParseAddrPort(host[strings.LastIndex(host, "/")+1:])
				if found && err == nil && strings.HasPrefix(name, "service|") && containsAddress(s.servers, to.Addr()) && (sni != "") != (want == mutualTLS) {
					return fmt.Sprintf("the cluster %s of node%d has the endpoint %s, want %s", name, node, to, want)
				}
			}
			return ""
		})
	}
}

// checkNames calls a Service by each name that CoreDNS resolves and by its ClusterIP. Host never selects the server,
// and arrives unchanged.
func (s *shop) checkNames(t *testing.T) {
	qualified := "payments." + s.namespace + ".svc.cluster.local"
	clusterIP := s.kubectl(t, "-n", s.namespace, "get", "service", "payments", "-o", "jsonpath={.spec.clusterIP}")
	var args, hosts []string
	for _, name := range []string{"payments", "payments." + s.namespace, qualified, qualified + ".:80", clusterIP} {
		for _, host := range []string{name, "example.org", "orders." + s.namespace + ".aether.internal", ""} {
			args = append(args, "--next", "--silent", "--show-error", "--max-time", "30", "--header", "Host:"+host, "http://"+name+"/")
			if host == "" { // curl omits the header, which only HTTP/1.0 allows
				args = append(args, "--http1.0")
			}
			hosts = append(hosts, host)
		}
	}
	out, err := s.podCommand(t.Context(), s.tools, append([]string{"curl"}, args[1:]...)...).CombinedOutput()
	responses := strings.Split(strings.TrimSpace(string(out)), "\n")
	if err != nil || len(responses) != len(hosts) {
		t.Fatalf("curl: %v: %s", err, out)
	}
	for i, host := range hosts {
		var got answer.Echo
		err := json.Unmarshal([]byte(responses[i]), &got)
		if err != nil || !strings.HasPrefix(got.Pod, "payments-") || got.Port != 8080 || host != "" && got.Authority != host ||
			!strings.Contains(got.XFCC, "/ns/"+s.namespace+"/sa/default") || !strings.HasPrefix(got.Remote, s.tools.Status.PodIP+":") {
			t.Errorf("request %d with Host %q: %s, want payments to see this Host, and the caller's identity and address", i, host, responses[i])
		}
	}
}

// replaceRegistrars rolls out new registrars.
func (s *shop) replaceRegistrars(t *testing.T) {
	old := s.awaitPods(t, meshNamespace, registrars, nodes)
	s.kubectl(t, "-n", meshNamespace, "rollout", "restart", "daemonset/portolan-registrar")
	wait.Within(t, waitTimeout, func() string { return s.notReplaced(t.Context(), registrars, old, nodes) })
	s.awaitPods(t, meshNamespace, registrars, nodes)
}

// restartWithoutAPIServer kills the registrars while they cannot reach the API server. The first call to a Service
// shows that the new processes serve their stored state.
func (s *shop) restartWithoutAPIServer(t *testing.T) {
	// The rule matches the ClusterIP of the API server, which the kubelets do not use. They must restart the
	// containers, and carry the output of the load.
	const block = `add table ip outage
add chain ip outage output { type filter hook output priority filter; }
add rule ip outage output meta l4proto tcp ct direction original ct original ip daddr %s reject with tcp reset`
	apiServer := s.kubectl(t, "-n", "default", "get", "service", "kubernetes", "-o", "jsonpath={.spec.clusterIP}")
	t.Cleanup(func() { s.awaitRegistrarsReady(context.WithoutCancel(t.Context()), t) })
	for i := 1; i <= nodes; i++ {
		node := fmt.Sprintf("node%d", i)
		s.inNode(t, node, "nft", fmt.Sprintf(block, apiServer))
		t.Cleanup(func() {
			if out, err := s.nodeCommand(context.WithoutCancel(t.Context()), node, "nft", "delete table ip outage").CombinedOutput(); err != nil {
				t.Errorf("%s: %v: %s", node, err, out)
			}
		})
		old, err := s.lab.Process(i, "/usr/local/bin/registrar", "run")
		if err == nil {
			err = syscall.Kill(old, syscall.SIGKILL)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	payments := s.awaitPods(t, s.namespace, "app=payments", nodes)
	for i := range s.stores {
		s.awaitFirstCall(t, &s.stores[i], "http://unused/")
		if problem := s.describeResponses(t.Context(), &s.stores[i], "http://unused/", mutualTLS, listServers(payments, 8080)); problem != "" {
			t.Error(problem)
		}
	}
}

// awaitFirstCall repeats a request until it succeeds, which must be with mutual TLS.
func (c *cluster) awaitFirstCall(t *testing.T, caller *corev1.Pod, url string) {
	t.Helper()
	wait.Within(t, waitTimeout, func() string {
		tally := c.sendRequests(t, caller, url)
		if failed, answers := failedResponses(tally); failed > 0 {
			return fmt.Sprintf("%s from %s: %v", url, caller.Name, answers)
		}
		if problem := describeTransport(tally, caller, mutualTLS); problem != "" {
			t.Errorf("%s from %s: %s", url, caller.Name, problem)
		}
		return ""
	})
}

// awaitRegistrarsReady waits until all registrars are ready.
func (c *cluster) awaitRegistrarsReady(ctx context.Context, t *testing.T) {
	t.Helper()
	for i := 1; i <= nodes; i++ {
		wait.Within(t, waitTimeout, func() string {
			if s, err := c.registrarStatus(ctx, i); err != nil || !s.Ready {
				return fmt.Sprintf("the registrar of node%d is not ready: %s, %v", i, s.Missing, err)
			}
			return ""
		})
	}
}
