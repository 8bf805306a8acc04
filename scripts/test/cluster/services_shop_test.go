package cluster

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// debianPod is a pod that runs a script with the Debian programs of `make test-applications`, which works because the
// nodes share the machine's files.
const debianPod = `
apiVersion: v1
kind: Pod
metadata: {name: NAME, labels: {app: NAME}}
spec:
  nodeName: NODE
  terminationGracePeriodSeconds: 1
  containers:
  - name: app
    image: portolan/podserver:lab
    command: [/bin/sh, -euc, "SCRIPT"]
    env: [{name: PATH, value: /usr/bin}]
    resources: {requests: {cpu: 100m}}
    securityContext: {runAsUser: 1000, runAsGroup: 1000}
    PROBE
    volumeMounts:
    - {name: data, mountPath: /data}
    - {name: programs, mountPath: /usr, subPath: usr, readOnly: true}
    - {name: programs, mountPath: /bin, subPath: usr/bin, readOnly: true}
    - {name: programs, mountPath: /lib, subPath: usr/lib, readOnly: true}
    - {name: programs, mountPath: /lib64, subPath: usr/lib64, readOnly: true}
    - {name: programs, mountPath: /etc/passwd, subPath: etc/passwd, readOnly: true}
  volumes:
  - {name: data, emptyDir: {}}
  - {name: programs, hostPath: {path: PROGRAMS, type: Directory}}
---
`

// storeSet is a StatefulSet with a pod on each node.
const storeSet = `
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: store}
spec:
  serviceName: store
  replicas: 2
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: store}}
  template:
    metadata: {labels: {app: store}}
    spec:
      terminationGracePeriodSeconds: 1
      affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: store}}}]}}
      containers: [%s]
---
`

// reportJob is a Job whose pods call a Service as their first action, in an init container, and then call a pod of the
// StatefulSet.
const reportJob = `
apiVersion: batch/v1
kind: Job
metadata: {name: %s}
spec:
  completions: %d
  parallelism: 3
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      initContainers:
      - {name: init, image: "portolan/podserver:lab", command: [/usr/local/bin/podserver, get, "http://payments/"]}
      containers:
      - {name: app, image: "portolan/podserver:lab", command: [/usr/local/bin/podserver, tcp, "store-0.store:7000"]}
`

// shop is an application whose manifests do not mention the mesh. The pods of store are its clients, and call each
// other too.
type shop struct {
	*cluster
	namespace string
	// servers are the pods of payments (HTTP), orders (gRPC), store (raw TCP) and database (PostgreSQL).
	servers, stores []corev1.Pod
	// tools has psql and curl, and runs on the other node than the database.
	tools *corev1.Pod
	// outsider runs in a namespace without the label. It calls the shop and is called by it.
	outsider *corev1.Pod
}

// renderDatabase returns PostgreSQL on node2 with its Service, and the pod tools on node1. root is the repository.
func renderDatabase(root string) string {
	programs := filepath.Join(root, "bin/applications")
	const postgres = "initdb --no-sync --username=postgres --auth=trust --pgdata=/data/db; echo 'host all all all trust' >> /data/db/pg_hba.conf; " +
		"exec postgres -D /data/db -c 'listen_addresses=*' -c unix_socket_directories= -c fsync=off"
	return strings.Join([]string{
		renderService("database", "database", "ports: [{port: 5432}]"),
		strings.NewReplacer("NAME", "database", "NODE", "node2", "SCRIPT", postgres, "PROGRAMS", programs,
			"PROBE", "readinessProbe: {tcpSocket: {port: 5432}, periodSeconds: 1}").Replace(debianPod),
		strings.NewReplacer("NAME", "tools", "NODE", "node1", "SCRIPT", "exec sleep 1d", "PROGRAMS", programs, "PROBE", "").Replace(debianPod),
	}, "")
}

// startShop starts the application without the label, and waits until its Services work.
func startShop(t *testing.T, namespace string) *shop {
	t.Helper()
	outside := namespace + "-outside"
	s := &shop{cluster: newScenario(t, namespace, outside), namespace: namespace}
	s.apply(t, namespace, strings.Join([]string{
		renderService("payments", "payments", httpPort),
		renderService("unused", "payments", httpPort),
		renderService("orders", "orders", "ports: [{name: grpc, port: 9090}]"),
		renderService("store", "store", "clusterIP: None, ports: [{port: 7000}]"),
		renderDatabase(s.lab.Root),
		renderDaemonSet("payments", renderContainer("http:8080", "ports: [{containerPort: 8080}], readinessProbe: {httpGet: {port: 8080}, periodSeconds: 1}")),
		renderDaemonSet("orders", renderContainer("h2:9090", "")),
		fmt.Sprintf(storeSet, renderContainer("tcp:7000", "")),
	}, ""))
	s.apply(t, outside, renderPod("outsider", "outsider", "node1", renderContainer("http:8080 tcp:7000", "")))
	s.outsider, s.tools = &s.awaitPods(t, outside, "app=outsider", 1)[0], &s.awaitPods(t, namespace, "app=tools", 1)[0]
	s.stores = s.awaitPods(t, namespace, "app=store", 2)
	proxied := s.awaitPods(t, namespace, "app in (payments, orders, database)", 2*nodes+1)
	s.servers = slices.Concat(proxied, s.stores)
	s.awaitProxied(t, proxied)
	for i := range s.stores {
		wait.Within(t, waitTimeout, func() string {
			var got answer.TCP
			if err := s.tryPodserver(t.Context(), &s.stores[0], &got, "tcp", s.stores[i].Name+".store:7000"); err != nil || got.Error != "" {
				return fmt.Sprintf("%s: %+v, %v", s.stores[i].Name, got, err)
			}
			return ""
		})
	}
	return s
}

// startCalls starts `podserver call` in the stores and the outsider, and waits until each has made some calls. targets
// returns a caller's targets. The names of Services must be followed by suffix, and peer is a raw TCP server.
func (s *shop) startCalls(t *testing.T, targets func(suffix, peer string) []string) load.Group {
	t.Helper()
	loads := load.Group{
		load.Call(t, s.enterPod(&s.stores[0]), targets("", "store-1.store")...),
		load.Call(t, s.enterPod(&s.stores[1]), targets("", "store-0.store")...),
		load.Call(t, s.enterPod(&s.stores[1]), targets("", s.outsider.Status.PodIP)...),
		load.Call(t, s.enterPod(s.outsider), targets("."+s.namespace, "store-1.store."+s.namespace)...),
	}
	loads.AwaitCalls(t, 8)
	return loads
}

// startSteadyLoad calls all servers, each time over a new connection. The returned function stops the load, and fails
// the test if a call has failed.
func (s *shop) startSteadyLoad(t *testing.T) (stop func()) {
	t.Helper()
	loads := s.startCalls(t, func(suffix, peer string) []string {
		return []string{
			"post://payments" + suffix + "?rate=6&fresh=true", "grpc://orders" + suffix + ":9090?rate=4&fresh=true", "tcp://" + peer + ":7000?rate=4",
		}
	})
	session, done := s.openSession(t), make(chan struct{})
	result := make(chan error, 1)
	go func() {
		for {
			row, err := session.query(`\connect -reuse-previous=on` + "\nSELECT '" + marker + "';")
			if err == nil && row != marker {
				err = errors.New(row)
			}
			select {
			case <-done:
			case <-t.Context().Done():
			case <-time.After(300 * time.Millisecond):
				if err == nil {
					continue
				}
			}
			result <- err
			return
		}
	}()
	return func() {
		t.Helper()
		close(done)
		if err := <-result; err != nil {
			t.Errorf("a new connection to PostgreSQL: %v", err)
		}
		logChecked(t, "all %d calls over new connections have succeeded", loads.Stop(t, load.Want{}).Requests)
	}
}

// holdConnections opens connections to all servers, and keeps using them. The returned function closes them, and fails
// the test if a call has failed or a connection was closed earlier.
func (s *shop) holdConnections(t *testing.T) (stop func()) {
	t.Helper()
	const held = "?rate=20&hold=1h&every=500ms&calls=2"
	loads := s.startCalls(t, func(suffix, peer string) []string {
		return []string{"post://payments" + suffix + "?rate=4&open=1", "grpc://orders" + suffix + ":9090" + held, "tcp://" + peer + ":7000" + held}
	})
	// The database sees the caller's address with and without the mesh.
	const identify = "SELECT host(inet_client_addr()), pg_backend_pid();"
	session := s.openSession(t)
	before, err := session.query(identify)
	if err != nil || !strings.HasPrefix(before, s.tools.Status.PodIP+"|") {
		t.Fatalf("PostgreSQL: %q, %v, want the client address %s", before, err, s.tools.Status.PodIP)
	}
	return func() {
		t.Helper()
		if after, err := session.query(identify); err != nil || after != before {
			t.Errorf("the PostgreSQL session was %q, and is %q, %v", before, after, err)
		}
		for _, l := range loads {
			got := l.Stop(t, load.Want{})
			dialed := slices.DeleteFunc(got.Calls, func(c answer.Call) bool { return !c.Dialed })
			if len(dialed) != 1 {
				t.Errorf("%s needed %d HTTP connections, want 1: %+v", got.Name, len(dialed), dialed)
			}
		}
	}
}

// runJob runs a Job with this number of pods, and fails the test unless the first request of each has this transport.
// It returns the pods.
func (s *shop) runJob(t *testing.T, name string, completions int, want transport) []corev1.Pod {
	t.Helper()
	s.apply(t, s.namespace, fmt.Sprintf(reportJob, name, completions))
	var pods []corev1.Pod
	wait.Within(t, waitTimeout+time.Duration(completions)*5*time.Second, func() string {
		var err error
		if pods, err = s.listPods(t.Context(), s.namespace, "job-name="+name); err != nil {
			return err.Error()
		}
		succeeded := 0
		for i := range pods {
			if pods[i].Status.Phase == corev1.PodFailed {
				t.Fatalf("%s has failed: %s", pods[i].Name, s.kubectl(t, "-n", s.namespace, "logs", "--all-containers", "--ignore-errors", pods[i].Name))
			}
			if pods[i].Status.Phase == corev1.PodSucceeded {
				succeeded++
			}
		}
		if succeeded < completions {
			return fmt.Sprintf("%d of %d pods of %s have succeeded", succeeded, completions, name)
		}
		return ""
	})
	for i := range pods {
		var tally answer.Tally
		var line answer.TCP
		s.decodeLog(t, &pods[i], "init", &tally)
		s.decodeLog(t, &pods[i], "app", &line)
		if failed, _ := failedResponses(tally); failed > 0 || line.Lines != 1 {
			t.Errorf("%s: %v and %+v, want two responses", pods[i].Name, tally.Answers, line)
		}
		if problem := describeTransport(tally, &pods[i], want); problem != "" {
			t.Errorf("the init container of %s: %s", pods[i].Name, problem)
		}
	}
	return pods
}

// decodeLog decodes the JSON output of a container into the value into.
func (c *cluster) decodeLog(t *testing.T, pod *corev1.Pod, container string, into any) {
	t.Helper()
	log, err := c.client.CoreV1().Pods(pod.Namespace).GetLogs(pod.Name, &corev1.PodLogOptions{Container: container}).DoRaw(t.Context())
	if err == nil {
		err = json.Unmarshal(log, into)
	}
	if err != nil {
		t.Fatalf("container %s of %s: %v: %s", container, pod.Name, err, log)
	}
}

// sqlSession is a psql process that is connected to the shop's database. It exits at the first error, and never
// reconnects by itself.
type sqlSession struct {
	input  io.Writer
	output *bufio.Reader
}

// openSession starts psql until the test ends.
func (s *shop) openSession(t *testing.T) sqlSession {
	t.Helper()
	cmd := s.podCommand(t.Context(), s.tools, "psql", "-qwAt", "--set=ON_ERROR_STOP=1", "postgresql://postgres@database/postgres?connect_timeout=30")
	input, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	output, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	cmd.Stderr = cmd.Stdout
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // the test's context has killed it
	return sqlSession{input, bufio.NewReader(output)}
}

// query returns the first line of a statement's result, or of its error message.
func (s sqlSession) query(statement string) (string, error) {
	if _, err := fmt.Fprintln(s.input, statement); err != nil {
		return "", err
	}
	row, err := s.output.ReadString('\n')
	return strings.TrimSpace(row), err
}
