package connection_test

import (
	"fmt"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
	"github.com/portolan-mesh/portolan/scripts/harness/streamtest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// The backlog counts the data of both ends. A stall grows older despite data in the other direction, and starts again when
// the reader takes data.
func TestMeasureBacklog(t *testing.T) {
	t.Parallel()
	const size, age = 1 << 20, time.Second
	for _, sender := range []string{"client", "server"} {
		t.Run(sender, func(t *testing.T) {
			t.Parallel()
			pod := netnstest.New(t)
			writer, reader := connectInPod(t, pod, "tcp4", "127.0.0.1:15002", "127.0.0.1:15002")
			connectInPod(t, pod, "tcp4", "127.0.0.1:15001", "127.0.0.1:15001")
			if sender == "server" {
				writer, reader = reader, writer
			}
			go func() { _, _ = writer.Write(make([]byte, 256*size)) }() // fails when the test closes the connection
			awaitStall := func(isOld bool, step func() error) {
				wait.For(t, func() string {
					if err := step(); err != nil {
						t.Fatal(err)
					}
					got, err := connection.MeasureBacklog(pod.Path, []uint16{15001, 15002}, connection.Backlog{})
					if err != nil || got.Bytes < size/2 || len(got.Stalled) != 1 || (got.Stalled[0].Idle >= age) != isOld {
						return fmt.Sprintf("got %+v, %v", got, err)
					}
					return ""
				})
			}
			awaitStall(true, func() error { _, err := reader.Write([]byte{1}); return err })
			_ = reader.SetReadDeadline(time.Now().Add(time.Minute))
			awaitStall(false, func() error { _, err := io.CopyN(io.Discard, reader, size/8); return err })
		})
	}
}

// A connection that retransmits is idle until its peer acknowledges more data. The sockets are real, and the clock is the bubble's,
// so the kernel's own times stay short.
func TestBacklogOfRetransmissions(t *testing.T) {
	t.Parallel()
	for _, cause := range []string{"lost packets", "receiver without memory"} {
		t.Run(cause, func(t *testing.T) {
			t.Parallel()
			pod := netnstest.New(t)
			client, server := connectInPod(t, pod, "tcp4", "127.0.0.1:15008", "127.0.0.1:15008")
			reader, writer := client.(*net.TCPConn), server.(*net.TCPConn)
			stall := func() {
				if cause == "lost packets" {
					pod.Exec(t, "nft", dropAll)
				} else {
					_ = reader.SetReadBuffer(1) // less than the window that it has announced
				}
				streamtest.Fill(t, writer)
				wait.Output(t, time.Minute, func() string { return pod.Exec(t, "ss", "-Htnoi", "sport", "15008") }, `(?s)timer:\(on,.*backoff:`)
			}
			measure := func(earlier connection.Backlog) connection.Backlog {
				got, err := connection.MeasureBacklog(pod.Path, []uint16{15008}, earlier)
				if err != nil || len(got.Stalled) != 1 {
					t.Fatalf("got %+v, %v", got.Stalled, err)
				}
				return got
			}
			_ = reader.SetReadBuffer(1 << 20)
			if _, err := writer.Write(make([]byte, 64<<10)); err != nil {
				t.Fatal(err)
			}
			stall()
			var last connection.Backlog
			synctest.Test(t, func(t *testing.T) {
				for range 3 {
					time.Sleep(time.Hour)
					last = measure(last)
				}
				if idle := last.Stalled[0].Idle; idle < 2*time.Hour {
					t.Errorf("after two hours, the connection has been idle for %v", idle)
				}
			})
			if cause != "lost packets" {
				return
			}
			pod.Exec(t, "nft", "flush ruleset")
			_ = reader.SetReadDeadline(time.Now().Add(time.Minute))
			if _, err := io.CopyN(io.Discard, reader, 256<<10); err != nil {
				t.Fatal(err)
			}
			streamtest.Fill(t, writer)
			wait.Output(t, time.Minute, func() string { return pod.Exec(t, "ss", "-Htno", "sport", "15008") }, `timer:\(persist`)
			if idle := measure(last).Stalled[0].Idle; idle >= time.Hour {
				t.Errorf("after the peer has read, the connection has been idle for %v", idle)
			}
		})
	}
}
