package dns_test

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	mdns "github.com/miekg/dns"

	"github.com/portolan-mesh/portolan/registrar/internal/dns"
	"github.com/portolan-mesh/portolan/registrar/internal/dns/dnstest"
	"github.com/portolan-mesh/portolan/registrar/internal/dns/forward"
)

// other4 and other6 are addresses of the fixture's outside on which no server listens at first.
const other4, other6 = "10.0.0.55:53", "[fd00::55]:53"

// listOtherServers returns these addresses by network.
func listOtherServers() map[string]string {
	return map[string]string{"udp4": other4, "tcp4": other4, "udp6": other6, "tcp6": other6}
}

// startRelaying serves a pod whose nameservers are the fixture's upstream and real4.
func startRelaying(t *testing.T, change func(*dns.Config)) (s *fixture, stop func()) {
	t.Helper()
	s = newFixture(t)
	s.outside.SetUp(t, "eth0", "10.0.0.55/24", "fd00::55/64")
	stop = s.start(t, change)
	c := s.servePod(t)
	pod := s.podConfig()
	pod.Relays, pod.Substituted = true, []netip.AddrPort{netip.MustParseAddrPort("10.0.0.54:53")}
	setPod(t, c, pod, s.upstream.Addr, netip.MustParseAddrPort(real4))
	return s, stop
}

func dial(t *testing.T, s *fixture, network, server string) *mdns.Conn {
	t.Helper()
	conn, err := s.pod.Dial(t, network, server)
	if err != nil {
		t.Fatal(err)
	}
	_ = conn.SetDeadline(time.Now().Add(dnstest.WaitTimeout))
	return conn
}

// The server that was asked answers, even if it is the pod's second nameserver. It sees the pod's address and no mesh hostname.
func TestAskedServerAnswers(t *testing.T) {
	t.Parallel()
	s, _ := startRelaying(t, nil)
	servers := map[string]*dnstest.Resolver{other4: dnstest.NewResolver(t, s.outside, other4), other6: dnstest.NewResolver(t, s.outside, other6)}
	for network, server := range listOtherServers() {
		servers[server].Handle(answerWithSource)
		source := map[string]string{other4: `"10.0.0.2"`, other6: `"fd00::2"`}[server]
		conn := dial(t, s, network, server)
		for _, step := range [][2]string{{"payments.aether.internal", payments4}, {"example.org", source}, {"payments.aether.internal", payments4}, {"example.org", source}} {
			if got := sendQuery(t, conn, dnstest.Question(step[0], mdns.TypeA), dnstest.WaitTimeout); got != step[1] {
				t.Errorf("%s from %s over %s: %s, want %s", step[0], server, network, got, step[1])
			}
		}
		servers[server].Handle(dnstest.Rcode(mdns.RcodeRefused))
		if got := s.resolveName(t, network, server, "example.org", mdns.TypeA); got != "REFUSED" {
			t.Errorf("a refusal over %s: %s", network, got)
		}
	}
	for server, r := range servers {
		if r.UDP.Load() != 3 || r.TCP.Load() != 3 {
			t.Errorf("%s got %d queries over UDP and %d over TCP, want 3 each", server, r.UDP.Load(), r.TCP.Load())
		}
	}
	for server, want := range map[string]string{s.upstream.Addr.String(): fromUpstream, real4: fromReal, "10.0.0.54:53": fromUpstream} {
		for _, network := range []string{"udp4", "tcp4"} {
			if got := s.resolveName(t, network, server, "example.org", mdns.TypeA); got != want {
				t.Errorf("%s over %s: %s, want %s", server, network, got, want)
			}
		}
	}
}

// One socket can ask several servers at the same time, as musl does, and from another address of the pod.
func TestOneSocketAsksSeveralServers(t *testing.T) {
	t.Parallel()
	s, _ := startRelaying(t, nil)
	dnstest.NewResolver(t, s.outside, other4).Handle(answerWithSource)
	s.pod.SetUp(t, "eth0", "10.0.0.3/24")
	var socket *net.UDPConn
	s.pod.Do(t, func() (err error) {
		socket, err = net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(10, 0, 0, 3)})
		return err
	})
	defer socket.Close()
	_ = socket.SetDeadline(time.Now().Add(dnstest.WaitTimeout))
	want := map[string]string{s.upstream.Addr.String(): fromUpstream, real4: fromReal, other4: `"10.0.0.3"`}
	query, _ := dnstest.Question("example.org", mdns.TypeA).Pack()
	for server := range want {
		if _, err := socket.WriteToUDPAddrPort(query, netip.MustParseAddrPort(server)); err != nil {
			t.Fatal(err)
		}
	}
	for range want {
		buf, response := make([]byte, 512), new(mdns.Msg)
		n, from, err := socket.ReadFromUDPAddrPort(buf)
		if err = errors.Join(err, response.Unpack(buf[:n])); err != nil || !strings.HasSuffix(response.Answer[0].String(), want[from.String()]) {
			t.Fatalf("from %s: %v (%v), want %s", from, response, err, want[from.String()])
		}
	}
}

// A server that is closed, or that a policy rejects, gives the client an error, and no other server answers for it.
func TestAskedServerIsUnreachable(t *testing.T) {
	t.Parallel()
	s, _ := startRelaying(t, nil)
	check := func(network, server string, want syscall.Errno) {
		t.Helper()
		if m, err := s.pod.Ask(t, network, server, dnstest.Question("example.org", mdns.TypeA)); !errors.Is(err, want) {
			t.Errorf("%s over %s: %v (%v), want %v", server, network, m, err, want)
		}
	}
	for network, server := range listOtherServers() {
		check(network, server, map[bool]syscall.Errno{true: syscall.ECONNREFUSED, false: syscall.ECONNRESET}[strings.HasPrefix(network, "udp")])
	}
	s.outside.Exec(t, "nft", `table inet deny { chain input { type filter hook input priority 0; udp dport 53 reject with icmpx admin-prohibited; }; }`)
	check("udp4", other4, syscall.EHOSTUNREACH)
	check("udp6", other6, syscall.EACCES)
	if n := s.upstream.UDP.Load() + s.upstream.TCP.Load(); n > 0 {
		t.Errorf("the pod's nameserver got %d queries", n)
	}
}

// A silent server gets no response invented for it, and its waiting queries do not block the pod's nameserver.
func TestAskedServerIsSilent(t *testing.T) {
	t.Parallel()
	s, _ := startRelaying(t, func(c *dns.Config) { c.Limits = forward.Limits{Own: 2, Most: 2, Shared: 2} })
	silent := dnstest.NewResolver(t, s.outside, other4)
	silent.Handle(dnstest.NoAnswer)
	conn := dial(t, s, "udp4", other4)
	for range 5 {
		if err := conn.WriteMsg(dnstest.Question("example.org", mdns.TypeA)); err != nil {
			t.Fatal(err)
		}
	}
	// Mesh DNS reads the socket's queries in order, so it has handled the others when it answers this one.
	last := dnstest.Question("payments.aether.internal", mdns.TypeA)
	if err := conn.WriteMsg(last); err != nil {
		t.Fatal(err)
	}
	if m, err := conn.ReadMsg(); err != nil || m.Question[0] != last.Question[0] {
		t.Errorf("the first response is %v (%v)", m, err)
	}
	if got := s.resolveName(t, "udp4", s.upstream.Addr.String(), "example.org", mdns.TypeA); got != fromUpstream {
		t.Errorf("the pod's nameserver: %s", got)
	}
}

// A zone transfer and a large update pass unchanged, so that their signatures stay valid. The pod's nameserver gets them too.
func TestSignedMessages(t *testing.T) {
	t.Parallel()
	const key, secret, messages = "key.", "c2VjcmV0IG9mIHRoZSB0ZXN0", 200
	s, _ := startRelaying(t, nil)
	soa, _ := mdns.NewRR("example.org. SOA ns.example.org. admin.example.org. 1 2 3 4 5")
	text, _ := mdns.NewRR("a.example.org. TXT " + strings.Repeat("x", 250))
	records := slices.Repeat([]mdns.RR{text}, 100)
	handle := func(w mdns.ResponseWriter, q *mdns.Msg) {
		if q.Opcode == mdns.OpcodeUpdate {
			_ = w.WriteMsg(new(mdns.Msg).SetReply(q).SetTsig(key, mdns.HmacSHA256, 300, time.Now().Unix()))
			return
		}
		parts := make(chan *mdns.Envelope, messages+2)
		for _, part := range slices.Concat([][]mdns.RR{{soa}}, slices.Repeat([][]mdns.RR{records}, messages), [][]mdns.RR{{soa}}) {
			parts <- &mdns.Envelope{RR: part}
		}
		close(parts)
		_ = new(mdns.Transfer).Out(w, q, parts)
	}
	secrets := map[string]string{key: secret}
	for _, address := range []string{other4, other6} {
		dnstest.NewSigningResolver(t, s.outside, address, secrets).Handle(func(w mdns.ResponseWriter, q *mdns.Msg) {
			if q.IsTsig() == nil || w.TsigStatus() != nil {
				dnstest.Rcode(mdns.RcodeNotAuth)(w, q)
				return
			}
			handle(w, q)
		})
	}
	for network, server := range listOtherServers() {
		update, conn := new(mdns.Msg).SetUpdate("example.org."), dial(t, s, network, server)
		update.Insert(records[:map[bool]int{true: 1, false: len(records)}[strings.HasPrefix(network, "udp")]])
		conn.TsigSecret = secrets
		if m, err := dnstest.Exchange(t, conn, update.SetTsig(key, mdns.HmacSHA256, 300, time.Now().Unix()), dnstest.WaitTimeout); err != nil || m.IsTsig() == nil {
			t.Errorf("an update over %s: %v (%v)", network, m, err)
		}
	}
	s.upstream.Handle(handle)
	for server, network := range map[string]string{other4: "tcp4", other6: "tcp6", s.upstream.Addr.String(): "tcp4"} {
		query, transfer := new(mdns.Msg).SetAxfr("example.org."), mdns.Transfer{Conn: dial(t, s, network, server), ReadTimeout: dnstest.WaitTimeout}
		if server != s.upstream.Addr.String() {
			query, transfer.TsigSecret = query.SetTsig(key, mdns.HmacSHA256, 300, time.Now().Unix()), secrets
		}
		parts, err := transfer.In(query, server)
		if err != nil {
			t.Fatal(err)
		}
		got := 0
		for part := range parts {
			got, err = got+len(part.RR), errors.Join(err, part.Error)
		}
		if want := messages*len(records) + 2; got != want || err != nil {
			t.Errorf("a transfer from %s has %d records (%v), want %d", server, got, err, want)
		}
	}
}

// A client that has closed its side still gets the response, and then the server's close.
func TestRelayedHalfClose(t *testing.T) {
	t.Parallel()
	s, _ := startRelaying(t, nil)
	conn := dial(t, s, "tcp4", real4)
	if err := errors.Join(conn.WriteMsg(dnstest.Question("example.org", mdns.TypeA)), conn.Conn.(*net.TCPConn).CloseWrite()); err != nil {
		t.Fatal(err)
	}
	if m, err := conn.ReadMsg(); err != nil || !strings.Contains(fmt.Sprint(m), fromReal) {
		t.Errorf("got %v (%v)", m, err)
	}
	if _, err := conn.ReadMsg(); !errors.Is(err, io.EOF) {
		t.Errorf("after the response: %v, want EOF", err)
	}
}

// Mesh DNS stops although a relayed connection is open, and relays again from its saved table.
func TestRelayAfterRestart(t *testing.T) {
	t.Parallel()
	s, stop := startRelaying(t, nil)
	open := dial(t, s, "tcp4", real4)
	if got := sendQuery(t, open, dnstest.Question("example.org", mdns.TypeA), dnstest.WaitTimeout); got != fromReal {
		t.Fatal(got)
	}
	stop()
	if m, err := open.ReadMsg(); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("the open connection got %v (%v), want its end", m, err)
	}
	s.start(t, func(c *dns.Config) { c.Socket += ".unknown" }) // no registrar connects
	s.awaitCaptured(t)
	for server, want := range map[string]string{real4: fromReal, "10.0.0.54:53": fromUpstream} {
		if got := s.resolveName(t, "udp4", server, "example.org", mdns.TypeA); got != want {
			t.Errorf("%s: %s, want %s", server, got, want)
		}
	}
}
