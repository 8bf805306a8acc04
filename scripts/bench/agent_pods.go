package main

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
)

const (
	// Every pod of an Agent serves HTTP on both ports, but the mesh treats tcpPort as raw TCP.
	httpPort, tcpPort = 8080, 5432
	// serviceReplicas is the number of pods in each Service of a full node.
	serviceReplicas = 10
)

// attachPod creates a Pod object and runs its ADD.
func (a *Agent) attachPod(tb testing.TB) *node.Pod {
	tb.Helper()
	a.added++
	spec := a.CreatePod(tb, node.PodSpec{Namespace: labeled, Name: fmt.Sprint("pod-", a.added)}, func(object *corev1.Pod) {
		object.Spec.Containers[0].Ports = []corev1.ContainerPort{{ContainerPort: httpPort}, {ContainerPort: tcpPort}}
	})
	p, err := a.node.NewPod(tb.Context(), spec)
	must(tb, err)
	must(tb, p.Add(tb.Context()))
	return p
}

// startPod adds a Ready pod that serves both ports.
func (a *Agent) startPod(tb testing.TB) *node.Pod {
	tb.Helper()
	p := a.attachPod(tb)
	for _, port := range []int{httpPort, tcpPort} {
		_, err := serveInNamespace(tb.Context(), p.Netns, port)
		must(tb, err)
	}
	a.SetReady(tb, p)
	a.pods = append(a.pods, p)
	return p
}

// exposePods creates a Service with both ports, and returns when it serves a client.
func (a *Agent) exposePods(tb testing.TB, client *node.Pod, pods ...*node.Pod) *controlplane.Service {
	tb.Helper()
	s := a.CreateService(tb, labeled, pods[0].Spec.Name, corev1.ServiceSpec{
		IPFamilyPolicy: new(corev1.IPFamilyPolicySingleStack),
		Ports:          []corev1.ServicePort{controlplane.Port("http", httpPort, httpPort), controlplane.Port("tcp", tcpPort, tcpPort)},
	})
	s.SetEndpoints(tb, pods...)
	awaitResponse(tb, client, "http://"+s.Address(httpPort)+"/")
	awaitResponse(tb, client, "http://"+s.Address(tcpPort)+"/")
	return s
}

// Fill adds pods until the node is full, and puts them into Services. Each pod opens an HTTP connection and a raw TCP
// connection to another Service.
func (a *Agent) Fill(_ None, _ *None) error {
	return a.runStep(func(tb testing.TB) {
		tb.Helper()
		for len(a.pods) < nodePods {
			a.startPod(tb)
		}
		groups := slices.Collect(slices.Chunk(a.pods, serviceReplicas))
		for i, servers := range groups {
			clients := groups[(i+1)%len(groups)]
			s := a.exposePods(tb, clients[0], servers...)
			for _, client := range clients {
				for _, port := range []uint16{httpPort, tcpPort} {
					a.connections = append(a.connections, dialAndSend(tb, client, s.Address(port)))
				}
			}
		}
	})
}

// CheckConnections fails unless all connections of Fill still work.
func (a *Agent) CheckConnections(_ None, _ *None) error {
	for _, conn := range a.connections {
		if err := conn.sendRequest(); err != nil {
			return fmt.Errorf("use the connection from %s to %s: %w", conn.LocalAddr(), conn.RemoteAddr(), err)
		}
	}
	return nil
}

// openConnection is an HTTP client that, unlike a caller, never replaces its connection.
type openConnection struct {
	net.Conn

	reader *bufio.Reader
}

// dialAndSend opens a connection from a pod, and sends its first request.
func dialAndSend(tb testing.TB, client *node.Pod, address string) *openConnection {
	tb.Helper()
	conn, err := node.Dial(tb.Context(), client.Netns, "tcp4", address)
	must(tb, err)
	open := &openConnection{Conn: conn, reader: bufio.NewReader(conn)}
	must(tb, open.sendRequest())
	return open
}

func (c *openConnection) sendRequest() error {
	deadlineErr := c.SetDeadline(time.Now().Add(requestTimeout))
	_, writeErr := fmt.Fprintf(c, "GET / HTTP/1.1\r\nHost: %s\r\n\r\n", c.RemoteAddr())
	response, err := http.ReadResponse(c.reader, nil)
	if err != nil {
		return errors.Join(deadlineErr, writeErr, err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: status %d", c.RemoteAddr(), response.StatusCode)
	}
	_, err = io.Copy(io.Discard, response.Body)
	return err
}
