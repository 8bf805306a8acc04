package destinations

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const (
	request  = "GET / HTTP/1.1\r\n\r\n"
	response = "HTTP/1.1 500 Internal Server Error\r\n\r\n"
	preface  = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
	settings = "\x00\x00\x00\x04\x00\x00\x00\x00\x00"
)

// observedPod is a network namespace with the capture rules, and with a listener in the place of Envoy.
type observedPod struct {
	*netnstest.Namespace
	table    *Table
	config   capture.Config
	listener net.Listener
	// podListener gets the connections to pod IPs.
	podListener net.Listener
}

func newObservedPod(tb testing.TB) *observedPod {
	tb.Helper()
	p := &observedPod{Namespace: netnstest.New(tb), table: New(filepath.Join(tb.TempDir(), "bpf"))}
	tb.Cleanup(func() {
		p.table.Close()
		must(tb, Remove(p.table.dir))
	})
	netnstest.Connect(tb, "eth0",
		netnstest.End{In: p.Namespace, Addrs: []string{"10.96.0.9/24", "fd00::9/64"}},
		netnstest.End{In: netnstest.New(tb), Addrs: []string{"10.96.0.8/24", "fd00::8/64"}})
	must(tb, p.table.Update(entries{web: model.ToServiceTCP, db: model.ToServiceTCP}))
	p.config = capture.Config{ServiceReplies: true, ServicePrograms: p.table.Programs(), IPv6: true}
	must(tb, capture.Apply(p.Path, p.config))
	p.listener = p.Listen(tb, net.ListenConfig{}, "tcp", fmt.Sprintf(":%d", port.ServicesTCP))
	p.podListener = p.Listen(tb, net.ListenConfig{}, "tcp", fmt.Sprintf(":%d", port.ServicesPod))
	return p
}

// exchange sends the messages over one connection, alternately from the client and the server. Each must arrive
// unchanged before the next is sent. The caller's thread must be in the namespace.
func (p *observedPod) exchange(to netip.AddrPort, messages ...string) error {
	client, err := net.DialTimeout("tcp", to.String(), time.Minute)
	if err != nil {
		return err
	}
	defer client.Close()
	wait.Limit(client)
	listener := p.podListener
	if to == web || to == db {
		listener = p.listener
	}
	server, err := wait.Accept(listener)
	if err != nil {
		return err
	}
	defer server.Close()
	sender, receiver := client, server
	for _, m := range messages {
		got := make([]byte, len(m))
		_, sendErr := io.WriteString(sender, m)
		if _, err := io.ReadFull(receiver, got); string(got) != m {
			return errors.Join(fmt.Errorf("received %q, want %q", got, m), sendErr, err)
		}
		sender, receiver = receiver, sender
	}
	return nil
}

// expect recreates the port, which must reset its counts, and checks them after one connection.
func (p *observedPod) expect(t *testing.T, to netip.AddrPort, want model.Observation, messages ...string) {
	t.Helper()
	must(t, errors.Join(p.table.Update(entries{to: model.NotCaptured}), p.table.Update(entries{to: model.ToServiceTCP})))
	p.Do(t, func() error { return p.exchange(to, messages...) })
	if got, err := p.table.ReadObservations(); err != nil || got[to] != want {
		t.Errorf("%.40q to %s: observed %+v (%v), want %+v", messages, to, got[to], err, want)
	}
}

func TestObserve(t *testing.T) {
	t.Parallel()
	p := newObservedPod(t)
	for want, connections := range map[model.Observation][][]string{
		{}: {{}, {request}, {"", "220 ready\r\n"}},
		{HTTP1: 1}: {
			{request, response, request, response},
			{"PROPPATCH /a HTTP/1.0\r\n\r\n", "HTTP/1.0 200 OK\r\n"},
			{"POST /" + strings.Repeat("a", 9000), "", "the body", response},
		},
		{HTTP2: 1}: {{preface, settings}, {"", settings, preface}},
		{Other: 1}: {
			{"PING\r\n"},
			{"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03 a ClientHello", response},
			{"", "220 ready\r\n", request, response},
			{"SET page 18\r\n", "", request, response},
			{"GET /a/key/in/redis\r\n", "$-1\r\n"},
			{"CONNECT example.test:443 HTTP/1.1\r\n\r\n", response},
			{"GET http://example.test/ HTTP/1.1\r\n\r\n", response},
			{"CONNECT /_goRPC_ HTTP/1.0\n\n", "HTTP/1.0 200 Connected to Go RPC\n\n"},
			{"GET / HTTP/1.1\r\nUpgrade: derp\r\n\r\n", "HTTP/1.1 101 Switching Protocols\r\n\r\n"},
			{preface, response},
		},
	} {
		for _, messages := range connections {
			p.expect(t, web, want, messages...)
			p.expect(t, db, want, messages...)
		}
	}
}

// The ports of a pod IP are counted once the server has sent data, so a port scan cannot fill the map. Their counts end with the pod.
func TestObservePods(t *testing.T) {
	t.Parallel()
	p := newObservedPod(t)
	for _, ip := range []netip.Addr{netip.MustParseAddr("10.96.0.77"), netip.MustParseAddr("fd00::77")} {
		at := func(number uint16) netip.AddrPort { return netip.AddrPortFrom(ip, number) }
		must(t, p.table.Update(entries{at(0): model.ToPod}))
		p.Do(t, func() error {
			return errors.Join(p.exchange(at(80), request, response), p.exchange(at(81), preface, settings), p.exchange(at(82), "PING\r\n", "+PONG\r\n"),
				p.exchange(at(83), "", "220 ready\r\n", "HELO\r\n"), p.exchange(at(84), "a probe\r\n"), p.exchange(at(85), request))
		})
		want := map[netip.AddrPort]model.Observation{at(80): {HTTP1: 1}, at(81): {HTTP2: 1}, at(82): {Other: 1}, at(83): {Other: 1}}
		if got, err := p.table.ReadObservations(); err != nil || !maps.Equal(got, want) {
			t.Errorf("observed %+v (%v), want %+v", got, err, want)
		}
		must(t, p.table.Update(entries{at(0): model.NotCaptured}))
		if got, err := p.table.ReadObservations(); err != nil || len(got) > 0 {
			t.Errorf("observed %+v (%v) after the pod was deleted", got, err)
		}
	}
}

// A pod's rules keep counting after the pins were lost or the registrar restarted. Without the program,
// connections are still captured.
func TestObserverPins(t *testing.T) {
	t.Parallel()
	p := newObservedPod(t)
	must(t, errors.Join(Remove(p.table.dir), p.table.Open()))
	p.table = restart(t, p.table)
	p.expect(t, web, model.Observation{HTTP1: 1}, request, response)
	must(t, capture.Verify(p.Path, p.config))
	p.removeObserver(t)
	p.expect(t, web, model.Observation{}, request, response)
}

func (p *observedPod) removeObserver(tb testing.TB) {
	tb.Helper()
	must(tb, errors.Join(os.Remove(p.config.ServicePrograms+capture.ProgramObserve), capture.Apply(p.Path, p.config), capture.Verify(p.Path, p.config)))
}

func FuzzObserve(f *testing.F) {
	for _, seed := range []string{request, preface, "ABCDEFGHIJKLMN /", "ABCDEFGHIJKLMNO /", " / HTTP/1.1\r\n\r\n\r\n", "GET /", "CONNECT / HTTP/1.0"} {
		f.Add(seed)
	}
	p, http1 := newObservedPod(f), regexp.MustCompile(`^[A-Z]{1,14} /`)
	f.Fuzz(func(t *testing.T, first string) {
		var want model.Observation
		if len(first) >= 16 && http1.MatchString(first) && !strings.HasPrefix(first, "CONNECT ") {
			want.HTTP1 = 1
		} else if first != "" {
			want.Other = 1
		}
		p.expect(t, web, want, first[:min(len(first), 1000)], response)
	})
}

// BenchmarkObserve measures a connection with one request, with and without the program.
func BenchmarkObserve(b *testing.B) {
	for _, observed := range []bool{true, false} {
		b.Run(fmt.Sprint("observed=", observed), func(b *testing.B) {
			p := newObservedPod(b)
			if !observed {
				p.removeObserver(b)
			}
			p.Do(b, func() (err error) {
				for err == nil && b.Loop() {
					err = p.exchange(web, request, response)
				}
				return err
			})
		})
	}
}
