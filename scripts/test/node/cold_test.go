package node

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// awaitClusters waits until Envoy has exactly these clusters of the mesh domain: one for
// every requested port, and none with the default port's explicit name.
func awaitClusters(t *testing.T, n *node.Node, names ...string) {
	t.Helper()
	want := make(map[string]bool)
	for _, name := range names {
		want[name] = true
	}
	wait.Within(t, readyTimeout, func() string { return cmp.Diff(want, meshClusters(t, n)) })
}

// 100 parallel requests in every spelling of the default port, to an Envoy without any cluster, all reach that port
// and create a single cluster, whether the pod resolves the hostname first or only sends it as the authority.
func TestColdRequests(t *testing.T) {
	n := startNode(t, node.Options{})
	addPod(t, n, multiPort("payments-1"))
	client := addClient(t, n, "client")
	waitHealthy(t, n, 8080, 1)
	found, err := client.Lookup(t.Context(), "payments.aether.internal")
	if err != nil || len(found.Addresses) == 0 {
		t.Fatalf("the address of payments: %+v (%v)", found, err)
	}
	spellings := []string{
		"http://payments.aether.internal/", "http://payments.aether.internal:8080/",
		"http://payments.default.aether.internal/", "http://payments.default.aether.internal:8080/",
	}
	tests := []struct {
		name  string
		flags []string
	}{
		{"by name", nil},
		{"by name, HTTP/2", []string{"-h2"}},
		{"without DNS", []string{"-dial", found.Addresses[0] + ":80"}},
		{"without DNS, HTTP/2", []string{"-h2", "-dial", found.Addresses[0] + ":8080"}},
	}
	waitRoutes(t, n)
	for i, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if i > 0 {
				restartEnvoy(t, n)
				// The pod was not healthy while its Envoy was down.
				waitHealthy(t, n, 8080, 1)
			}
			if got := meshClusters(t, n); len(got) > 0 {
				t.Fatalf("Envoy is not cold: %v", got)
			}
			flags := append([]string{"-n", "25", "-c", "100", "-keepalive=false"}, tt.flags...)
			got, err := client.Get(t.Context(), append(flags, spellings...)...)
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(map[string]int{"200 payments-1:8080": 100}, got.Answers); diff != "" {
				t.Errorf("answers (-want +got):\n%s", diff)
			}
			awaitClusters(t, n, "payments.aether.internal")
		})
	}
}

// restartEnvoy kills the node's Envoy and starts a new one, without any resources.
func restartEnvoy(t *testing.T, n *node.Node) {
	t.Helper()
	if err := n.Envoy.Kill(); err != nil {
		t.Fatal(err)
	}
	if err := n.StartEnvoy(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// The default port changes and changes back as pods are added and deleted, under 3 x 200
// requests a second and with delayed xDS responses. No request fails, a request for an
// explicit port never reaches another port, and after each change no cluster has the
// default port's explicit name.
func TestDefaultPortChange(t *testing.T) {
	n := startNode(t, node.Options{Relay: true, RegistrarFlags: []string{patientDrain}})
	// The delay leaves time for requests between any two responses.
	n.Relay.Delay(50 * time.Millisecond)
	// All pods serve both ports, so that every request can succeed at any time.
	pod := func(name, primary string) node.PodSpec {
		spec := paymentsPod(name, "8080,9090", "http:8080", "http:9090")
		spec.Annotations["endpoint.aether.io/port"] = primary
		return spec
	}
	addPod(t, n, pod("payments-1", "8080"))
	client := addClient(t, n, "client")
	waitHealthy(t, n, 8080, 1)
	waitRoutes(t, n)

	const rate = 200
	const bare = "payments.aether.internal"
	servers := map[*load.Load][]string{}
	for url, from := range map[string][]string{
		"http://" + bare + "/":                          {"*:8080", "*:9090"},
		"http://" + bare + ":8080/":                     {"*:8080"},
		"http://payments.default.aether.internal:9090/": {"*:9090"},
	} {
		servers[load.Get(t, client, "-rate", fmt.Sprint(rate), "-c", "8", url)] = from
	}
	portless := func(want string) {
		t.Helper()
		load.Get(t, client, "-n", "20", "http://"+bare+"/", "http://payments.default.aether.internal/").Stop(t, load.Want{From: []string{"*:" + want}})
	}

	awaitClusters(t, n, bare, bare+":9090")
	portless("8080")
	// Now two of three pods declare 9090.
	addPod(t, n, pod("payments-2", "9090"))
	third := addPod(t, n, pod("payments-3", "9090"))
	awaitClusters(t, n, bare, bare+":8080")
	portless("9090")
	// One pod declares each port: the lower number wins.
	if err := third.Del(t.Context()); err != nil {
		t.Fatal(err)
	}
	awaitClusters(t, n, bare, bare+":9090")
	portless("8080")

	for l, from := range servers {
		l.Stop(t, load.Want{From: from, MinCalls: rate})
	}
}

// A request for a port is still retried on another pod if the default port changes during its first attempt. Envoy
// looks the request's cluster up again for the retry.
func TestRetryDuringDefaultPortChange(t *testing.T) {
	t.Run("new default", func(t *testing.T) { checkRetryDuringChange(t, "8080") })
	t.Run("old default", func(t *testing.T) { checkRetryDuringChange(t, "9090") })
}

// checkRetryDuringChange calls a port while the default port changes from 9090 to 8080.
func checkRetryDuringChange(t *testing.T, called string) {
	t.Helper()
	n := startNode(t, node.Options{})
	var pods []*node.Pod
	for i, primary := range []string{"8080", "9090", "9090"} {
		spec := paymentsPod(fmt.Sprint("payments-", i), "8080,9090", "http:8080", "http:9090")
		spec.Annotations["endpoint.aether.io/port"] = primary
		pods = append(pods, addPod(t, n, spec))
	}
	client := addClient(t, n, "client")
	waitHealthy(t, n, 8080, len(pods))
	const bare = "payments.aether.internal"
	wait.Within(t, readyTimeout, func() string {
		if got, err := client.Curl(t.Context(), "http://"+bare+"/"); err != nil || !strings.HasSuffix(got.String(), ":9090") {
			return fmt.Sprintf("%s (%v), want port 9090", got, err)
		}
		return ""
	})
	awaitAttempt := dropMeshConnections(t, pods[1])
	requests := load.Get(t, client, "-rate", "50", "-c", "4", "http://"+bare+":"+called+"/")
	awaitAttempt()
	must(t, pods[2].Del(t.Context())) // one pod declares each port, so the lower number wins
	requests.Stop(t, load.Want{From: []string{"*:" + called}})
}

// If the last pod with the old default port is deleted, a waiting request without a port is retried on the new default port.
func TestRetryAfterDefaultPortVanishes(t *testing.T) {
	n := startNode(t, node.Options{})
	var pods []*node.Pod
	for i, number := range []uint16{8080, 9090} { // the lower number is the default from the start
		text := fmt.Sprint(number)
		spec := paymentsPod(fmt.Sprint("payments-", i), text, "http:"+text)
		spec.Annotations["endpoint.aether.io/port"] = text
		pods = append(pods, addPod(t, n, spec))
		waitHealthy(t, n, number, 1)
	}
	client := addClient(t, n, "client")
	awaitAttempt := dropMeshConnections(t, pods[0])
	var request sync.WaitGroup
	defer request.Wait()
	request.Go(func() {
		if got, err := client.Curl(t.Context(), "http://payments.aether.internal/"); err != nil || !strings.HasSuffix(got.String(), ":9090") {
			t.Errorf("%s (%v), want port 9090", got, err)
		}
	})
	awaitAttempt()
	must(t, pods[0].Del(t.Context()))
}

// dropMeshConnections makes a pod ignore new connections to its mesh port. The result waits until one has been attempted.
func dropMeshConnections(t *testing.T, pod *node.Pod) (awaitAttempt func()) {
	t.Helper()
	inPod(t, pod, "nft", "add table inet silent; add chain inet silent in { type filter hook prerouting priority -400; }; "+
		"add rule inet silent in tcp dport 15008 tcp flags syn counter drop")
	return func() {
		t.Helper()
		wait.Until(t, "a request waits for the silent pod", func() bool {
			rules, err := pod.Exec(t.Context(), "nft", "list", "table", "inet", "silent")
			return err == nil && !strings.Contains(rules, "packets 0 ")
		})
	}
}

const (
	// replacementDelay is how long the registrar is down. It is longer than replacing the DaemonSet's pod takes on a
	// busy node.
	replacementDelay = 6 * time.Second
	// resubscribeDelay is how long after clusters Envoy can resubscribe to load assignments. It is longer than Envoy's
	// backoff between connection attempts.
	resubscribeDelay = 2 * time.Second
)

// awaitWarming waits until one of Envoy's clusters waits for its load assignment.
func awaitWarming(t *testing.T, n *node.Node) {
	t.Helper()
	wait.Within(t, readyTimeout, func() string {
		got, err := n.EnvoyAdmin(t.Context(), "/stats?filter=^cluster_manager.warming_clusters$")
		if err != nil {
			t.Fatal(err)
		}
		return cmp.Diff("cluster_manager.warming_clusters: 1", strings.TrimSpace(got))
	})
}

// The first request for a port succeeds at every stage of a registrar's restart: while the
// registrar is down, when Envoy got the cluster from the old registrar but no load
// assignment, and when Envoy gets the cluster from the new registrar long before it can
// subscribe to the load assignment.
func TestColdOverRestart(t *testing.T) {
	n := startNode(t, node.Options{Relay: true})
	addPod(t, n, paymentsPod("payments-1", "8080,8081,8082,8083,5432=tcp", "http:8080", "http:8081", "http:8082", "http:8083", "tcp:5432"))
	client := addClient(t, n, "client")
	for _, port := range []uint16{8080, 8081, 8082, 8083, 5432} {
		waitHealthy(t, n, port, 1)
	}
	waitRoutes(t, n)
	var requests sync.WaitGroup
	ask := func(port string) {
		requests.Go(func() {
			if got, err := client.Curl(t.Context(), "http://payments.aether.internal:"+port+"/"); err != nil || got.String() != "200 payments-1:"+port {
				t.Errorf("port %s: %s (%v)", port, got, err)
			}
		})
	}
	ask("8080") // makes Envoy fetch the certificates
	requests.Wait()

	n.Relay.Sever()
	ask("8081")
	awaitWarming(t, n)
	if err := n.Registrar.Kill(); err != nil {
		t.Fatal(err)
	}
	n.Relay.Restore()
	ask("8082")
	requests.Go(func() {
		if got, err := client.TCP(t.Context(), "-timeout", "20s", "payments.aether.internal:5432"); err != nil || got.Banner != "hello from payments-1 port 5432" {
			t.Errorf("port 5432: %+v (%v)", got, err)
		}
	})
	time.Sleep(replacementDelay)
	if err := n.StartRegistrar(t.Context()); err != nil {
		t.Fatal(err)
	}
	requests.Wait()

	if err := n.Registrar.Stop(t.Context()); err != nil {
		t.Fatal(err)
	}
	n.Relay.Sever()
	if err := n.StartRegistrar(t.Context()); err != nil {
		t.Fatal(err)
	}
	ask("8083")
	awaitWarming(t, n)
	time.Sleep(resubscribeDelay)
	n.Relay.Restore()
	requests.Wait()
}
