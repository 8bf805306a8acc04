package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/portolan-mesh/portolan/api/cni/spool"
	"github.com/portolan-mesh/portolan/scripts/bench/internal/handwritten"
	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
	"github.com/portolan-mesh/portolan/scripts/bench/internal/traffic"
)

const (
	fortioImage = "portolan/fortio:lab"
	// pins is the directory in which the plugin pins the pods' network namespaces, with a note for each.
	pins = "/run/portolan/netns"
	// workers is the number of workers of each of the four Envoys, equal to the number of CPUs of a lab node.
	workers = 2
)

// measureRequests compares requests from a pod to a pod on the other node. A request passes each
// node's Envoy once.
func measureRequests(ctx context.Context, r *rig) (_ []measure.Figure, err error) {
	if err := r.ensureMesh(ctx); err != nil {
		return nil, err
	}
	if err := r.lab.Run(ctx, r.lab.Script(), "load", fortioImage, filepath.Join(r.lab.Root, "bin/fortio")); err != nil {
		return nil, err
	}
	w, err := r.watchPods(ctx)
	if err != nil {
		return nil, err
	}
	defer w.Stop()
	server := fortioPod("traffic", writerNode, map[string]string{"endpoint.aether.io/service": "traffic", "endpoint.aether.io/ports": "8080"})
	client := fortioPod("traffic-client", readerNode, map[string]string{"endpoint.aether.io/ports": "none"})
	raw := fortioPod("traffic-tcp", writerNode, map[string]string{"endpoint.aether.io/service": "traffic-tcp", "endpoint.aether.io/ports": "8080=tcp"})
	if _, err := w.startPods(ctx, r, server, raw, client); err != nil {
		return nil, err
	}
	running, err := r.client.CoreV1().Pods(namespace).Get(ctx, server.Name, metav1.GetOptions{})
	if err != nil {
		return nil, err
	}
	ip, err := netip.ParseAddr(running.Status.PodIP)
	if err != nil {
		return nil, err
	}
	written, err := r.startHandwrittenEnvoys(ctx, client.Name, server.Name, ip)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, written.stop()) }()
	var ours []int
	for _, node := range []int{writerNode, readerNode} {
		mesh, err := r.findProcesses(node)
		if err != nil {
			return nil, err
		}
		ours = append(ours, mesh["envoy"])
	}
	comparison := traffic.Comparison{
		Hops:   fmt.Sprintf("two Envoys with %d workers each, on two nodes", workers),
		Direct: traffic.Way{URL: fmt.Sprintf("http://%s:8080/", ip)},
		Mesh:   traffic.Way{URL: "http://traffic." + namespace + ".aether.internal/", Envoys: ours},
		HTTP1:  traffic.Way{URL: fmt.Sprintf("http://127.0.0.1:%d/", handwritten.HTTP1Port), Envoys: written.pids},
		HTTP2:  traffic.Way{URL: fmt.Sprintf("http://127.0.0.1:%d/", handwritten.HTTP2Port), Envoys: written.pids},
		Fortio: func(ctx context.Context, args ...string) (string, error) {
			return r.runFortio(ctx, client.Name, args...)
		},
	}
	figures, err := compareWays(ctx, comparison)
	return figures, errors.Join(err, w.deletePods(ctx, r, server, raw, client))
}

// compareWays returns the rows for an HTTP port, and for a raw TCP port behind the same Envoys.
func compareWays(ctx context.Context, c traffic.Comparison) ([]measure.Figure, error) {
	mesh := traffic.Way{URL: "http://traffic-tcp." + namespace + ".aether.internal:8080/", Envoys: c.Mesh.Envoys}
	written := traffic.Way{URL: fmt.Sprintf("http://127.0.0.1:%d/", handwritten.TCPPort), Envoys: c.HTTP1.Envoys}
	if err := awaitServers(ctx, c, mesh, written); err != nil {
		return nil, err
	}
	latency, latencyErr := c.Latency(ctx)
	throughput, throughputErr := c.Throughput(ctx)
	raw, err := c.RawTCP(ctx, mesh, written)
	return slices.Concat(latency, throughput, raw), errors.Join(latencyErr, throughputErr, err)
}

// awaitServers waits until a request succeeds on each path of the comparison, and on the others.
func awaitServers(ctx context.Context, c traffic.Comparison, others ...traffic.Way) error {
	for _, way := range append(others, c.Direct, c.Mesh, c.HTTP1, c.HTTP2) {
		if err := pollUntil(ctx, 100*time.Millisecond, way.URL+" to respond", func() (bool, error) {
			_, err := c.Fortio(ctx, "curl", "-loglevel", "error", way.URL)
			return err == nil, err
		}); err != nil {
			return err
		}
	}
	return nil
}

// fortioPod returns a pod that runs fortio's server.
func fortioPod(name string, node int, annotations map[string]string) *corev1.Pod {
	pod := newPod(name, node, annotations)
	pod.Spec.Containers[0].Image = fortioImage
	pod.Spec.Containers[0].Command = append([]string{"/usr/local/bin/fortio"}, traffic.FortioServer()...)
	return pod
}

// runFortio runs fortio in a pod and returns its output.
func (r *rig) runFortio(ctx context.Context, pod string, args ...string) (string, error) {
	cmd := r.lab.Command(ctx, append([]string{r.lab.Script(), "kubectl", "-n", namespace, "exec", pod, "--", "/usr/local/bin/fortio"}, args...)...)
	var errs bytes.Buffer
	cmd.Stderr = &errs
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("fortio in %s: %w: %s", pod, err, errs.Bytes())
	}
	return string(out), nil
}

// handwrittenEnvoys are two Envoys with a hand-written configuration, one on each node.
type handwrittenEnvoys struct {
	dir  string
	cmds []*exec.Cmd // lab.sh; the Envoys are its children
	pids []int       // of the Envoys
}

// startHandwrittenEnvoys starts the Envoys. It does not wait until they serve.
func (r *rig) startHandwrittenEnvoys(ctx context.Context, client, server string, ip netip.Addr) (_ *handwrittenEnvoys, err error) {
	h := &handwrittenEnvoys{}
	defer func() {
		if err != nil {
			err = errors.Join(err, h.stop())
		}
	}()
	if h.dir, err = os.MkdirTemp("", "portolan-handwritten-"); err != nil { // both nodes share the machine's /tmp
		return h, err
	}
	if err := handwritten.WriteCertificates(h.dir); err != nil {
		return h, err
	}
	clientNetns, err := r.podNetns(readerNode, client)
	if err != nil {
		return h, err
	}
	serverNetns, err := r.podNetns(writerNode, server)
	if err != nil {
		return h, err
	}
	for node, config := range map[int]handwritten.Config{
		readerNode: {Dir: h.dir, ClientNetns: clientNetns, ServerIP: ip},
		writerNode: {Dir: h.dir, ServerNetns: serverNetns},
	} {
		if err := h.start(ctx, r, node, config); err != nil {
			return h, err
		}
	}
	return h, nil
}

func (h *handwrittenEnvoys) start(ctx context.Context, r *rig, node int, config handwritten.Config) error {
	path := filepath.Join(h.dir, fmt.Sprintf("node%d.yaml", node))
	if err := config.Write(path); err != nil {
		return err
	}
	program := append([]string{cmp.Or(os.Getenv("ENVOY"), filepath.Join(r.lab.Root, "bin/envoy"))}, handwritten.Arguments(path, workers)...)
	cmd := r.lab.Command(context.WithoutCancel(ctx), append([]string{r.lab.Script(), "node", fmt.Sprint(node)}, program...)...)
	if err := cmd.Start(); err != nil {
		return err
	}
	h.cmds = append(h.cmds, cmd)
	return pollUntil(ctx, 20*time.Millisecond, fmt.Sprintf("the hand-written Envoy of node%d", node), func() (bool, error) {
		pid, err := r.lab.Process(node, program...)
		if err == nil {
			h.pids = append(h.pids, pid)
		}
		return err == nil, err
	})
}

// stop terminates the Envoys. Stopping the lab would also terminate them.
func (h *handwrittenEnvoys) stop() error {
	errs := []error{os.RemoveAll(h.dir)}
	for _, pid := range h.pids {
		errs = append(errs, syscall.Kill(pid, syscall.SIGKILL))
	}
	for i, cmd := range h.cmds {
		if i < len(h.pids) {
			_ = cmd.Wait() // the error only reports the signal
		}
	}
	return errors.Join(errs...)
}

// podNetns returns the path of a pod's network namespace on its node.
func (r *rig) podNetns(node int, pod string) (string, error) {
	dir, err := r.lab.File(node, pins)
	if err != nil {
		return "", err
	}
	notes, err := spool.Scan(dir)
	for _, e := range notes {
		if attached := e.Note.GetAttached(); attached.GetCniArgs()["K8S_POD_NAME"] == pod {
			return attached.GetNetns(), nil
		}
	}
	return "", errors.Join(fmt.Errorf("node%d has no pod %s", node, pod), err)
}
