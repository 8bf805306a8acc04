package connection_test

import (
	"errors"
	"net"
	"net/netip"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
	"github.com/portolan-mesh/portolan/scripts/harness/streamtest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// backedUp is a connection at the port 15008, whose client reads nothing while the proxy's end has data for it.
type backedUp struct {
	client, proxy *net.TCPConn
	written       int
}

func backUp(t *testing.T, pod *netnstest.Namespace, address string) backedUp {
	t.Helper()
	client, proxy := connectInPod(t, pod, "tcp", address, address)
	b := backedUp{client: client.(*net.TCPConn), proxy: proxy.(*net.TCPConn)}
	b.written = streamtest.Fill(t, b.proxy)
	if err := b.client.SetDeadline(time.Now().Add(streamtest.Timeout)); err != nil {
		t.Fatal(err)
	}
	return b
}

func finish(t *testing.T, d connection.Delivery) []netip.AddrPort {
	t.Helper()
	d.InboundPorts = []uint16{15008}
	cut, err := d.Finish()
	if err != nil {
		t.Fatal(err)
	}
	return cut
}

// When Finish returns, the data no longer needs the pod's network.
func TestDeliveryWaits(t *testing.T) {
	t.Parallel()
	pod := netnstest.New(t)
	b := backUp(t, pod, "127.0.0.1:15008")
	_ = b.proxy.CloseWrite()
	read := make(chan streamtest.Result)
	go func() { read <- streamtest.Read(streamtest.Throttle(b.client, 4<<20)) }()
	cut := finish(t, connection.Delivery{Path: pod.Path, Timeout: time.Hour})
	pod.Exec(t, "nft", dropAll)
	if got := <-read; len(cut) > 0 || got != (streamtest.Result{Bytes: b.written, End: streamtest.EOF}) {
		t.Errorf("the client got %v of %d bytes, and %v were cut", got, b.written, cut)
	}
}

// After the timeout, Finish resets the connections with data at the pod's addresses, and no others.
func TestDeliveryTimesOut(t *testing.T) {
	t.Parallel()
	pod := netnstest.New(t)
	b, otherAddress, otherPort := backUp(t, pod, "127.0.0.1:15008"), backUp(t, pod, "127.0.0.2:15008"), backUp(t, pod, "127.0.0.1:80")
	idle, _ := connectInPod(t, pod, "tcp", "127.0.0.3:15008", "127.0.0.3:15008")
	d := connection.Delivery{Path: pod.Path, Timeout: moment, Addresses: []netip.Addr{netip.MustParseAddr("127.0.0.1"), netip.MustParseAddr("127.0.0.3")}}
	if cut := finish(t, d); len(cut) > 0 {
		t.Fatalf("%v were cut, although no connection is closing", cut)
	}
	for _, each := range []backedUp{b, otherAddress, otherPort} {
		_ = each.proxy.CloseWrite()
	}
	cut, want := finish(t, d), []netip.AddrPort{netip.MustParseAddrPort(b.client.LocalAddr().String())}
	if got := streamtest.Read(b.client); got.End != streamtest.Reset || !slices.Equal(cut, want) {
		t.Errorf("the client got %v, and %v were cut; want a reset of %v", got, cut, want)
	}
	if err := tryRead(t, idle, moment); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("the idle connection got %v", err)
	}
}

func TestDeliveryWithoutNamespace(t *testing.T) {
	t.Parallel()
	if cut := finish(t, connection.Delivery{Path: t.TempDir() + "/gone"}); cut != nil {
		t.Errorf("%v were cut", cut)
	}
}

// If the peer is unreachable, Finish waits for a single byte of data, but not for the end of the stream alone.
func TestDeliveryOfLastBytes(t *testing.T) {
	t.Parallel()
	const alert, record = 24, 23
	for name, tt := range map[string]struct {
		size  int
		waits bool
	}{
		"FIN":            {0, false},
		"alert":          {alert, false},
		"data and alert": {record + alert, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			pod := netnstest.New(t)
			_, proxy := connectInPod(t, pod, "tcp", "127.0.0.1:15008", "127.0.0.1:15008")
			pod.Exec(t, "nft", dropAll)
			_, err := proxy.Write(make([]byte, tt.size))
			if err := errors.Join(err, proxy.(*net.TCPConn).CloseWrite()); err != nil {
				t.Fatal(err)
			}
			wait.Output(t, time.Minute, func() string { return pod.Exec(t, "ss", "-Htno", "sport", "15008") }, `timer:\(on,.*,[2-9]\)`)
			waited := false
			cut := finish(t, connection.Delivery{Path: pod.Path, Timeout: moment, BeforeWait: func() { waited = true }})
			if waited != tt.waits || len(cut) != 1 {
				t.Errorf("waited: %t, and %v were cut", waited, cut)
			}
		})
	}
}

// Plaintext has no alert, so even a last message of that size is data.
func TestDeliveryOfLastPlaintext(t *testing.T) {
	t.Parallel()
	const mark = 7
	pod := netnstest.New(t)
	proxy, _ := connectWithMark(t, pod, "127.0.0.1", mark)
	pod.Exec(t, "nft", dropAll)
	_, err := proxy.Write([]byte("done"))
	if err := errors.Join(err, proxy.(*net.TCPConn).CloseWrite()); err != nil {
		t.Fatal(err)
	}
	wait.Output(t, time.Minute, func() string { return pod.Exec(t, "ss", "-Htno") }, `timer:\(on,.*,[2-9]\)`)
	waited := false
	finish(t, connection.Delivery{
		Path: pod.Path, Marks: []uint32{mark}, PlaintextMark: mark, Timeout: moment, BeforeWait: func() { waited = true },
	})
	if !waited {
		t.Error("Finish did not wait")
	}
}

// Finish waits for the end of a stream whose packets are lost twice.
func TestDeliveryOfLostEnd(t *testing.T) {
	t.Parallel()
	pod := netnstest.New(t)
	client, proxy := connectInPod(t, pod, "tcp", "127.0.0.1:15008", "127.0.0.1:15008")
	pod.Exec(t, "nft", "add table inet lossy; add chain inet lossy in { type filter hook input priority 0; }; "+
		"add rule inet lossy in tcp sport 15008 numgen inc mod 1000 < 2 drop")
	_ = proxy.(*net.TCPConn).CloseWrite()
	cut := finish(t, connection.Delivery{Path: pod.Path, Timeout: time.Minute})
	pod.Exec(t, "nft", dropAll)
	if got := streamtest.Read(client); len(cut) > 0 || got.End != streamtest.EOF {
		t.Errorf("the client got %v, and %v were cut", got, cut)
	}
}

// Finish waits for a reader that takes ten seconds. The sockets are real, and the clock is the bubble's.
func TestDeliveryWaitsForSlowReader(t *testing.T) {
	t.Parallel()
	pod := netnstest.New(t)
	b := backUp(t, pod, "127.0.0.1:15008")
	_ = b.proxy.CloseWrite()
	synctest.Test(t, func(t *testing.T) {
		read := make(chan streamtest.Result)
		go func() {
			got := streamtest.Read(streamtest.Throttle(b.client, b.written/10))
			_ = b.client.CloseWrite() // otherwise the kernel delays the last acknowledgment, on its own clock
			read <- got
		}()
		cut := finish(t, connection.Delivery{Path: pod.Path, Timeout: time.Minute})
		if got := <-read; len(cut) > 0 || got != (streamtest.Result{Bytes: b.written, End: streamtest.EOF}) {
			t.Errorf("the client got %v of %d bytes, and %v were cut", got, b.written, cut)
		}
	})
}

// If Postpone agrees, the timeout resets nothing. The proxy's data counts even if no socket of the application is left.
func TestDeliveryIsPostponed(t *testing.T) {
	t.Parallel()
	pod := netnstest.New(t)
	client, proxy := connectInPod(t, pod, "tcp", "127.0.0.1:15008", "127.0.0.1:15008")
	written := streamtest.Fill(t, proxy.(*net.TCPConn))
	var asked netip.Addr
	cut, err := connection.Delivery{
		Path: pod.Path, Timeout: moment, Postpone: func(peer netip.Addr) bool { asked = peer; return true },
		// The client's end must not look like an application either.
		InboundPorts: []uint16{15008, netip.MustParseAddrPort(client.LocalAddr().String()).Port()},
	}.Finish()
	_ = proxy.Close()
	_ = client.SetDeadline(time.Now().Add(streamtest.Timeout))
	if got := streamtest.Read(client); err != nil || !asked.IsLoopback() || got != (streamtest.Result{Bytes: written, End: streamtest.EOF}) {
		t.Errorf("Postpone got %v, and the client %v of %d bytes; %v were cut (%v)", asked, got, written, cut, err)
	}
}
