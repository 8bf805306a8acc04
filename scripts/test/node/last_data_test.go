package node

import (
	"errors"
	"fmt"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/containernetworking/cni/pkg/types"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/streamtest"
)

// byAffinity calls a Service with session affinity.
const byAffinity streamPath = "session affinity"

// jobCase is a Job that writes to a peer that does not read yet, closes its connection and exits.
type jobCase struct {
	path       streamPath
	direction  streamtest.Direction
	isUpgraded bool
	// size is 0 for as much as the buffers take.
	size int
}

// job is a jobCase whose connection is open.
type job struct {
	jobCase

	pod            *node.Pod
	listener       *streamtest.Server
	writer, reader *net.TCPConn
}

func (c *cluster) addJob(t *testing.T, name string, tt jobCase) *job {
	t.Helper()
	add := func(spec node.PodSpec) *node.Pod {
		return c.addEdited(t, spec, func(p *corev1.Pod) {
			p.Spec.ServiceAccountName = spec.Name
			p.Spec.RestartPolicy = corev1.RestartPolicyNever
		})
	}
	number := map[bool]uint16{false: 5432, true: 8080}[tt.isUpgraded]
	s := streamScene{client: add(servingPod(name + "-client"))}
	server := add(node.PodSpec{Name: name + "-server", Annotations: map[string]string{annotation.KeyPorts: "8080,5432=tcp"}})
	s.listener = streamtest.Listen(t, server.Netns, int(number))
	s.server = c.expose(t, server, s.client)
	nodetest.AwaitCaptured(t, s.client, server)
	address := s.findAddress(tt.path, number)
	if tt.path == byAffinity {
		sticky := c.CreateService(t, shop, name+"-sticky", corev1.ServiceSpec{
			SessionAffinity: corev1.ServiceAffinityClientIP, Ports: []corev1.ServicePort{controlplane.Port("db", 81, 5432)},
		})
		sticky.SetEndpoints(t, server)
		sticky.ProxyWithAffinity(t, server)
		address = sticky.Address(81)
	}
	j := &job{jobCase: tt, listener: s.listener, pod: s.client}
	if tt.direction == streamtest.Download {
		j.pod = server
	}
	if tt.isUpgraded {
		j.writer, j.reader = s.listener.Upgrade(t, s.client.Netns, address, s.server.meshName+":8080").Ends(tt.direction)
	} else {
		j.writer, j.reader = s.listener.Connect(t, s.client.Netns, address).Ends(tt.direction)
	}
	return j
}

// exit writes the data and closes the connection. It then reports the exit as the kubelet does, which keeps the phase until DEL
// has succeeded.
func (j *job) exit(t *testing.T, c *cluster, runtime string, age time.Duration) {
	t.Helper()
	if j.size == 0 {
		j.size = streamtest.Fill(t, j.writer)
	} else {
		_ = j.writer.SetWriteDeadline(time.Now().Add(streamtest.Timeout))
		_, err := j.writer.Write(make([]byte, j.size))
		must(t, err)
	}
	j.listener.Close()
	_, _ = j.writer.CloseWrite(), j.writer.Close() // another case's child process may have a copy of the descriptor
	c.PatchPod(t, j.pod, fmt.Sprintf(`{"status": {"conditions": [{"type": "Ready", "status": "False", "reason": "PodCompleted"}],
		"containerStatuses": [{"name": "app", "containerID": "%s://1", "state": {"terminated": {"exitCode": 0, "finishedAt": %q}}}]}}`,
		runtime, time.Now().Add(-age).Format(time.RFC3339)), "status")
}

// stopSandbox calls DEL once, as containerd does, and reports whether the pod's network is gone.
func (j *job) stopSandbox(t *testing.T) bool {
	t.Helper()
	_, err := j.pod.Exec(t.Context(), "ip", "link", "set", "lo", "down")
	err = errors.Join(err, j.pod.Del(t.Context()))
	if code, _ := node.CNIError(err); code == types.ErrTryAgainLater {
		return false
	}
	must(t, errors.Join(err, j.pod.Delete(t.Context())))
	return true
}

// read reads until the stream ends, and closes the connection.
func (j *job) read() streamtest.Result {
	defer j.reader.Close()
	_ = j.reader.SetReadDeadline(time.Now().Add(2 * streamtest.Timeout))
	return streamtest.Read(streamtest.Throttle(j.reader, 4_000_000))
}

// deliver repeats DEL as the kubelet does. The reader starts after the first DEL, but not before delay has passed.
func (j *job) deliver(t *testing.T, delay time.Duration) {
	t.Helper()
	resumes := time.After(delay)
	isStopped := j.stopSandbox(t)
	read := make(chan streamtest.Result, 1)
	go func() {
		<-resumes
		read <- j.read()
	}()
	for !isStopped {
		isStopped = j.stopSandbox(t)
	}
	if got := <-read; got != (streamtest.Result{Bytes: j.size, End: streamtest.EOF}) {
		t.Errorf("%+v: the reader got %v", j.jobCase, got)
	}
}

func listJobCases(sizes ...int) (out []jobCase) {
	for _, size := range sizes {
		for _, direction := range streamtest.Directions() {
			for _, path := range append(listStreamPaths(), byAffinity) {
				out = append(out, jobCase{path, direction, false, size})
			}
			for _, path := range listStreamPaths() {
				out = append(out, jobCase{path, direction, true, size})
			}
		}
	}
	return out
}

// A Job's data outlasts a DEL, and arrives when its reader resumes. The cases run concurrently, each with its own pods.
//
// In the long form, the readers pause for 75 seconds, or for longer than the kernel remembers a closed socket by default.
func TestFinishedPodKeepsNetwork(t *testing.T) {
	c := startAccessCluster(t, shop)
	delays := map[time.Duration][]jobCase{0: {
		{byPodIP, streamtest.Upload, false, 0},
		{byService, streamtest.Download, false, 0},
		{byHostname, streamtest.Upload, false, 3_000_000},
		{byService, streamtest.Upload, true, 3_000_000},
		{byPodIP, streamtest.Upload, true, 3_000_000},
	}}
	if !testing.Short() {
		delays = map[time.Duration][]jobCase{75 * time.Second: listJobCases(0), 2 * time.Minute: listJobCases(3_000_000)}
	}
	var running sync.WaitGroup
	defer running.Wait()
	for delay, list := range delays {
		for i, tt := range list {
			j := c.addJob(t, fmt.Sprintf("job%d-%v", i, delay), tt)
			running.Go(func() {
				j.exit(t, c, "containerd", 0)
				j.deliver(t, delay)
			})
		}
	}
	for name, cause := range map[string]string{"late": "more than 5 minutes ago", "crio": "this node uses cri-o", "deleted": "is being deleted"} {
		j := c.addJob(t, name, jobCase{path: byService, direction: streamtest.Upload})
		running.Go(func() { c.checkLostData(t, j, name, cause) })
	}
	for name, tt := range map[string]jobCase{
		"idle-server":   {byService, streamtest.Upload, false, 300_000},
		"idle-client":   {byService, streamtest.Download, false, 300_000},
		"idle-upgraded": {byService, streamtest.Upload, true, 300_000},
	} {
		j := c.addJob(t, name, tt)
		running.Go(func() { c.checkIdlePeer(t, j) })
	}
}

// checkLostData checks that DEL succeeds if the pod cannot keep its network. The reader gets a reset, and the pod an event.
func (c *cluster) checkLostData(t *testing.T, j *job, name, cause string) {
	t.Helper()
	switch name {
	case "late":
		j.exit(t, c, "containerd", 5*time.Minute-10*time.Second)
	case "crio":
		j.exit(t, c, "cri-o", 0)
	case "deleted":
		j.exit(t, c, "containerd", 0)
		if !testing.Short() && j.stopSandbox(t) {
			t.Error("the DEL before the deletion was not postponed")
		}
		must(t, c.Client.CoreV1().Pods(shop).Delete(t.Context(), j.pod.Spec.Name, metav1.DeleteOptions{}))
	}
	if !j.stopSandbox(t) {
		t.Errorf("%s: DEL was postponed", name)
	} else if got := j.read(); got.End != streamtest.Reset {
		t.Errorf("%s: the reader got %v, want a reset", name, got)
	}
	c.awaitEvent(t, j.pod, "did not read the pod's last data", cause)
}

// checkIdlePeer checks that DEL is not postponed for a peer that has all data, and neither reads nor closes.
func (c *cluster) checkIdlePeer(t *testing.T, j *job) {
	t.Helper()
	j.exit(t, c, "containerd", 0)
	if !j.stopSandbox(t) {
		t.Errorf("%+v: DEL was postponed", j.jobCase)
	} else if got := j.read(); got != (streamtest.Result{Bytes: j.size, End: streamtest.EOF}) {
		t.Errorf("%+v: the reader got %v", j.jobCase, got)
	}
}
