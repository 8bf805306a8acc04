package main

import (
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/bench/internal/handwritten"
	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
	"github.com/portolan-mesh/portolan/scripts/bench/internal/traffic"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
)

const (
	requestSamples  = 31
	requestsPerTurn = 16
	// A connection costs about ten times as much as a request.
	connectionSamples  = 21
	connectionsPerTurn = 3
	// ruleCallers is the number of callers in the measured access rule.
	ruleCallers = 10
	// maxControlError is how far the ratio of two identical paths may be from 1.
	maxControlError = 0.02
)

// requestBench has the paths that HTTP requests and raw TCP connections share. Each path has its own two pods, and all
// paths through the mesh use the node's Envoy.
type requestBench struct {
	*cluster

	tb testing.TB
	// raw is set if the servers' port is a tcp port, and each request opens a connection.
	raw bool
	// meshAgain and envoyAgain are copies of mesh and envoy. They show the error of the measurement.
	mesh, meshAgain, withRule, envoy, envoyAgain, haproxy *requestPath
}

// startRequestBench gives every proxy one worker. With two workers the cost would depend on chance, because two wakeups
// are saved if the same worker handles both passes of a connection.
func startRequestBench(tb testing.TB, r *rig, raw bool) *requestBench {
	tb.Helper()
	b := &requestBench{cluster: startCluster(tb, r, 1), tb: tb, raw: raw}
	b.mesh, b.meshAgain, b.withRule = b.addMeshPath("named-a", ""), b.addMeshPath("named-b", ""), b.addMeshPath("guarded", buildAccessRule())
	startEnvoy := func(client, server *node.Pod) (*handwrittenProxy, error) {
		return startHandwrittenEnvoy(tb.Context(), r, 1, client, server)
	}
	b.envoy, b.envoyAgain = b.addProxyPath("envoy-a", startEnvoy), b.addProxyPath("envoy-b", startEnvoy)
	b.haproxy = b.addProxyPath("haproxy", func(client, server *node.Pod) (*handwrittenProxy, error) {
		return startHAProxy(tb.Context(), client, server)
	})
	return b
}

// buildAccessRule returns a rule that admits the clients and other callers.
func buildAccessRule() string {
	var rule strings.Builder
	for i := range ruleCallers - 1 {
		fmt.Fprintf(&rule, "ns/%s/sa/caller-%d ", unlabeled, i)
	}
	return "8080=" + rule.String() + "ns/" + unlabeled + "/sa/" + controlplane.PodAccount
}

// addPodPair adds a client pod and a pod that serves port 8080 under a mesh name. rule may be empty.
func (b *requestBench) addPodPair(namespace, name, rule string) (client, server *node.Pod) {
	annotations := map[string]string{annotation.KeyService: name, annotation.KeyPorts: "8080"}
	if b.raw {
		annotations[annotation.KeyPorts] = "8080=tcp"
	}
	if rule != "" {
		annotations[annotation.KeyAllow] = rule
	}
	server = b.addPod(b.tb, namespace, name, annotations)
	application, err := serveInNamespace(b.tb.Context(), server.Netns, 8080)
	must(b.tb, err)
	b.tb.Cleanup(func() { _ = application.Close() })
	return b.addPod(b.tb, namespace, name+"-client", map[string]string{annotation.KeyPorts: "none"}), server
}

// newPath returns a path when it serves requests.
func (b *requestBench) newPath(name string, client *node.Pod, url string, proxy int) *requestPath {
	awaitResponse(b.tb, client, url)
	return &requestPath{name: name, client: newCaller(client.Netns, !b.raw), url: url, proxy: proxy}
}

func (b *requestBench) addMeshPath(name, rule string) *requestPath {
	client, _ := b.addPodPair(unlabeled, name, rule)
	return b.newPath(name, client, "http://"+name+"."+unlabeled+".aether.internal:8080/", b.node.Envoy.Pid())
}

func (b *requestBench) addServicePath() *requestPath {
	client, server := b.addPodPair(labeled, "web", "")
	portName := "http"
	if b.raw {
		portName = "tcp"
	}
	return b.newPath("service", client, "http://"+b.createServiceWithPort(b.tb, "web", portName, server).Address(80)+"/", b.node.Envoy.Pid())
}

func (b *requestBench) addDirectPath() *requestPath {
	client, server := b.addPodPair(unlabeled, "direct", "")
	return b.newPath("direct", client, fmt.Sprintf("http://%s:8080/", server.IP()), 0)
}

func (b *requestBench) addProxyPath(name string, start func(client, server *node.Pod) (*handwrittenProxy, error)) *requestPath {
	client, server := b.addPodPair(unlabeled, name, "")
	proxy, err := start(client, server)
	must(b.tb, err)
	b.tb.Cleanup(func() { must(b.tb, proxy.stop()) })
	port := handwritten.HTTP1Port
	if b.raw {
		port = handwritten.TCPPort
	}
	return b.newPath(name, client, formatLoopbackURL(port), proxy.cmd.Process.Pid)
}

func (b *requestBench) listPaths() []*requestPath {
	return []*requestPath{b.mesh, b.meshAgain, b.withRule, b.envoy, b.envoyAgain, b.haproxy}
}

// compareCPUTimes returns the rows of the shared paths. what names the measurement.
func (b *requestBench) compareCPUTimes(what string) []measure.Figure {
	return []measure.Figure{
		compareControl(what+", control: a second mesh name in the same Envoy", b.meshAgain, b.mesh),
		compareControl(what+", control: a second hand-written Envoy", b.envoyAgain, b.envoy),
		compareSamples(what+" by mesh name", b.mesh.cpu, "hand-written Envoy", b.envoy.cpu, traffic.MaxCost),
		compareSamples(what+" by mesh name", b.mesh.cpu, "HAProxy", b.haproxy.cpu, 0),
		compareSamples(what+" with an access rule", b.withRule.cpu, "a pod without a rule", b.mesh.cpu, 1.05),
	}
}

// compareControl returns the row for two identical paths. A MISS means that the machine was too busy for the other rows.
func compareControl(what string, second, first *requestPath) measure.Figure {
	figure := compareSamples(what, second.cpu, "the first", first.cpu, 0)
	figure.OK = math.Abs(measure.P50(measure.Ratios(second.cpu, first.cpu))-1) <= maxControlError
	figure.Aim = fmt.Sprintf("%gx to %gx", 1-maxControlError, 1+maxControlError)
	return figure
}

// measureRequestCost compares small HTTP/1.1 requests over an open connection. Each passes its proxy twice, outbound and
// inbound.
func measureRequestCost(tb testing.TB, r *rig) []measure.Figure {
	tb.Helper()
	b := startRequestBench(tb, r, false)
	service, direct := b.addServicePath(), b.addDirectPath()
	must(tb, measureInTurns(tb.Context(), requestSamples, requestsPerTurn, append(b.listPaths(), service, direct)...))
	const what = "proxy's CPU time for a request"
	return append(b.compareCPUTimes(what),
		compareSamples(what+" through a Kubernetes Service", service.cpu, "hand-written Envoy", b.envoy.cpu, traffic.MaxCost),
		compareSamples(fmt.Sprintf("latency that the mesh adds to a direct request (%d us), on one core", measure.P50(direct.latency).Microseconds()),
			measure.Minus(b.mesh.latency, direct.latency), "hand-written Envoy", measure.Minus(b.envoy.latency, direct.latency), traffic.MaxCost),
	)
}

// measureConnectionCost compares raw TCP connections that carry one small exchange.
func measureConnectionCost(tb testing.TB, r *rig) []measure.Figure {
	tb.Helper()
	b := startRequestBench(tb, r, true)
	service := b.addServicePath()
	must(tb, measureInTurns(tb.Context(), connectionSamples, connectionsPerTurn, append(b.listPaths(), service)...))
	const what = "proxy's CPU time for a raw TCP connection"
	return append(b.compareCPUTimes(what),
		compareSamples(what+" through a Kubernetes Service", service.cpu, "hand-written Envoy", b.envoy.cpu, traffic.MaxCost))
}
