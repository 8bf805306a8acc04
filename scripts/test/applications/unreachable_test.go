package applications

import (
	"fmt"
	"net/netip"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// HAProxy's plain TCP checks notice a pod IP that stops responding, and notice its return. A refusal affects only the
// caller whose connections time out, and expires without a registrar.
func TestUnreachablePodAddress(t *testing.T) {
	m := &members{node: nodetest.Start(t, node.Options{})}
	add := func(name string) *node.Pod {
		return nodetest.AddPod(t, m.node, node.PodSpec{
			Name: name, Annotations: map[string]string{annotation.KeyServices: "true", annotation.KeyExcludePorts: "5432"},
			Servers: []node.Server{{Container: "app", Listen: []string{"http:8080", "tcp:5432"}}},
		})
	}
	proxy, good, failing, blocked := m.addPod(t, "proxy"), add("good"), add("failing"), add("blocked")
	nodetest.AwaitCaptured(t, proxy, good, failing)
	haproxy := startProgram(t, proxy, "haproxy", "-db", "-f", createFile(t, proxy, "haproxy.cfg", fmt.Sprintf(`
listen web
	bind 127.0.0.1:80
	mode http
	log stdout format raw local0
	option log-health-checks
	timeout connect 5s
	timeout client 1m
	timeout server 1m
	default-server check inter 300ms
	server good %s
	server failing %s
`, formatAddress(good, 8080), formatAddress(failing, 8080))))
	wait.Output(t, readyTimeout, haproxy.Log, "web/failing succeeded")

	const drop = "table inet outage { chain in { type filter hook prerouting priority -400; %s drop; }; }"
	runProgram(t, failing, "nft", fmt.Sprintf(drop, ""))
	// Like a NetworkPolicy, this rule blocks one caller.
	runProgram(t, good, "nft", fmt.Sprintf(drop, fmt.Sprint("ip6 saddr ", blocked.IPs()[1], " tcp dport 8080")))
	good6 := func(number uint16) string { return netip.AddrPortFrom(good.IPs()[1], number).String() }
	startProgram(t, proxy, "sh", "-c", "while sleep 0.3; do curl -s 127.0.0.1; done")
	_ = dialOnce(t, blocked, good6(8080))
	wait.Output(t, readyTimeout, haproxy.Log, "web/failing is DOWN")
	awaitDial(t, blocked, good6(8080), syscall.ECONNREFUSED)
	runProgram(t, proxy, "curl", "-fsS", "http://127.0.0.1/[1-10]", "http://"+good6(8080))
	if _, err := blocked.TCP(t.Context(), good6(5432), "hello"); err != nil {
		t.Errorf("a call to an excluded port: %v", err)
	}
	tools := &diagnosedShop{node: m.node}
	tools.awaitCommand(t, "explain default/proxy "+formatAddress(failing, 8080), 2, "cannot connect to 1 of 1 pods",
		"the mesh refuses new connections to port 8080 of default/failing")
	const finding = "port 8080 of pod default/failing does not respond to default/proxy, so the mesh refuses"
	tools.awaitCommand(t, "check --strict", 2, "pod IPs warning: "+finding, "port 8080 of pod default/good does not respond to default/blocked, ")
	tools.awaitCommand(t, "status", 0, finding)
	if log := haproxy.Log(); strings.Contains(log, "web/failing is UP") {
		t.Errorf("the refusal was interrupted:\n%s", log)
	}

	runProgram(t, failing, "nft", "delete table inet outage")
	wait.Output(t, readyTimeout, haproxy.Log, "web/failing is UP")
	runProgram(t, proxy, "curl", "-fsS", formatAddress(failing, 8080))

	awaitDial(t, blocked, good6(8080), syscall.ECONNREFUSED)
	if err := m.node.Registrar.Kill(); err != nil {
		t.Fatal(err)
	}
	awaitDial(t, blocked, good6(8080), nil)
	if err := m.node.StartRegistrar(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// libpq moves on to its second host once the mesh refuses the first, at a ClusterIP and at a mesh hostname. It returns when the
// first host responds again.
func TestPostgreSQLSecondHost(t *testing.T) {
	c := controlplane.Start(t, filepath.Join(nodetest.Bin(t), "registrar"), repo.Path("registrar/deploy"))
	c.CreateNamespace(t, "shop", annotation.KeyServices)
	n := nodetest.Start(t, node.Options{RegistrarFlags: c.NodeFlags(t)})
	add := func(name, ports string) *node.Pod {
		p := c.AddEditedPod(t, n, node.PodSpec{
			Name: name, Namespace: "shop", Image: imageDir(t), ResolvConf: resolvConf,
			Annotations: map[string]string{annotation.KeyService: name, annotation.KeyPorts: ports},
		}, func(*corev1.Pod) {})
		c.SetReady(t, p)
		return p
	}
	client, primary, standby := add("client", "none"), add("primary", "5432=tcp"), add("standby", "5432=tcp")
	var clusterIPs []string
	for _, p := range []*node.Pod{primary, standby} {
		startPostgreSQL(t, p)
		s := c.CreateService(t, "shop", p.Spec.Name, corev1.ServiceSpec{Ports: []corev1.ServicePort{controlplane.Port("db", 5432, 5432)}})
		s.SetEndpoints(t, p)
		clusterIPs = append(clusterIPs, s.Address(5432))
	}
	lists := []string{strings.Join(clusterIPs, ","), "primary.shop.aether.internal,standby.shop.aether.internal"}
	buildQuery := func(hosts string) []string {
		argv := withPassword(hosts, "SELECT inet_server_addr()")
		argv[len(argv)-1] += "?tcp_user_timeout=2000"
		return argv
	}
	awaitServer := func(want *node.Pod) {
		t.Helper()
		for _, hosts := range lists {
			wait.Within(t, readyTimeout, func() string {
				// The timeout interrupts only the attempts that the mesh has accepted.
				if out, err := client.Exec(t.Context(), append([]string{"timeout", "2"}, buildQuery(hosts)...)...); err != nil || strings.TrimSpace(out) != want.IP().String() {
					return fmt.Sprintf("%s: %q (%v), want %s", hosts, out, err, want.Spec.Name)
				}
				return ""
			})
		}
	}
	awaitServer(primary)
	runNft := func(script string) { // the image has no nft
		t.Helper()
		if out, err := exec.CommandContext(t.Context(), "nsenter", "--net="+primary.Netns, "nft", script).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	runNft("table inet outage { chain in { type filter hook prerouting priority -400; drop; }; }")
	for _, hosts := range lists {
		startProgram(t, client, buildQuery(hosts)...)
	}
	awaitServer(standby)
	tools := &diagnosedShop{node: n}
	tools.awaitCommand(t, "check --strict", 2, "no endpoint of shop/primary:5432 responds to shop/client, so the mesh refuses")
	tools.awaitCommand(t, "explain shop/client primary.shop.aether.internal:5432", 2, "the mesh refuses new connections to this port")
	tools.awaitCommand(t, "explain shop/client "+clusterIPs[0], 2, "the mesh refuses new connections to this port")
	runNft("delete table inet outage")
	awaitServer(primary)
}
