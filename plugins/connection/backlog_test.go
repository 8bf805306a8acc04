package connection_test

import (
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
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
					got, err := connection.MeasureBacklog(pod.Path, []uint16{15001, 15002})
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
