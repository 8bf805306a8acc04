package connection

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
	"github.com/portolan-mesh/portolan/scripts/harness/streamtest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// cachedPod is a network namespace with a dual-stack listener on cachedPort, and a Cache.
type cachedPod struct {
	*netnstest.Namespace

	tb       testing.TB
	listener net.Listener
	cache    *Cache
}

const cachedPort = 15008

func newCachedPod(tb testing.TB) cachedPod {
	tb.Helper()
	pod := netnstest.New(tb)
	return cachedPod{pod, tb, pod.Listen(tb, net.ListenConfig{}, "tcp", ":15008"), &Cache{}}
}

func (p cachedPod) connect(host string) (client, server *net.TCPConn) {
	p.tb.Helper()
	p.Do(p.tb, func() (err error) {
		client, err = net.DialTCP("tcp", nil, net.TCPAddrFromAddrPort(netip.AddrPortFrom(netip.MustParseAddr(host), cachedPort)))
		return err
	})
	accepted, err := wait.Accept(p.listener)
	if err != nil {
		p.tb.Fatal(err)
	}
	p.tb.Cleanup(func() { _, _ = client.Close(), accepted.Close() })
	return client, accepted.(*net.TCPConn)
}

// want lists the connections as each of the registrar's readers does. It compares the accepted connections with those of the
// clients, and the number of all dumps so far.
func (p cachedPod) want(dumps int, clients ...net.Conn) []Accepted {
	p.tb.Helper()
	all, listErr := p.cache.List(p.Path)
	_, monitorErr := (&Monitor{Path: p.Path, Cache: p.cache}).ResetUnreachable(time.Now())
	accepted, err := p.cache.ListAccepted(p.Path, []uint16{cachedPort})
	if err := errors.Join(listErr, monitorErr, err); err != nil {
		p.tb.Fatal(err)
	}
	if len(accepted) != len(clients) || len(all) != 2*len(clients) {
		p.tb.Errorf("%d of %d connections are accepted, want %d", len(accepted), len(all), len(clients))
	}
	for _, client := range clients {
		if !slices.ContainsFunc(accepted, func(c Accepted) bool { return c.Remote.String() == client.LocalAddr().String() }) {
			p.tb.Errorf("the connection from %s is missing", client.LocalAddr())
		}
	}
	if got := p.cache.byPath[p.Path].index.dumps; got != dumps {
		p.tb.Errorf("%d dumps, want %d", got, dumps)
	}
	return accepted
}

// closeBoth leaves only the client's end of the connection, in the state TIME_WAIT.
func (p cachedPod) closeBoth(client, server net.Conn) {
	p.tb.Helper()
	address := client.LocalAddr().String()
	_, _ = client.Close(), server.Close()
	// The connection stays established while a child of a parallel test has a copy of its sockets, between fork and exec.
	wait.Until(p.tb, "the connection has closed", func() bool {
		all, err := List(p.Path)
		return err == nil && !slices.ContainsFunc(all, func(c Open) bool { return c.Local.String() == address || c.Remote.String() == address })
	})
}

// All readers share one dump, and only a new connection causes another. Traffic, probes, closed connections and new IPv4 listeners do not.
func TestCacheDumpsOnlyForNewConnections(t *testing.T) {
	t.Parallel()
	p := newCachedPod(t)
	p.want(1) // for the IPv6 listener
	four, fourServer := p.connect("127.0.0.1")
	six, sixServer := p.connect("::1")
	p.want(2, four, six)

	p.closeBoth(p.connect("127.0.0.1")) // a probe
	p.Listen(t, net.ListenConfig{}, "tcp4", ":8080")
	p.want(2, four, six)

	p.closeBoth(six, sixServer)
	streamtest.Fill(t, four)
	if accepted := p.want(2, four); len(accepted) != 1 || !accepted[0].IsStalled {
		t.Errorf("got %+v, want a stalled connection", accepted)
	}

	// The kernel's count stays the same if a connection replaces another.
	p.closeBoth(four, fourServer)
	next, _ := p.connect("127.0.0.1")
	p.want(3, next)
}

// A closed socket that waits for its peer's FIN is not in use, so it must not hide a new connection.
func TestCacheWithHalfClosedConnections(t *testing.T) {
	t.Parallel()
	p := newCachedPod(t)
	first, _ := p.connect("127.0.0.1")
	second, _ := p.connect("127.0.0.1")
	p.want(1, first, second)
	_, _ = first.Close(), second.Close()
	wait.Until(t, "only the servers' ends are left", func() bool {
		all, err := List(p.Path)
		return err == nil && len(all) == 2
	})
	for dumps, want := range []int{2, 4} {
		if all, err := p.cache.List(p.Path); len(all) != want || err != nil || p.cache.byPath[p.Path].index.dumps != dumps+1 {
			t.Errorf("%d connections, %v; want %d after %d dumps", len(all), err, want, dumps+1)
		}
		p.connect("127.0.0.1")
	}
}

// A Cache notices another namespace at the same path, and forgets the paths that are not in use.
func TestCacheAfterPodIsReplaced(t *testing.T) {
	t.Parallel()
	var cache Cache
	path := filepath.Join(t.TempDir(), "netns")
	for _, host := range []string{"127.0.0.1", "127.0.0.2"} {
		p := newCachedPod(t)
		p.connect(host)
		_ = os.Remove(path) // missing at first
		if err := os.Symlink(p.Path, path); err != nil {
			t.Fatal(err)
		}
		if found, err := cache.ListAccepted(path, []uint16{cachedPort}); err != nil || len(found) != 1 || found[0].Local.Addr().String() != host {
			t.Errorf("got %+v, %v; want a connection to %s", found, err, host)
		}
	}
	synctest.Test(t, func(t *testing.T) {
		var cache Cache
		for _, path := range []string{"deleted", "running", "running", "new"} {
			cache.findEntry(path)
			time.Sleep(unusedTimeout / 2)
		}
		if len(cache.byPath) != 2 || cache.byPath["deleted"] != nil {
			t.Errorf("the cache has %v", cache.byPath)
		}
	})
}

// After an idle period without dumps, the first call that follows a write starts the timeout.
func TestMonitorAfterIdlePeriod(t *testing.T) {
	t.Parallel()
	const interval, timeout = 10 * time.Second, 45 * time.Second
	p := newCachedPod(t)
	client, _ := p.connect("127.0.0.1")
	monitor, now := Monitor{Path: p.Path, Ports: []uint16{cachedPort}, Timeout: timeout, Cache: p.cache}, time.Now()
	checkAfter := func(d time.Duration, want ...netip.AddrPort) {
		t.Helper()
		now = now.Add(d)
		if reset, err := monitor.ResetUnreachable(now); err != nil || !slices.Equal(reset, want) {
			t.Fatalf("reset %v, %v; want %v", reset, err, want)
		}
	}
	for range time.Hour / interval {
		checkAfter(interval)
	}
	p.Exec(t, "nft", "add table inet t; add chain inet t in { type filter hook input priority 0; policy drop; }")
	if _, err := client.Write([]byte("?")); err != nil {
		t.Fatal(err)
	}
	checkAfter(interval)
	checkAfter(timeout - 1)
	checkAfter(1, netip.MustParseAddrPort("127.0.0.1:15008"))
	if _, err := client.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNABORTED) {
		t.Errorf("got %v, want an aborted connection", err)
	}
	if dumps := p.cache.byPath[p.Path].index.dumps; dumps != 1 {
		t.Errorf("%d dumps, want 1", dumps)
	}
}

// A Delivery dumps once, however long it waits. The sockets are real, and the clock is the bubble's.
func TestDeliveryDumpsOnce(t *testing.T) {
	t.Parallel()
	p := newCachedPod(t)
	_, proxy := p.connect("127.0.0.1")
	streamtest.Fill(t, proxy)
	_ = proxy.CloseWrite()
	d, err := openDiag(p.Path)
	if err != nil {
		t.Fatal(err)
	}
	defer d.close()
	synctest.Test(t, func(t *testing.T) {
		var x index
		begin := time.Now()
		left, err := Delivery{InboundPorts: []uint16{cachedPort}, Timeout: LastDataTimeout}.awaitEmpty(d, &x)
		if len(left) != 1 || err != nil || time.Since(begin) != LastDataTimeout || x.dumps != 1 {
			t.Errorf("%d senders are left after %s and %d dumps: %v", len(left), time.Since(begin), x.dumps, err)
		}
	})
}

// Without the kernel's count, every call dumps.
func TestIndexWithoutCount(t *testing.T) {
	t.Parallel()
	p := newCachedPod(t)
	p.connect("127.0.0.1")
	d, err := openDiag(p.Path)
	if err != nil {
		t.Fatal(err)
	}
	defer d.close()
	var x index
	for want := 1; want <= 2; want++ {
		if sockets, err := x.listSockets(diag{fd: d.fd}); len(sockets) != 3 || err != nil || x.dumps != want {
			t.Errorf("%d sockets after %d dumps, %v; want 3 after %d", len(sockets), x.dumps, err, want)
		}
	}
}

// Many connections are dumped, unless the machine has so many sockets that their lookups are faster.
func TestIndexChoosesTheFasterWay(t *testing.T) {
	t.Parallel()
	p := newCachedPod(t)
	for range baseLookups {
		p.connect("127.0.0.1")
	}
	d, err := openDiag(p.Path)
	if err != nil {
		t.Fatal(err)
	}
	defer d.close()
	const inUse = 2*baseLookups + 1
	if n := d.countOnMachine(); n < inUse {
		t.Errorf("the machine has %d sockets", n)
	}
	for onMachine, want := range map[int]int{inUse: 2, 100_000: 1} {
		sockstat, err := os.Create(filepath.Join(t.TempDir(), "sockstat")) // other tests change the machine's count
		if err != nil {
			t.Fatal(err)
		}
		_, writeErr := fmt.Fprintf(sockstat, "TCP: inuse %d orphan 0 tw 0 alloc %d mem 0\n", inUse, onMachine)
		var x index
		withCount := diag{fd: d.fd, sockstats: []int{int(sockstat.Fd())}}
		_, firstErr := x.listSockets(withCount)
		sockets, err := x.listSockets(withCount)
		if err := errors.Join(writeErr, firstErr, err, sockstat.Close()); err != nil || len(sockets) != inUse || x.dumps != want {
			t.Errorf("with %d on the machine: %d sockets after %d dumps, %v; want %d dumps", onMachine, len(sockets), x.dumps, err, want)
		}
	}
}

func FuzzParseStatus(f *testing.F) {
	f.Add([]byte{0, 0, 0})
	f.Add([]byte{0xfe, 0xff, 0xff, 0xff})
	f.Fuzz(func(t *testing.T, body []byte) {
		if errors.Is(parseStatus(body), unix.Errno(0)) {
			t.Errorf("%x: success is an error", body)
		}
	})
}

// The registrar makes this call for every pod, twice in 10 seconds.
func BenchmarkCacheList(b *testing.B) {
	p := newCachedPod(b)
	for range 5 {
		p.connect("127.0.0.1")
	}
	for name, list := range map[string]Lister{"dump": List, "cache": p.cache.List} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				if _, err := list(p.Path); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

// openWithCount returns a diag whose count of sockets is the argument of setCount. Whether the real count omits Multipath TCP
// depends on the kernel.
func (p cachedPod) openWithCount() (_ diag, setCount func(int)) {
	p.tb.Helper()
	d, openErr := openDiag(p.Path)
	sockstat, err := os.Create(filepath.Join(p.tb.TempDir(), "sockstat"))
	if err := errors.Join(openErr, err); err != nil {
		p.tb.Fatal(err)
	}
	p.tb.Cleanup(func() { d.close(); _ = sockstat.Close() })
	return diag{fd: d.fd, sockstats: []int{int(sockstat.Fd())}}, func(inUse int) {
		if _, err := sockstat.WriteAt(fmt.Appendf(nil, "TCP: inuse %3d\n", inUse), 0); err != nil {
			p.tb.Fatal(err)
		}
	}
}

// Listeners that the kernel does not count neither hide connections nor cause further dumps.
func TestIndexWithUncountedListeners(t *testing.T) {
	t.Parallel()
	p := newCachedPod(t)
	d, setCount := p.openWithCount()
	var x index
	want := func(inUse, all, dumps int) {
		t.Helper()
		setCount(inUse)
		if sockets, err := x.listSockets(d); len(sockets) != all || err != nil || x.dumps != dumps {
			t.Errorf("%d sockets after %d dumps, %v; want %d after %d", len(sockets), x.dumps, err, all, dumps)
		}
	}
	for round := 1; round <= 2; round++ { // each adds two listeners and both ends of a connection
		p.Listen(t, net.ListenConfig{}, "tcp", ":0")
		p.Listen(t, net.ListenConfig{}, "tcp", ":0")
		p.connect("127.0.0.1")
		want(1+2*round, 1+4*round, round)
		want(1+2*round, 1+4*round, round)
	}
	p.connect("127.0.0.1")
	want(7, 11, 3)
}

// A listener for Multipath TCP, which is Go's default, may be missing from the count. Other listeners are not.
func TestHasOnlyListenersWithMultipath(t *testing.T) {
	t.Parallel()
	_, err := os.Stat("/proc/sys/net/mptcp")
	hasMultipath := err == nil
	for _, isMultipath := range []bool{false, true} {
		var config net.ListenConfig
		config.SetMultipathTCP(isMultipath)
		p := cachedPod{Namespace: netnstest.New(t), tb: t}
		if hasMultipath {
			p.Exec(t, "sysctl", "-w", "net.mptcp.enabled=1")
		}
		p.Listen(t, config, "tcp", ":80")
		d, setCount := p.openWithCount()
		setCount(1)
		if isIdle, err := d.hasOnlyListeners(); isIdle == (isMultipath && hasMultipath) || err != nil {
			t.Errorf("with Multipath TCP %t: got %t, %v", isMultipath, isIdle, err)
		}
	}
}
