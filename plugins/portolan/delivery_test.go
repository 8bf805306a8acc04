package main

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containernetworking/cni/pkg/skel"
	"github.com/containernetworking/cni/pkg/types"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/api/cni/v1/cnitest"
	"github.com/portolan-mesh/portolan/scripts/harness/streamtest"
)

// DEL waits 20 seconds for a pod's last data. A slow reader's buffers can hide its progress for all of that time.
// The sockets are real, and the clock is the bubble's.
func TestDeliverWaitsForSlowReader(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		// The reader takes this many bytes per second for 19 seconds.
		rate int64
		// finishes is set if it then takes the rest.
		finishes bool
	}{
		"50 kB/s":  {50_000, true},
		"paused":   {0, true},
		"too slow": {50_000, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			pod := newPod(t)
			p := streamtest.Listen(t, pod.Path, 15008).Connect(t, pod.Path, "127.0.0.1:15008")
			_ = p.Client.SetReadBuffer(128 << 10) // otherwise the reader's kernel may take the whole stream
			written := streamtest.Fill(t, p.Server)
			_ = p.Server.CloseWrite()
			synctest.Test(t, func(t *testing.T) {
				read := make(chan int64, 1)
				go func() { read <- readSlowly(p.Client, tt.rate, tt.finishes) }()
				begin := time.Now()
				cut, err := netnsCapture{}.Deliver(pod.Path, nil, nil)
				took, got := time.Since(begin), <-read
				if err != nil || (got == int64(written)) != tt.finishes || (len(cut) == 0) != tt.finishes || took > 20*time.Second {
					t.Errorf("after %v, the reader has %d of %d bytes, and %v were cut (%v)", took, got, written, cut, err)
				}
			})
		})
	}
}

func readSlowly(conn *net.TCPConn, rate int64, finishes bool) (total int64) {
	for range 19 {
		n, _ := io.CopyN(io.Discard, conn, rate) // the total shows a failure
		total += n
		time.Sleep(time.Second)
	}
	if finishes {
		total += int64(streamtest.Read(conn).Bytes)
		_ = conn.CloseWrite() // otherwise the kernel delays the last acknowledgment, on its own clock
	}
	return total
}

// slowDelivery gives a plugin a clock on which the pod's last data takes the whole wait.
type slowDelivery struct {
	netnsCapture
	now time.Time
}

func (s *slowDelivery) Deliver(_ string, _ []netip.Addr, postpone func(netip.Addr) bool) ([]netip.AddrPort, error) {
	s.now = s.now.Add(20 * time.Second)
	postpone(netip.Addr{})
	return nil, nil
}

// After the longest wait for data, the registrar gets only as much time as leaves 2 of DEL's 25 seconds for the cleanup.
func TestDelSharesDeadline(t *testing.T) {
	t.Parallel()
	left := make(chan time.Duration, 1)
	b := meshEveryPod()
	b.Del = func(ctx context.Context, _ *cniv1.DelRequest) (*cniv1.DelResponse, error) {
		deadline, _ := ctx.Deadline()
		left <- time.Until(deadline)
		return &cniv1.DelResponse{}, nil
	}
	n := newNode(t, b)
	pod, _ := n.mustAdd("c1", joins)
	slow := &slowDelivery{now: time.Now()}
	p := &plugin{log: slog.New(slog.DiscardHandler), capture: slow, now: func() time.Time { return slow.now }}
	if err := p.del(&skel.CmdArgs{ContainerID: "c1", IfName: "eth0", Netns: pod.Path, StdinData: []byte(n.addStdin(joins))}); err != nil || len(left) == 0 {
		t.Fatalf("DEL returned %v, and called the registrar %d times", err, len(left))
	}
	if got := <-left; got <= 0 || got > 3*time.Second {
		t.Errorf("the registrar had %v, want at most 3s", got)
	}
}

// DEL fails only if the registrar postpones it, and then leaves the pod attached.
func TestDelIsPostponed(t *testing.T) {
	t.Parallel()
	for name, responseErr := range map[string]error{"postponed": nil, "registrar of v0.6.0": status.Error(codes.Unimplemented, "unknown method")} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := meshEveryPod()
			b.Postpone = func(context.Context, *cniv1.PostponeRequest) (*cniv1.PostponeResponse, error) {
				return &cniv1.PostponeResponse{Postponed: true}, responseErr
			}
			n := newNode(t, b)
			pod, _ := n.mustAdd("c1", joins)
			p := &plugin{log: slog.New(slog.DiscardHandler), capture: &slowDelivery{}, now: time.Now}
			err := p.del(&skel.CmdArgs{ContainerID: "c1", IfName: "eth0", Netns: pod.Path, StdinData: []byte(n.addStdin(joins))})
			failure, isFailed := errors.AsType[*types.Error](err)
			isDeleted := len(cnitest.RequestsOf[*cniv1.DelRequest](n.registrar)) > 0
			if want := responseErr == nil; isFailed != want || isDeleted == want || isFailed && failure.Code != types.ErrTryAgainLater {
				t.Errorf("DEL returned %v; the pod was deleted: %t", err, isDeleted)
			}
		})
	}
}

// A repeated DEL does not wait, because the sockets at an address that the pod has lost can never send their last data.
// The runtime may have forgotten the addresses by then.
func TestRepeatedDelDoesNotWait(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		// lost selects the addresses that the first DEL has removed.
		lost     string
		previous []netip.Addr
	}{
		"only interface":                   {lost: "scope global"},
		"second interface":                 {lost: "to 10.0.0.2"},
		"second interface, and prevResult": {lost: "to 10.0.0.2", previous: []netip.Addr{netip.MustParseAddr("10.0.0.2")}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			pod := newPod(t)
			p := streamtest.Listen(t, pod.Path, 15008).Connect(t, pod.Path, "10.0.0.2:15008")
			streamtest.Fill(t, p.Server)
			_ = p.Server.CloseWrite()
			pod.Exec(t, "ip", strings.Fields("address flush dev lo "+tt.lost)...)
			synctest.Test(t, func(t *testing.T) {
				begin := time.Now()
				cut, err := netnsCapture{}.Deliver(pod.Path, tt.previous, nil)
				if took := time.Since(begin); err != nil || len(cut) > 0 || took >= time.Second {
					t.Errorf("after %v, %v were cut (%v)", took, cut, err)
				}
			})
		})
	}
}
