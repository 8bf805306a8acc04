package wire_test

import (
	"errors"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/streamtest"
)

// Writers send small messages until all buffers are full, and close. Their readers pause, and then get all data.
//
// Newer kernels drop a segment that overruns a fixed receive buffer. Its sender then waits ever longer between
// retransmissions, so the stream stands still after the pause, and a closed socket gives up. The short form finds that by the
// kernel's counter. The long form also pauses until such a socket would have given up.
func TestWireReaderPauses(t *testing.T) {
	t.Parallel()
	const streamsPerDirection = 10
	m := newStreamMesh(t)
	type stream struct {
		direction streamtest.Direction
		reader    *net.TCPConn
		written   int
	}
	var streams []*stream
	var writing sync.WaitGroup
	for _, d := range slices.Repeat(streamtest.Directions(), streamsPerDirection) {
		writer, reader := m.connect().Ends(d)
		s, sizes := &stream{direction: d, reader: reader}, rand.New(rand.NewPCG(1, uint64(len(streams))))
		streams = append(streams, s)
		writing.Go(func() {
			var err error
			s.written, err = fillWithMessages(writer, sizes)
			if err := errors.Join(err, writer.Close()); err != nil {
				t.Errorf("%s: write and close: %v", d, err)
			}
		})
	}
	writing.Wait()
	if !testing.Short() {
		time.Sleep(130 * time.Second)
	}
	for i, s := range streams {
		_ = s.reader.SetDeadline(time.Now().Add(streamtest.Timeout))
		if got, want := streamtest.Read(s.reader), (streamtest.Result{Bytes: s.written, End: streamtest.EOF}); got != want {
			t.Errorf("%s %d: got %v, want %v", s.direction, i, got, want)
		}
	}
	for side, p := range map[string]*meshPod{"client": m.client, "server": m.server} {
		if dropped := m.readTCPCounter(p, "TCPRcvQDrop"); dropped != "0" {
			t.Errorf("full receive buffers in the %s's pod have dropped %s segments", side, dropped)
		}
	}
}

// fillWithMessages writes messages of 200 to 8,000 bytes until a write blocks, and returns how many bytes it has written.
func fillWithMessages(conn *net.TCPConn, sizes *rand.Rand) (written int, err error) {
	const shortest, longest = 200, 8000
	for message := make([]byte, longest); err == nil; {
		_ = conn.SetWriteDeadline(time.Now().Add(time.Second))
		var n int
		n, err = conn.Write(message[:shortest+sizes.IntN(longest-shortest+1)])
		written += n
		time.Sleep(10 * time.Microsecond) // otherwise the kernel joins the messages into large segments
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return written, nil
	}
	return written, err
}

// readTCPCounter returns one of the kernel's TcpExt counters for a pod.
func (m streamMesh) readTCPCounter(p *meshPod, name string) string {
	m.Helper()
	out, err := p.Run(m.Context(), "grep", "^TcpExt:", "/proc/net/netstat")
	names, values, _ := strings.Cut(out, "\n")
	column := slices.Index(strings.Fields(names), name)
	if err != nil || column < 0 {
		m.Fatalf("read the counter %s: %v: %s", name, err, out)
	}
	return strings.Fields(values)[column]
}
