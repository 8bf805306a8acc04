package main

import (
	"fmt"
	"net/http"
	"net/netip"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
)

const (
	// idleConnections is the number of open HTTP/1 connections whose cost the row headless measures, for idleWindow.
	idleConnections = 1000
	idleWindow      = 20 * time.Second
)

// measureHeadless compares HTTP calls to the pod of a headless Service with calls to the same pod through a ClusterIP.
func measureHeadless(tb testing.TB, r *rig) []measure.Figure {
	tb.Helper()
	c := startCluster(tb, r, 1)
	client, server := c.addPod(tb, labeled, "client", nil), c.addPod(tb, labeled, "server", nil)
	_, err := serveHandler(tb.Context(), server.Netns, httpPort, requireIdentityHeader)
	must(tb, err)
	c.CreateService(tb, labeled, "members", corev1.ServiceSpec{
		ClusterIP: corev1.ClusterIPNone, IPFamilyPolicy: new(corev1.IPFamilyPolicySingleStack),
		Ports: []corev1.ServicePort{controlplane.Port("http", httpPort, httpPort)},
	}).SetEndpoints(tb, server)
	podAddress, serviceAddress := netip.AddrPortFrom(server.IP(), httpPort).String(), c.createService(tb, "web", server).Address(80)

	newPath := func(address string) *requestPath {
		url := "http://" + address + "/"
		awaitResponse(tb, client, url)
		return &requestPath{name: address, client: newCaller(client.Netns, true), url: url, proxy: c.node.Envoy.Pid()}
	}
	toPod, toService := newPath(podAddress), newPath(serviceAddress)
	must(tb, measureInTurns(tb.Context(), requestSamples, requestsPerTurn, toPod, toService))

	const baseline = "the same pod through a ClusterIP"
	serviceIdle, podIdle := c.measureIdleEnvoy(tb, client, serviceAddress), c.measureIdleEnvoy(tb, client, podAddress)
	return []measure.Figure{
		compareSamples("Envoy's CPU time for an HTTP request to the pod of a headless Service", toPod.cpu, baseline, toService.cpu, 0),
		{
			OK: true, Aim: "none", What: fmt.Sprintf("Envoy's CPU time with %d idle HTTP/1 connections to that pod", idleConnections),
			Measured: fmt.Sprintf("%.2f %% of a core", podIdle), Compared: fmt.Sprintf("%s (%.2f %% of a core)", baseline, serviceIdle),
		},
	}
}

// requireIdentityHeader refuses a request that the mesh has carried as raw TCP, as it does until the node knows the headless Service.
func requireIdentityHeader(w http.ResponseWriter, request *http.Request) {
	if request.Header.Get("X-Forwarded-Client-Cert") == "" {
		w.WriteHeader(http.StatusMisdirectedRequest)
	}
}

// measureIdleEnvoy returns Envoy's percentage of a core while a pod holds idleConnections to an address.
func (c *cluster) measureIdleEnvoy(tb testing.TB, client *node.Pod, address string) float64 {
	tb.Helper()
	connections := make([]*openConnection, idleConnections)
	for i := range connections {
		connections[i] = dialAndSend(tb, client, address)
	}
	before := readCPUTime(tb, c.node.Envoy.Pid())
	sleep(tb, idleWindow)
	after := readCPUTime(tb, c.node.Envoy.Pid())
	for _, conn := range connections {
		must(tb, conn.sendRequest()) // a connection that had closed would have cost nothing
		must(tb, conn.Close())
	}
	return 100 * measure.Ratio(after-before, idleWindow)
}
