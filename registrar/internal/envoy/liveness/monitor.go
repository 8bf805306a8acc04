// Package liveness kills an Envoy whose main thread hangs, so that the kubelet or systemd restarts it. Envoy's own watchdog
// covers the workers.
//
// Rejected: a liveness probe of the kubelet. Two Envoys share the node's ports during a handover, and Envoy's image has no
// program that could reach its admin socket. Also rejected: Envoy's watchdog for the main thread, which stops with a stopped
// process. Both count wall-clock time, and on a busy node, one large update of the configuration can take that long.
package liveness

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"syscall"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/host/unixsocket"
	"github.com/portolan-mesh/portolan/registrar/internal/sleep"
)

// probesPerTimeout divides the timeout into the intervals between probes, and between samples of the thread.
const probesPerTimeout = 20

// Monitor watches the Envoy that listens at an admin socket.
type Monitor struct {
	AdminSocket string
	// Timeout is how long the main thread may fail to respond, without the time in which it waits for a CPU or for the disk.
	Timeout time.Duration
	Log     *slog.Logger
}

// Run probes Envoy until ctx is canceled.
func (m Monitor) Run(ctx context.Context) {
	for sleep.For(ctx, m.Timeout/probesPerTimeout) {
		m.Probe(ctx)
	}
}

// Probe returns when Envoy has responded or exited. Every reaction counts, because a healthy Envoy reports 503 while it drains
// or waits for its configuration, and closes the connection at its limit of connections.
func (m Monitor) Probe(ctx context.Context) {
	conn, err := new(net.Dialer).DialContext(ctx, "unix", m.AdminSocket)
	if err != nil {
		return // Envoy is not running; the kernel accepts connections for a hung process
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	peer, err := unixsocket.PeerOf(conn)
	if err != nil {
		return
	}
	_, _ = io.WriteString(conn, "GET /ready HTTP/1.1\r\nHost: envoy\r\nConnection: close\r\n\r\n") // the read reports a failure too
	interval, clock := m.Timeout/probesPerTimeout, hangClock{}
	for hasActed := false; ; {
		_ = conn.SetReadDeadline(time.Now().Add(interval))
		if _, err := conn.Read(make([]byte, 1024)); !errors.Is(err, os.ErrDeadlineExceeded) {
			return
		}
		if clock.add(readMainThread(int(peer.PID)), interval); clock.elapsed >= m.Timeout && !hasActed {
			m.kill(int(peer.PID), clock.last)
			hasActed = true
		}
	}
}

// kill needs SIGKILL, because a stopped process handles no other signal. The open connection shows that the PID is still Envoy's.
func (m Monitor) kill(pid int, thread threadSample) {
	if pid <= 0 {
		m.Log.Error("Envoy hangs in another PID namespace", "socket", m.AdminSocket, "hint", "restart Envoy, and run it in the PID namespace of this process")
		return
	}
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		m.Log.Error("cannot kill a hung Envoy", "pid", pid, "error", err, "hint", "restart Envoy")
		return
	}
	m.Log.Error("killed a hung Envoy", "pid", pid, "timeout", m.Timeout, "state", thread.state)
}
