package federation

import (
	"bufio"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	"github.com/portolan-mesh/portolan/scripts/harness/clusterpair"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// webIdentity is the identity of failoverWorld.web.
const webIdentity = "spiffe://mesh-b.example/ns/shop/sa/web"

// failoverWorld is two clusters whose pods have only the label, with a client in mesh-b.
type failoverWorld struct {
	*clusterpair.Pair

	web *clusterpair.Pod
}

func startFailoverWorld(t *testing.T) failoverWorld {
	t.Helper()
	p := clusterpair.Start(t, node.Options{Bin: repo.Path("bin"), Envoy: os.Getenv("ENVOY")})
	return failoverWorld{Pair: p, web: p.B.AddPod(t, "web", node.PodSpec{Name: "web"})}
}

// deployment is a Service in one cluster, with HTTP on port 80 and raw TCP on port 5432.
type deployment struct {
	*controlplane.Service

	// pod is named after the Service and the cluster, such as payments-a.
	pod *clusterpair.Pod
}

// addBackend adds a pod with one container for each target port of a deployment. Its ServiceAccount is the first word of its name.
// Its rule admits anyone, unless annotations has another rule, or "" for no rule.
func addBackend(t *testing.T, c *clusterpair.Cluster, name string, annotations map[string]string) *clusterpair.Pod {
	t.Helper()
	all := admitAnyone()
	maps.Copy(all, annotations)
	maps.DeleteFunc(all, func(_, value string) bool { return value == "" })
	account, _, _ := strings.Cut(name, "-")
	return c.AddPod(t, account, node.PodSpec{
		Name: name, Annotations: all,
		Servers: []node.Server{{Container: "http", Listen: []string{"http:8080"}}, {Container: "db", Listen: []string{"tcp:5432"}}},
	})
}

// admitAnyone returns the annotation with which an exported Service's pod accepts every caller.
func admitAnyone() map[string]string { return map[string]string{annotation.KeyAllow: "*=anyone"} }

func listDeploymentPorts() []corev1.ServicePort {
	return []corev1.ServicePort{controlplane.Port("http", 80, 8080), controlplane.Port("db", 5432, 5432)}
}

// deploy creates a Service with one ready pod, which has these annotations.
func deploy(t *testing.T, c *clusterpair.Cluster, name string, annotations map[string]string) deployment {
	t.Helper()
	d := deployment{
		Service: c.CreateService(t, clusterpair.Namespace, name, corev1.ServiceSpec{Ports: listDeploymentPorts()}),
		pod:     addBackend(t, c, name+strings.TrimPrefix(c.Name, "mesh"), annotations),
	}
	d.ListEndpoints(t, d.pod.Endpoint)
	return d
}

// deployBoth deploys a Service in both clusters. Mesh-a exports these of its ports, or all, and mesh-b fails over to it. It
// returns when mesh-b's node has the offer, and calls its own pod.
func (w failoverWorld) deployBoth(t *testing.T, name string, ports ...uint16) (a, b deployment) {
	t.Helper()
	a, b = deploy(t, w.A, name, nil), deploy(t, w.B, name, nil)
	w.A.Export(t, federationv1alpha1.Export{Service: name + ".shop.svc", Ports: ports})
	b.Annotate(t, map[string]string{annotation.KeyFailover: "mesh-a"})
	awaitOffer(t, w.B, name)
	awaitHTTP(t, w.web, b.Address(80), "200 "+name+"-b:8080")
	return a, b
}

// awaitOffer waits until a cluster's node can fail over to port 80 of the other cluster's Service. It uses a Service without
// pods, whose port then fails over immediately.
func awaitOffer(t *testing.T, c *clusterpair.Cluster, name string) {
	t.Helper()
	peer := map[string]string{"mesh-a": "mesh-b", "mesh-b": "mesh-a"}[c.Name]
	probe := createImport(t, c, "probe", peer+"/"+name)
	awaitSeries(t, c, 1, "portolan_failed_over_ports", `destination_service="probe"`, `port="80"`)
	probe.Delete(t)
	awaitSeries(t, c, 0, "portolan_failed_over_ports", `destination_service="probe"`)
}

// createImport creates a Service without a selector that has this value of the failover annotation.
func createImport(t *testing.T, c *clusterpair.Cluster, name, failover string) *controlplane.Service {
	t.Helper()
	s := c.CreateService(t, clusterpair.Namespace, name, corev1.ServiceSpec{Ports: listDeploymentPorts(), Selector: map[string]string{}})
	s.Annotate(t, map[string]string{annotation.KeyFailover: failover})
	return s
}

// awaitHTTP waits until a request gets this status, followed by the pod or the mesh's reason.
func awaitHTTP(t *testing.T, from *clusterpair.Pod, address, want string, curlArgs ...string) (got node.Reply) {
	t.Helper()
	wait.Within(t, waitTimeout, func() string {
		var err error
		if got, err = from.Curl(t.Context(), append(curlArgs, "http://"+address+"/")...); err != nil {
			return err.Error()
		}
		return describeMismatch(strings.TrimSpace(got.String()+" "+got.Reason), want)
	})
	return got
}

// awaitTCP waits until a raw TCP connection reaches this pod. An empty name waits for a connection that is closed instead.
func awaitTCP(t *testing.T, from *clusterpair.Pod, address, pod string) {
	t.Helper()
	want := ""
	if pod != "" {
		want = "hello from " + pod + " port 5432"
	}
	wait.Within(t, waitTimeout, func() string {
		got, err := from.TCP(t.Context(), address)
		if err != nil {
			return err.Error()
		}
		return describeMismatch(got.Banner, want)
	})
}

// awaitRefusal waits until the kernel refuses a connection.
func awaitRefusal(t *testing.T, from *clusterpair.Pod, address string) {
	t.Helper()
	wait.Within(t, waitTimeout, func() string {
		conn, err := from.Dial(t.Context(), "tcp", address)
		if err == nil {
			_ = conn.Close()
		}
		if !errors.Is(err, syscall.ECONNREFUSED) {
			return fmt.Sprintf("connect to %s: %v, want a refusal", address, err)
		}
		return ""
	})
}

// openTCP opens a raw TCP connection that must reach this pod. The result fails the test unless the connection still works.
func openTCP(t *testing.T, from *clusterpair.Pod, address, pod string) (wantOpen func()) {
	t.Helper()
	conn, err := from.Dial(t.Context(), "tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	lines := bufio.NewReader(conn)
	exchange := func(send, want string) {
		t.Helper()
		err := conn.SetDeadline(time.Now().Add(responseTimeout))
		_, sendErr := conn.Write([]byte(send))
		if got, readErr := lines.ReadString('\n'); !strings.Contains(got, want) {
			t.Fatalf("the connection to %s got %q (%v), want %q", address, got, errors.Join(err, sendErr, readErr), want)
		}
	}
	exchange("", "hello from "+pod+" ")
	return func() {
		t.Helper()
		exchange("still open\n", "still open")
	}
}

// sumSeries returns the sum of a node's series of a metric that have all the labels.
func sumSeries(t *testing.T, c *clusterpair.Cluster, name string, labels ...string) (sum int) {
	t.Helper()
	page, err := c.Mesh.Exec(t.Context(), "curl", "-sS", "http://"+clusterpair.MetricsAddress+"/metrics")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(page) {
		if strings.HasPrefix(line, name+"{") && !slices.ContainsFunc(labels, func(label string) bool { return !strings.Contains(line, label) }) {
			n, _ := strconv.Atoi(strings.TrimSpace(line[strings.LastIndexByte(line, ' '):]))
			sum += n
		}
	}
	return sum
}

// awaitSeries waits until sumSeries has this result.
func awaitSeries(t *testing.T, c *clusterpair.Cluster, want int, name string, labels ...string) {
	t.Helper()
	wait.Within(t, waitTimeout, func() string {
		if got := sumSeries(t, c, name, labels...); got != want {
			return fmt.Sprintf("%s%v is %d in %s, want %d", name, labels, got, c.Name, want)
		}
		return ""
	})
}

// runNft runs nft in a network namespace.
func runNft(t *testing.T, netns, command string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "nsenter", "--net="+netns, "--", "nft", command).CombinedOutput()
	if err != nil {
		t.Fatalf("nft %s: %v: %s", command, err, out)
	}
	return string(out)
}

// countPackets counts the packets that reach a network namespace from now on and match an nftables expression.
func countPackets(t *testing.T, netns, match string) (read func() int) {
	t.Helper()
	runNft(t, netns, "add table inet count; delete table inet count; "+
		"table inet count { chain count { type filter hook prerouting priority raw; "+match+" counter; }; }")
	return func() int {
		t.Helper()
		n, _ := strconv.Atoi(regexp.MustCompile(`packets (\d+)`).FindStringSubmatch(runNft(t, netns, "list table inet count"))[1])
		return n
	}
}

// countIngressConnections counts the new connections from the other cluster to this one's ingress.
func countIngressConnections(t *testing.T, c *clusterpair.Cluster) (read func() int) {
	t.Helper()
	return countPackets(t, c.Mesh.Netns(), "iifname mesh0 tcp flags syn tcp dport 15443")
}
