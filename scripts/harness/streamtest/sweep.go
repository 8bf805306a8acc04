package streamtest

import (
	"maps"
	"slices"
	"sync"
	"testing"
	"time"
)

// ListBoundarySizes returns sizes around the points at which a buffer on the path of a stream is full, up to limit.
func ListBoundarySizes(limit int) (sizes []int) {
	// A new socket with the kernel's own send buffer is full after 46,260 bytes on a link with a delay, and after 68,414
	// bytes within a node. The end is lost in a window of 24 sizes, which moves with the size of the headers.
	for _, around := range []int{45_620, 46_260, 68_414} {
		for size := around - 40; size <= around+40; size += 20 {
			sizes = append(sizes, size)
		}
	}
	// A TLS record, a segment with offloads, Envoy's buffer, and a relay's buffer.
	for _, around := range []int{16 << 10, 64 << 10, 128 << 10, 1 << 20} {
		sizes = append(sizes, around-1, around, around+1)
	}
	// The last size is the fixed send buffer's. It is never full here, because the readers keep up with the link.
	sizes = append(sizes, 0, 1, 256<<10, 2<<20, 4<<20)
	return slices.DeleteFunc(sizes, func(size int) bool { return size > limit })
}

// Case is one transfer of a sweep.
type Case struct {
	Direction Direction
	Size      int
}

// hangTimeout is how long a transfer of a sweep may take.
const hangTimeout = 30 * time.Second

// Sweep transfers each size once in each direction, on a new connection each, and returns what the readers observed.
func Sweep(connect func() Pair, sizes []int) map[Case]Result {
	results, data := map[Case]Result{}, make([]byte, slices.Max(sizes))
	var mu sync.Mutex
	var running sync.WaitGroup
	for _, size := range sizes {
		for _, d := range Directions() {
			p, done := connect(), make(chan struct{})
			_, reader := p.Ends(d)
			_ = reader.SetReadDeadline(time.Now().Add(hangTimeout))
			running.Go(func() {
				defer close(done)
				defer p.Close()
				got := p.Transfer(d, data[:size])
				mu.Lock()
				defer mu.Unlock()
				results[Case{d, size}] = got
			})
			// A transfer has the link to itself, but one that hangs does not hold up the others.
			next := time.NewTimer(time.Second)
			select {
			case <-done:
			case <-next.C:
			}
			next.Stop()
		}
	}
	running.Wait()
	return results
}

// Compare fails the test for each transfer that did not end as it did on a direct connection.
func Compare(tb testing.TB, direct, meshed map[Case]Result) {
	tb.Helper()
	for _, c := range slices.SortedFunc(maps.Keys(meshed), func(a, b Case) int { return a.Size - b.Size }) {
		if meshed[c] != direct[c] || direct[c] != (Result{c.Size, EOF}) {
			tb.Errorf("%s of %d bytes: %v through the mesh, %v directly", c.Direction, c.Size, meshed[c], direct[c])
		}
	}
}
