package node

import (
	"io"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/streamtest"
)

// BenchmarkLostEnds counts the long uploads whose end Envoy loses, for docs/reference/performance.md. Run it with -benchtime 1000x.
func BenchmarkLostEnds(b *testing.B) {
	c := startAccessCluster(b, shop)
	s := c.addStreamScene(b, "lost")
	mixed := c.addService(b, "mixed", s.server.Pod, c.addOutsider(b, "outsider")).Addresses(81)
	b.Run("slow reader", func(b *testing.B) { s.countLostEnds(b, mixed[0], 16, 5_000_000) })
	b.Run("slow reader through a relay", func(b *testing.B) { s.countLostEnds(b, mixed[1], 16, 5_000_000) })
	streamtest.Delay(b, hostOf(s.client), hostOf(s.server.Pod), 25*time.Millisecond)
	b.Run("round trip of 50 ms", func(b *testing.B) { s.countLostEnds(b, s.findAddress(byService, 5432), 3, 0) })
}

// countLostEnds runs this many uploads at a time. rate is the readers' bytes per second, or 0 for no limit.
func (s streamScene) countLostEnds(b *testing.B, address string, concurrency, rate int) {
	b.Helper()
	const minSize, maxSize = 12_000_000, 15_000_000
	data, random, slots := make([]byte, maxSize), rand.New(rand.NewPCG(1, 1)), make(chan struct{}, concurrency)
	var lost atomic.Int64
	var running sync.WaitGroup
	for b.Loop() {
		slots <- struct{}{}
		p, size := s.listener.Connect(b, s.client.Netns, address), minSize+random.IntN(maxSize-minSize)
		reader := io.Reader(p.Server)
		if rate > 0 {
			_ = p.Server.SetReadBuffer(64 << 10) // otherwise the reader's kernel takes most of the stream
			reader = streamtest.Throttle(reader, rate)
		}
		running.Go(func() {
			_, _ = p.Client.Write(data[:size]) // the reader observes a failure
			_ = p.Client.CloseWrite()
		})
		running.Go(func() {
			defer func() { <-slots }()
			defer p.Close()
			if _, err := io.CopyN(io.Discard, reader, int64(size)); err != nil {
				b.Error(err)
			}
			_ = p.Server.SetReadDeadline(time.Now().Add(4 * time.Second))
			if streamtest.Read(p.Server).End != streamtest.EOF {
				lost.Add(1)
			}
		})
	}
	running.Wait()
	b.ReportMetric(float64(lost.Load()), "lost")
}
