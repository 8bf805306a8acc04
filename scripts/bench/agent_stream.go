package main

import (
	"errors"
	"io"
	"net"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/streamtest"
)

// One turn of a bulk transfer has bulkBytes, in writes of bulkChunk as iperf3 makes them.
const bulkBytes, bulkChunk = 64 << 20, 128 << 10

// Transfer is the cost of one turn of a bulk transfer. CPU is Envoy's CPU time.
type Transfer struct{ Duration, CPU time.Duration }

// StartStream opens the raw TCP connection for Upload and Download, through a Service.
func (a *Agent) StartStream(_ None, _ *None) error {
	return a.runStep(func(tb testing.TB) {
		tb.Helper()
		client, server := a.startPod(tb), a.attachPod(tb)
		listener := streamtest.Listen(tb, server.Netns, tcpPort)
		a.SetReady(tb, server)
		s := a.CreateService(tb, labeled, server.Spec.Name, corev1.ServiceSpec{
			IPFamilyPolicy: new(corev1.IPFamilyPolicySingleStack), Ports: []corev1.ServicePort{controlplane.Port("tcp", tcpPort, tcpPort)},
		})
		s.SetEndpoints(tb, server)
		a.stream = listener.Connect(tb, client.Netns, s.Address(tcpPort))
	})
}

// Upload sends bulkBytes to the server.
func (a *Agent) Upload(_ None, cost *Transfer) error {
	return a.timeTransfer(a.stream.Client, a.stream.Server, cost)
}

// Download sends bulkBytes to the client.
func (a *Agent) Download(_ None, cost *Transfer) error {
	return a.timeTransfer(a.stream.Server, a.stream.Client, cost)
}

func (a *Agent) timeTransfer(writer, reader *net.TCPConn, cost *Transfer) error {
	before, err := measure.CPUTime(a.node.Envoy.Pid())
	begin, written := time.Now(), make(chan error, 1)
	err = errors.Join(err, writer.SetDeadline(begin.Add(streamtest.Timeout)), reader.SetDeadline(begin.Add(streamtest.Timeout)))
	go func() {
		var err error
		for sent, chunk := 0, make([]byte, bulkChunk); sent < bulkBytes && err == nil; sent += bulkChunk {
			_, err = writer.Write(chunk)
		}
		written <- err
	}()
	for read, chunk := 0, make([]byte, bulkChunk); read < bulkBytes && err == nil; read += bulkChunk {
		_, err = io.ReadFull(reader, chunk)
	}
	cost.Duration = time.Since(begin)
	after, cpuErr := measure.CPUTime(a.node.Envoy.Pid())
	cost.CPU = after - before
	return errors.Join(err, cpuErr, <-written)
}
