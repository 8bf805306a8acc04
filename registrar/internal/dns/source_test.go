package dns_test

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"sync"
	"testing"

	mdns "github.com/miekg/dns"

	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/registrar/internal/dns"
	"github.com/portolan-mesh/portolan/registrar/internal/dns/dnstest"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
)

// answerWithSource responds with the address that the query came from.
func answerWithSource(w mdns.ResponseWriter, q *mdns.Msg) {
	source := netip.MustParseAddrPort(w.RemoteAddr().String()).Addr()
	m := new(mdns.Msg).SetReply(q)
	header := mdns.RR_Header{Name: q.Question[0].Name, Rrtype: mdns.TypeTXT, Class: mdns.ClassINET}
	m.Answer = []mdns.RR{&mdns.TXT{Hdr: header, Txt: []string{source.String()}}}
	_ = w.WriteMsg(m)
}

// setPod adds or replaces a pod with these nameservers, and waits until it is served.
func setPod(t *testing.T, c *dns.Client, pod dns.Pod, upstreams ...netip.AddrPort) {
	t.Helper()
	pod.Upstreams = upstreams
	if err := c.SetPod(pod); err != nil {
		t.Fatal(err)
	}
	if err := c.Await(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// A resolver sees the pod's IP, so a NetworkPolicy that admits only pods admits forwarded queries.
func TestForwardsFromPod(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	s.outside.SetUp(t, "eth0", "fd00::1/64")
	s.start(t, nil)
	c := s.servePod(t)
	for server, want := range map[*dnstest.Resolver]string{
		s.upstream: `"10.0.0.2"`, dnstest.NewResolver(t, s.outside, "[fd00::1]:53"): `"fd00::2"`,
	} {
		server.Handle(answerWithSource)
		setPod(t, c, s.podConfig(), server.Addr)
		for _, network := range []string{"udp4", "tcp4"} {
			if got := s.resolveName(t, network, real4, "example.com", mdns.TypeTXT); got != want {
				t.Errorf("%s to %s: the source is %s, want %s", network, server.Addr, got, want)
			}
		}
		if server.UDP.Load() == 0 || server.TCP.Load() == 0 {
			t.Errorf("%s got %d queries over UDP and %d over TCP", server.Addr, server.UDP.Load(), server.TCP.Load())
		}
	}
}

// A policy that denies one pod's queries applies immediately. That pod still resolves mesh hostnames, and
// other pods still prefer the resolver.
func TestDeniedPod(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	other := &fixture{pod: dnstest.NewNamespace(t)}
	netnstest.Connect(t, "eth1",
		netnstest.End{In: other.pod.Namespace, Addrs: []string{"10.0.1.2/24"}}, netnstest.End{In: s.outside.Namespace, Addrs: []string{"10.0.1.1/24"}})
	other.pod.Route(t, "eth1", "10.0.1.1")
	if err := capture.Apply(other.pod.Path, captureConfig()); err != nil {
		t.Fatal(err)
	}
	s.start(t, nil)
	c := s.servePod(t)
	servers := []netip.AddrPort{s.upstream.Addr, netip.MustParseAddrPort(real4)}
	setPod(t, c, s.podConfig(), servers...)
	setPod(t, c, dns.Pod{Key: attachmentKey("other"), Netns: other.pod.Path}, servers...)
	other.awaitCaptured(t)
	check := func(who string, f *fixture, name, want string) {
		t.Helper()
		for _, network := range []string{"udp4", "tcp4", "udp4", "tcp4"} {
			if got := f.resolveName(t, network, real4, name, mdns.TypeA); got != want {
				t.Errorf("%s, %s, %s: %s, want %s", who, network, name, got, want)
			}
		}
	}
	// Like a policy engine, the rules leave established connections alone. The rejection is a reset, because
	// ICMP errors for TCP can be delayed until a retransmission.
	deny := func(server string) {
		s.outside.Exec(t, "nft", fmt.Sprintf(`table ip deny { chain input { type filter hook input priority 0;
			ip saddr 10.0.0.2 ip daddr %[1]s tcp dport 53 tcp flags syn reject with tcp reset;
			ip saddr 10.0.0.2 ip daddr %[1]s udp dport 53 reject; }; }`, server))
	}
	check("before the policy", s, "example.com", fromUpstream)
	deny("10.0.0.1")
	check("first resolver denied", s, "example.com", fromReal)
	check("other pod", other, "example.com", fromUpstream)
	deny("10.0.0.53")
	check("both resolvers denied", s, "example.com", "SERVFAIL")
	check("both resolvers denied", s, "payments.aether.internal", payments4)
}

// limitPorts leaves the pod so few ephemeral ports that the application and mesh DNS reuse each other's.
func (s *fixture) limitPorts(t *testing.T, first, last int) {
	t.Helper()
	s.pod.Do(t, func() error {
		return os.WriteFile("/proc/sys/net/ipv4/ip_local_port_range", fmt.Appendf(nil, "%d %d", first, last), 0o600)
	})
}

// The application and mesh DNS query the same resolver from the same ports. Neither inherits the other's
// conntrack entry: no mesh hostname reaches the resolver, and no forwarded query is captured again.
func TestSharedSourcePorts(t *testing.T) {
	t.Parallel()
	for network, server := range map[string]string{"udp4": real4, "udp6": real6} {
		t.Run(network, func(t *testing.T) {
			t.Parallel()
			s := newFixture(t)
			cfg := newConfig(s.dir)
			s.start(t, func(c *dns.Config) { c.Registry = cfg.Registry })
			setPod(t, s.servePod(t), s.podConfig(), netip.MustParseAddrPort(server))
			s.limitPorts(t, 20000, 20007)
			const rounds = 100
			for range rounds {
				if got := s.resolveName(t, network, server, "example.com", mdns.TypeA); got != fromReal {
					t.Fatalf("example.com: %s", got)
				}
				if got := s.resolveName(t, network, server, "payments.aether.internal", mdns.TypeA); got != payments4 {
					t.Fatalf("payments.aether.internal: %s", got)
				}
			}
			families, err := cfg.Registry.Gather()
			if err != nil {
				t.Fatal(err)
			}
			var forwarded uint64
			for _, f := range families {
				if f.GetName() == "portolan_dns_upstream_seconds" {
					forwarded = f.GetMetric()[0].GetHistogram().GetSampleCount()
				}
			}
			if forwarded != rounds {
				t.Errorf("%d queries were forwarded, want %d", forwarded, rounds)
			}
		})
	}
}

// A response that arrives after mesh DNS has abandoned the query does not let the application's next query
// from that port bypass the mesh.
func TestLateResponse(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	s.start(t, nil)
	setPod(t, s.servePod(t), s.podConfig(), s.upstream.Addr, netip.MustParseAddrPort(real4))
	respond, responded := make(chan struct{}), make(chan net.Addr, 1)
	var first sync.Once
	s.upstream.Handle(func(w mdns.ResponseWriter, q *mdns.Msg) {
		first.Do(func() {
			<-respond
			dnstest.Answer(w, q)
			responded <- w.RemoteAddr()
		})
	})
	got := s.resolveName(t, "udp4", real4, "example.com", mdns.TypeA)
	close(respond)
	if got != fromReal {
		t.Fatalf("the second resolver's response: %s", got)
	}
	d := net.Dialer{LocalAddr: <-responded}
	var conn net.Conn
	dnstest.Eventually(t, func() (problem string) {
		s.pod.Do(t, func() (err error) {
			if conn, err = d.DialContext(t.Context(), "udp4", s.upstream.Addr.String()); err != nil {
				problem = err.Error()
			}
			return nil
		})
		return problem
	})
	defer conn.Close()
	s.upstream.Handle(dnstest.Answer)
	if got := sendQuery(t, &mdns.Conn{Conn: conn}, dnstest.Question("payments.aether.internal", mdns.TypeA), dnstest.WaitTimeout); got != payments4 {
		t.Errorf("payments.aether.internal from the same port: %s", got)
	}
}
