package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
)

// The first request is measured for firstServices Services, and for firstPorts ports of firstPods mesh hostnames.
const (
	firstServices = 200
	firstPods     = 4
	firstPorts    = 50
	firstPort     = 7000
	unknownPorts  = 200
	// openBefore is the number of concurrent connections opened to Envoy before the measurement.
	openBefore = 1000
)

// firstRequest measures requests to clusters that Envoy does not have yet. Each request opens a connection.
func firstRequest(ctx context.Context, r *rig) ([]measure.Figure, error) {
	services, servicesErr := scripted(measureFirstToService)(ctx, r)
	hostnames, err := measureFirstToHostname(ctx, r)
	return append(services, hostnames...), errors.Join(servicesErr, err)
}

// measureFirstToService calls Services that share one pod.
func measureFirstToService(tb testing.TB, r *rig) []measure.Figure {
	tb.Helper()
	c := startCluster(tb, r, 2)
	client, server := c.addPod(tb, labeled, "client", nil), c.addPod(tb, labeled, "web", nil)
	application, err := serveInNamespace(tb.Context(), server.Netns, 8080)
	must(tb, err)
	tb.Cleanup(func() { _ = application.Close() })
	var urls []string
	for i := range firstServices {
		urls = append(urls, "http://"+c.createService(tb, fmt.Sprint("first-", i), server).Address(80)+"/")
	}
	last := c.createService(tb, "last", server).Address(80)
	awaitResponse(tb, client, "http://"+last+"/") // the node then has the earlier Services too
	must(tb, openMany(tb.Context(), client, last))
	call := newCaller(client.Netns, false)
	callEach := func() (times []time.Duration) {
		for _, url := range urls {
			took, err := call.getOK(tb.Context(), url)
			must(tb, err)
			times = append(times, took)
		}
		return times
	}
	first := callEach()
	return []measure.Figure{measure.CompareMedians("first request to a Service's port, with its connection", first, "the second request", callEach(), 4)}
}

// measureFirstToHostname calls whole ports, selected pods, and ports that no pod serves. Each request resolves the hostname.
func measureFirstToHostname(ctx context.Context, r *rig) (_ []measure.Figure, err error) {
	n, err := r.sharedNode(ctx)
	if err != nil {
		return nil, err
	}
	client, err := n.AddPod(ctx, node.PodSpec{Name: "first-client", Annotations: map[string]string{"endpoint.aether.io/ports": "none"}})
	if err != nil {
		return nil, err
	}
	defer deletePods(ctx, &err, client)
	for i := range firstPods {
		pod, end, err2 := addServerPod(ctx, n, fmt.Sprintf("first-%d", i))
		defer deletePods(ctx, &err, pod)
		defer end()
		if err2 != nil {
			return nil, err2
		}
	}
	if err := openMany(ctx, client, net.JoinHostPort("first-0.aether.internal", strconv.Itoa(firstPort))); err != nil {
		return nil, err
	}
	call := newCaller(client.Netns, false)
	ask := func(service, port, status int) (time.Duration, error) {
		url := fmt.Sprintf("http://first-%d.aether.internal:%d/", service, port)
		got, took, err := call.get(ctx, url)
		if err == nil && got != status {
			err = fmt.Errorf("%s: status %d, want %d", url, got, status)
		}
		return took, err
	}
	cold, warm, err := requestTwice(ask)
	if err != nil {
		return nil, err
	}
	coldPod, warmPod, err := requestTwice(func(service, port, status int) (time.Duration, error) {
		call.pod = fmt.Sprintf("first-%d", service)
		return ask(service, port, status)
	})
	if err != nil {
		return nil, err
	}
	call.pod = ""
	var unknown []time.Duration
	for i := range 2 * unknownPorts { // each port twice
		took, err := ask(0, 20_000+i%unknownPorts, http.StatusServiceUnavailable)
		if err != nil {
			return nil, err
		}
		unknown = append(unknown, took)
	}
	return []measure.Figure{
		measure.CompareMedians("first request to a mesh hostname's port, with DNS and connection", cold, "the second request", warm, 4),
		measure.CompareMedians("the same for a request that selects a pod by its name", coldPod, "the second request", warmPod, 4),
		measure.CompareMedians("request to a port that nobody serves: 503, with DNS and connection", unknown, "a served port", warm, 1),
	}, nil
}

// requestTwice sends two requests to each port.
func requestTwice(ask func(service, port, status int) (time.Duration, error)) (first, second []time.Duration, err error) {
	for _, times := range []*[]time.Duration{&first, &second} {
		for i := range firstPods * firstPorts {
			took, err := ask(i%firstPods, firstPort+i/firstPods, http.StatusOK)
			if err != nil {
				return nil, nil, err
			}
			*times = append(*times, took)
		}
	}
	return first, second, nil
}

// openMany opens many concurrent connections to Envoy, as on a node that has served for a while. When a multithreaded
// process opens its 129th, 257th or 513th file for the first time, the kernel copies the table of open files and waits
// for a grace period, which delays the thread by 10-20 ms. Without openMany this affected three of the 200 measured
// requests.
func openMany(ctx context.Context, client *node.Pod, address string) error {
	held := make([]net.Conn, 0, openBefore)
	defer func() {
		for _, conn := range held {
			_ = conn.Close()
		}
	}()
	call := newCaller(client.Netns, false)
	for range openBefore {
		conn, err := call.dial(ctx, "tcp", address)
		if err != nil {
			return fmt.Errorf("connect to Envoy: %w", err)
		}
		held = append(held, conn)
	}
	return nil
}

// addServerPod creates a pod with servers on all its ports. end stops the servers. The caller must call end and delete
// pod, unless it is nil, even after an error.
func addServerPod(ctx context.Context, n *node.Node, name string) (pod *node.Pod, end func(), err error) {
	var servers []*http.Server
	end = func() {
		for _, s := range servers {
			_ = s.Close()
		}
	}
	var ports []string
	for i := range firstPorts {
		ports = append(ports, fmt.Sprint(firstPort+i))
	}
	pod, err = n.AddPod(ctx, node.PodSpec{Name: name, Annotations: map[string]string{"endpoint.aether.io/ports": strings.Join(ports, ",")}})
	if err != nil {
		return nil, end, err
	}
	var errs []error
	for i := range firstPorts {
		s, err := serveInNamespace(ctx, pod.Netns, firstPort+i)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		servers = append(servers, s)
	}
	errs = append(errs, n.WaitHealthy(ctx, "default/"+name, firstPort+firstPorts-1, 1))
	return pod, end, errors.Join(errs...)
}
