package multicluster

import (
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// The successful responses of payments in mesh-b and mesh-a.
const (
	localHTTP, localTCP   = "200 mesh-b:8080", "200 mesh-b:5432"
	remoteHTTP, remoteTCP = "200 mesh-a:8080", "200 mesh-a:5432"
)

// store has payments, whose servers report their mesh, and its caller web. The container db closes its port on SIGUSR1, and
// opens it on SIGUSR2.
const store = `
apiVersion: v1
kind: ServiceAccount
metadata: {name: payments}
---
apiVersion: v1
kind: Service
metadata: {name: payments}
spec:
  selector: {app: payments}
  ports: [{name: http, port: 80, targetPort: 8080}, {name: db, port: 5432}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: payments}
spec:
  replicas: 2
  selector: {matchLabels: {app: payments}}
  template:
    metadata: {labels: {app: payments}}
    spec:
      serviceAccountName: payments
      containers:
      - name: api
        image: portolan/podserver:shell
        command: [/usr/local/bin/podserver, serve, --name=MESH, "http:8080"]
        ports: [{containerPort: 8080}]
        readinessProbe: {httpGet: {port: 8080}, periodSeconds: 1, timeoutSeconds: 5}
        lifecycle: {preStop: {sleep: {seconds: 3}}}
      - name: db
        image: portolan/podserver:shell
        command:
        - /usr/local/bin/busybox
        - sh
        - -c
        - |
          start() { /usr/local/bin/podserver serve --name=MESH tcp:5432 & server=$!; }
          trap 'kill $server' USR1; trap start USR2; trap exit TERM
          start
          /usr/local/bin/busybox sleep 100000 & timer=$!
          while true; do wait $timer; done
        ports: [{containerPort: 5432}]
        startupProbe: {tcpSocket: {port: 5432}, periodSeconds: 1, failureThreshold: 60}
        lifecycle: {preStop: {sleep: {seconds: 3}}}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: web}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      serviceAccountName: web
      containers:
      - name: web
        image: portolan/podserver:shell
        command: [/usr/local/bin/podserver, serve, "http:7000"]
`

// stores is the namespace store in both clusters. Mesh-b's payments fails over to mesh-a's. As a load.Pod, it is mesh-b's web.
type stores struct{ a, b cluster }

// startStores returns when mesh-b has the offer and its calls are local.
func startStores(t *testing.T, a, b cluster) stores {
	t.Helper()
	s := stores{a, b}
	busybox, err := exec.LookPath("busybox")
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []cluster{a, b} {
		if err := c.Run(t.Context(), c.Script(), "load", "portolan/podserver:shell", filepath.Join(c.Root, "bin/podserver"), busybox); err != nil {
			t.Fatal(err)
		}
		c.createLabeledNamespace(t, "store")
		c.kubectl(t, strings.ReplaceAll(store, "MESH", c.name), "-n", "store", "apply", "-f", "-")
	}
	for _, c := range []cluster{a, b} {
		c.kubectl(t, "", "-n", "store", "rollout", "status", "--timeout=120s", "deployment")
	}
	a.kubectl(t, "", "annotate", "namespace", "store", annotation.KeyAllow+"=*=anyone")
	exportToB(t, a, b, "payments.store.svc")
	b.kubectl(t, "", "-n", "store", "annotate", "service", "payments", annotation.KeyFailover+"="+a.name)
	b.awaitImport(t, "mesh-a.payments.store.svc")
	s.awaitServers(t, localHTTP, localTCP)
	return s
}

func (stores) PodName() string { return "web" }

func (s stores) PodserverCommand(ctx context.Context, args ...string) *exec.Cmd {
	return s.b.Command(ctx, append([]string{s.b.Script(), "kubectl", "-n", "store", "exec", "-i", "deploy/web", "--", "/usr/local/bin/podserver"}, args...)...)
}

// runPodserver decodes the output of a podserver command in web into the value into, even if the call has failed.
func (s stores) runPodserver(t *testing.T, into any, args ...string) {
	t.Helper()
	out, err := s.PodserverCommand(t.Context(), args...).Output()
	if json.Unmarshal(out, into) != nil {
		t.Fatalf("podserver %s printed %q: %v", args, out, err)
	}
}

// get sends n requests from web to payments.
func (s stores) get(t *testing.T, n int) (tally answer.Tally) {
	t.Helper()
	s.runPodserver(t, &tally, "get", "-n", strconv.Itoa(n), "http://payments/")
	return tally
}

// awaitServers waits until web's HTTP requests and raw TCP connections get these responses.
func (s stores) awaitServers(t *testing.T, wantHTTP, wantTCP string) {
	t.Helper()
	wait.Within(t, waitTimeout, func() string {
		var connection answer.TCP
		s.runPodserver(t, &connection, "tcp", "payments:5432", "hello")
		if origin, err := answer.ParseBanner(connection.Banner); err != nil || "200 "+origin.String() != wantTCP {
			return fmt.Sprintf("raw TCP got %+v, want %s", connection, wantTCP)
		}
		if got := s.get(t, 10).Answers; got[wantHTTP] != 10 {
			return fmt.Sprintf("HTTP got %v, want %s", got, wantHTTP)
		}
		return ""
	})
}

// scalePayments waits until the pods are ready or, for zero, deleted.
func (c cluster) scalePayments(t *testing.T, replicas int) {
	t.Helper()
	c.kubectl(t, "", "-n", "store", "scale", "deploy/payments", "--replicas="+strconv.Itoa(replicas))
	if replicas == 0 {
		c.kubectl(t, "", "-n", "store", "wait", "--timeout=120s", "--for=delete", "pod", "-l", "app=payments")
		return
	}
	c.kubectl(t, "", "-n", "store", "rollout", "status", "--timeout=120s", "deploy/payments")
}

// signalDatabases sends a signal to the container db of each pod of payments.
func (c cluster) signalDatabases(t *testing.T, signal string) {
	t.Helper()
	for pod := range strings.FieldsSeq(c.kubectl(t, "", "-n", "store", "get", "pods", "-l", "app=payments", "-o", "name")) {
		c.kubectl(t, "", "-n", "store", "exec", pod, "-c", "db", "--", "/usr/local/bin/busybox", "kill", "-"+signal, "1")
	}
}

// sumSeries returns the sum of the node's series of a traffic metric that have all the labels.
func (c cluster) sumSeries(t *testing.T, metric string, labels ...string) (sum int) {
	t.Helper()
	metrics, err := c.Command(t.Context(), c.Script(), "node", "1", "curl", "-sS", "http://127.0.0.1:15073/metrics").Output()
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(metrics)) {
		series, value, _ := strings.Cut(strings.TrimSpace(line), "} ")
		if !strings.HasPrefix(series, metric+"{") || slices.ContainsFunc(labels, func(l string) bool { return !strings.Contains(series, l) }) {
			continue
		}
		count, err := strconv.Atoi(value)
		if err != nil {
			t.Fatal(err)
		}
		sum += count
	}
	return sum
}
