package node

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// Envoy and mesh DNS are replaced three times under load, once together with the registrar, and each time with a
// different number of workers. No request and no lookup fails, whether its connection is new or persistent, and a raw
// TCP connection stays open until it is closed.
func TestDataPlaneIsReplacedWithoutOutage(t *testing.T) {
	n := startNode(t, node.Options{})
	var servers []*node.Process
	for _, name := range []string{"payments-1", "payments-2"} {
		servers = append(servers, addPod(t, n, multiPort(name)).Servers()...)
	}
	client := addClient(t, n, "client")
	waitHealthy(t, n, 8080, 2)
	waitHealthy(t, n, 9090, 2)
	waitHealthy(t, n, 5432, 2)
	loads := load.Group{
		load.Get(t, client, "-c", "8", "-rate", "200", "http://payments.aether.internal/"),
		load.Get(t, client, "-c", "4", "-rate", "100", "-h2", "http://payments.aether.internal:9090/"),
		load.Get(t, client, "-c", "8", "-rate", "200", "-keepalive=false", "http://payments.aether.internal:8080/"),
	}
	for i, workers := range []int{8, 1, 4} {
		held, err := client.Start(fmt.Sprintf("held-%d", i), n.Binary("podserver"), "tcp", "-duration", "1h", "payments.aether.internal:5432")
		if err != nil {
			t.Fatal(err)
		}
		wait.Within(t, readyTimeout, func() string {
			connections := 0
			for _, s := range servers {
				connections += strings.Count(s.Log(), "msg=connection port=5432")
			}
			if connections <= i {
				return "no connection to port 5432: " + held.Log()
			}
			return ""
		})
		n.SetWorkers(workers)
		retire, err := n.SurgeEnvoy(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if err := n.ReplaceDNS(t.Context()); err != nil {
			t.Fatal(err)
		}
		if i == 1 {
			if err := n.Registrar.Kill(); err != nil {
				t.Fatal(err)
			}
			callWithoutRegistrar(t, client)
			if err := n.StartRegistrar(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		retired := make(chan error, 1)
		go func() { retired <- retire(t.Context()) }()
		// The old Envoy has closed its sockets and keeps the raw TCP connection. Pods can start meanwhile, because
		// nothing waits for the old Envoy to get their listeners.
		wait.Within(t, readyTimeout, func() string {
			text, err := n.StatusText(t.Context())
			words := strings.Join(strings.Fields(text), " ")
			if err != nil || !strings.Contains(words, "another Envoy has replaced it; requests and raw TCP connections left: ") ||
				!strings.Contains(words, "port 5432 of default/payments-") {
				return fmt.Sprintf("%s (%v)", text, err)
			}
			return ""
		})
		if i == 2 { // its successor learns of the drain
			if err := errors.Join(n.Registrar.Kill(), n.StartRegistrar(t.Context()), n.WaitReady(t.Context())); err != nil {
				t.Fatal(err)
			}
		}
		late := addClient(t, n, fmt.Sprintf("late-%d", i))
		if got, err := late.Curl(t.Context(), "http://payments.aether.internal:9090/"); err != nil || !strings.HasPrefix(got.String(), "200 payments-") {
			t.Errorf("a pod that started meanwhile: %s (%v)", got, err)
		}
		if !held.Running() {
			t.Errorf("the raw TCP connection has ended: %s", held.Log())
		}
		if err := errors.Join(held.Kill(), <-retired); err != nil {
			t.Fatal(err)
		}
	}
	loads.Stop(t, fromPayments())
}

// callWithoutRegistrar calls each port of payments over new connections, while two Envoys serve the
// node and no registrar runs. The kernel gives about half of the connections to the newer Envoy.
func callWithoutRegistrar(t *testing.T, client *node.Pod) {
	t.Helper()
	for _, args := range [][]string{
		{"http://payments.aether.internal/", "http://payments.aether.internal:8080/"},
		{"-h2", "http://payments.aether.internal:9090/"},
	} {
		load.Get(t, client, append([]string{"-n", "20", "-keepalive=false"}, args...)...).Stop(t, fromPayments())
	}
	for range 10 {
		if got, err := client.TCP(t.Context(), "payments.aether.internal:5432"); err != nil || !strings.HasPrefix(got.Banner, "hello from payments-") {
			t.Errorf("raw TCP without a registrar: %+v (%v)", got, err)
		}
	}
}
