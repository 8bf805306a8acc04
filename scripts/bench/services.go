package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"syscall"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
)

const (
	// serviceAddRounds is the number of ADDs of each kind of pod.
	serviceAddRounds = 60
	// One round of traffic that is not captured opens plainConnections connections, or sends plainBytes bytes.
	plainRounds      = 41
	plainConnections = 500
	plainBytes       = 64 << 20
)

// addOfLabeledPod compares the ADDs of pods that use the mesh for Services, have a mesh name, or both.
func addOfLabeledPod(tb testing.TB, r *rig) []measure.Figure {
	tb.Helper()
	c := startCluster(tb, r, 2)
	// These pods keep the certificates, so that no measured ADD waits for the signer.
	c.addPod(tb, labeled, "resident", onePort())
	c.addPod(tb, unlabeled, "resident", onePort())
	got, err := measure.Interleave(tb.Context(), serviceAddRounds, c.timeAdd("outside the mesh", unlabeled, nil),
		c.timeAdd("mesh name", unlabeled, onePort()), c.timeAdd("labeled", labeled, nil), c.timeAdd("both", labeled, onePort()))
	must(tb, err)
	outside, named, label, both := measure.P50(got[0]), measure.P50(got[1]), measure.P50(got[2]), measure.P50(got[3])
	compared := fmt.Sprintf("a pod with a mesh name (%s; outside the mesh %s)", measure.Millis(named), measure.Millis(outside))
	return []measure.Figure{
		{
			OK: measure.Ratio(label, named) <= 1.3, What: "ADD of a pod with one port that uses the mesh for Services",
			Measured: formatIncrease(label, named), Compared: compared, Aim: "<= +30 %",
		},
		{OK: true, What: "ADD of such a pod that also has a mesh name", Measured: formatIncrease(both, named), Compared: compared, Aim: "none"},
	}
}

func formatIncrease(d, baseline time.Duration) string {
	return fmt.Sprintf("%+.0f %% (%s)", 100*(measure.Ratio(d, baseline)-1), measure.Millis(d))
}

// trafficNotCaptured compares connections from three kinds of pods to a pod outside the mesh.
func trafficNotCaptured(tb testing.TB, r *rig) []measure.Figure {
	tb.Helper()
	c := startCluster(tb, r, 2)
	listener := listenIn(tb, c.addPod(tb, unlabeled, "server", nil), 8080)
	go discardAll(listener)
	clients := []*node.Pod{c.addPod(tb, labeled, "labeled", nil), c.addPod(tb, unlabeled, "named", onePort()), c.addPod(tb, unlabeled, "outside", nil)}
	var figures []measure.Figure
	for _, load := range []struct {
		unit               string
		connections, bytes int
		amount             float64
	}{
		{"connections/s", plainConnections, 0, plainConnections},
		{"MB/s", 1, plainBytes, plainBytes / 1e6},
	} {
		var variants []measure.Variant[time.Duration]
		payload := make([]byte, load.bytes)
		for _, p := range clients {
			variants = append(variants, measure.Variant[time.Duration]{Name: p.Spec.Name, Measure: func(ctx context.Context) (time.Duration, error) {
				return inNamespace(p.Netns, func() (time.Duration, error) {
					return timeConnections(ctx, listener.Addr().String(), load.connections, payload)
				})
			}})
		}
		got, err := measure.Interleave(tb.Context(), plainRounds, variants...)
		must(tb, err)
		rate := func(i int) float64 { return load.amount / measure.P50(got[i]).Seconds() }
		for i, baseline := range []string{"a pod with only a mesh name", "a pod outside the mesh"} {
			relative := measure.P50(measure.Ratios(got[i+1], got[0]))
			figures = append(figures, measure.Figure{
				OK: relative >= 0.95, What: load.unit + " that are not captured, from a pod that uses the mesh for Services",
				Measured: fmt.Sprintf("%+.1f %% (%.0f)", 100*(relative-1), rate(0)),
				Compared: fmt.Sprintf("%s (%.0f)", baseline, rate(i+1)), Aim: "<= 5 % worse",
			})
		}
	}
	return figures
}

// discardAll reads one connection at a time until the listener is closed.
func discardAll(listener net.Listener) {
	buffer := make([]byte, 1<<20)
	for {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		for err == nil {
			_, err = conn.Read(buffer)
		}
		// A reset leaves no socket in TIME_WAIT, whose ports would slow down later rounds.
		_ = conn.(*net.TCPConn).SetLinger(0)
		_ = conn.Close()
	}
}

// timeConnections sends the payload over each of count consecutive connections to discardAll.
func timeConnections(ctx context.Context, address string, count int, payload []byte) (time.Duration, error) {
	begin := time.Now()
	dialer := net.Dialer{Timeout: requestTimeout}
	for range count {
		conn, err := dialer.DialContext(ctx, "tcp4", address)
		if err != nil {
			return 0, fmt.Errorf("connect: %w", err)
		}
		err = conn.SetDeadline(time.Now().Add(requestTimeout))
		_, writeErr := conn.Write(payload)
		err = errors.Join(err, writeErr, conn.(*net.TCPConn).CloseWrite())
		if _, readErr := io.Copy(io.Discard, conn); !errors.Is(readErr, syscall.ECONNRESET) {
			err = errors.Join(err, readErr)
		}
		if err := errors.Join(err, conn.Close()); err != nil {
			return 0, fmt.Errorf("send to %s: %w", address, err)
		}
	}
	return time.Since(begin), nil
}
