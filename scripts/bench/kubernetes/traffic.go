package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/bench/internal/handwritten"
	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
	"github.com/portolan-mesh/portolan/scripts/bench/internal/traffic"
)

const fortioImage = "portolan/fortio:lab"

// trafficPods are a client on one node, and servers with an HTTP port and a raw TCP port on the other.
type trafficPods struct{ client, http, raw *corev1.Pod }

func newTrafficPods(namespace, name string) trafficPods {
	return trafficPods{
		client: newFortioPod(namespace, name+"-client", readerNode),
		http:   newFortioPod(namespace, name+"-http", writerNode),
		raw:    newFortioPod(namespace, name+"-tcp", writerNode),
	}
}

// trafficBench has separate pods for each way to call, so that the mesh's packet rules slow only the mesh.
type trafficBench struct {
	*rig

	// The pods of label use the label, and those of named have mesh hostnames.
	label, named trafficPods
	// client and server are outside the mesh.
	client, server *corev1.Pod
}

// measureRequests compares requests from a pod to a pod on the other node. A request passes each node's Envoy once.
func measureRequests(ctx context.Context, r *rig) ([]measure.Figure, error) {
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
	b := trafficBench{
		rig: r, label: newTrafficPods(labeled, "label"), named: newTrafficPods(unlabeled, "named"),
		client: newFortioPod(unlabeled, "plain-client", readerNode), server: newFortioPod(unlabeled, "plain", writerNode),
	}
	b.named.client.Annotations = map[string]string{annotation.KeyPorts: "none"}
	b.named.http.Annotations = map[string]string{annotation.KeyService: b.named.http.Name, annotation.KeyPorts: "8080"}
	b.named.raw.Annotations = map[string]string{annotation.KeyService: b.named.raw.Name, annotation.KeyPorts: "8080=tcp"}
	pods := []*corev1.Pod{b.label.client, b.label.http, b.label.raw, b.named.client, b.named.http, b.named.raw, b.client, b.server}
	if _, err := w.startPods(ctx, r, pods...); err != nil {
		return nil, err
	}
	figures, err := b.compareWays(ctx)
	return figures, errors.Join(err, w.deletePods(ctx, r, pods...))
}

// compareWays sends each load over all ways. The hand-written Envoys have as many workers as the mesh's.
func (b trafficBench) compareWays(ctx context.Context) (figures []measure.Figure, err error) {
	workers, err := b.countWorkers(ctx, readerNode)
	if err != nil {
		return nil, err
	}
	written, err := b.startHandwrittenEnvoys(ctx, b.client, b.server, workers)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, written.stop()) }()
	ways, err := b.prepareWays(ctx, written.pids)
	if err != nil {
		return nil, err
	}
	if err := awaitServers(ctx, ways); err != nil {
		return nil, err
	}
	for _, load := range []traffic.Load{traffic.OneConnection(), traffic.OpenConnections(), traffic.NewConnections()} {
		got, err := traffic.Compare(ctx, load, fmt.Sprintf("two nodes, %d workers each", workers), ways...)
		if err != nil {
			return figures, err
		}
		figures = append(figures, got...)
	}
	return figures, nil
}

// prepareWays creates the Services and returns all ways. written are the process IDs of the hand-written Envoys.
func (b trafficBench) prepareWays(ctx context.Context, written []int) ([]*traffic.Way, error) {
	writer, writerErr := b.findProcesses(writerNode)
	reader, readerErr := b.findProcesses(readerNode)
	plainURL, plainErr := b.createService(ctx, b.server, "http")
	httpURL, httpErr := b.createService(ctx, b.label.http, "http")
	rawURL, rawErr := b.createService(ctx, b.label.raw, "tcp")
	if err := errors.Join(writerErr, readerErr, plainErr, httpErr, rawErr); err != nil {
		return nil, err
	}
	throughWritten := func(name string, port int) *traffic.Way {
		return &traffic.Way{Name: name, Fortio: b.bindFortio(b.client), URL: fmt.Sprintf("http://127.0.0.1:%d/", port), Envoys: written}
	}
	throughMesh := func(name string, client *corev1.Pod, url string, baseline *traffic.Way) *traffic.Way {
		return &traffic.Way{Name: name, Fortio: b.bindFortio(client), URL: url, Envoys: []int{writer["envoy"], reader["envoy"]}, Baseline: baseline}
	}
	formatMeshURL := func(server *corev1.Pod) string {
		return "http://" + server.Name + "." + server.Namespace + ".aether.internal:8080/"
	}
	writtenHTTP, writtenRaw := throughWritten("HTTP, hand-written", handwritten.HTTP1Port), throughWritten("raw TCP, hand-written", handwritten.TCPPort)
	return []*traffic.Way{
		throughMesh("HTTP, label", b.label.client, httpURL, writtenHTTP),
		throughMesh("HTTP, mesh hostname", b.named.client, formatMeshURL(b.named.http), writtenHTTP),
		writtenHTTP,
		throughWritten("HTTP, hand-written with HTTP/2 between the nodes", handwritten.HTTP2Port),
		throughMesh("raw TCP, label", b.label.client, rawURL, writtenRaw),
		throughMesh("raw TCP, mesh hostname", b.named.client, formatMeshURL(b.named.raw), writtenRaw),
		writtenRaw,
		{Name: "no mesh, through kube-proxy", Fortio: b.bindFortio(b.client), URL: plainURL},
	}, nil
}

// awaitServers waits until a request succeeds on each way.
func awaitServers(ctx context.Context, ways []*traffic.Way) error {
	for _, way := range ways {
		if err := pollUntil(ctx, 100*time.Millisecond, way.URL+" to respond", func() (bool, error) {
			_, err := way.Fortio(ctx, "curl", "-loglevel", "error", way.URL)
			return err == nil, err
		}); err != nil {
			return err
		}
	}
	return nil
}

// newFortioPod returns a pod that runs fortio's server.
func newFortioPod(namespace, name string, node int) *corev1.Pod {
	pod := newPod(namespace, name, node)
	pod.Spec.Containers[0].Image = fortioImage
	pod.Spec.Containers[0].Command = append([]string{"/usr/local/bin/fortio"}, traffic.FortioServer()...)
	return pod
}

// bindFortio returns a function that runs fortio in a pod.
func (r *rig) bindFortio(pod *corev1.Pod) traffic.Fortio {
	return func(ctx context.Context, args ...string) (string, error) {
		cmd := r.lab.Command(ctx, append([]string{r.lab.Script(), "kubectl", "-n", pod.Namespace, "exec", pod.Name, "--", "/usr/local/bin/fortio"}, args...)...)
		var errs bytes.Buffer
		cmd.Stderr = &errs
		out, err := cmd.Output()
		if err != nil {
			return "", fmt.Errorf("fortio in %s: %w: %s", pod.Name, err, errs.Bytes())
		}
		return string(out), nil
	}
}
