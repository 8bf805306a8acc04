package forward_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/portolan-mesh/portolan/registrar/internal/dns/dnstest"
	"github.com/portolan-mesh/portolan/registrar/internal/dns/forward"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// Forwarding changes only the ID: cookies, options and unknown types pass in both directions, and the client
// gets its own ID back. Each query has a different ID and source port.
func TestExchangeIsTransparent(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex // guards the messages that the resolver got and sent
	ids, ports := map[string]bool{}, map[string]bool{}
	var got, answer []byte
	server := packetServer(t, func(q []byte, from net.Addr, reply func([]byte)) {
		mu.Lock()
		defer mu.Unlock()
		ids[string(q[:2])], ports[from.String()] = true, true
		got = q
		msg := bytes.Clone(q)
		msg[2] |= 0x80
		msg = append(msg, "trailing bytes that are no record"...)
		answer = msg
		reply(msg)
	})
	f := newForwarder(t, nil)
	const n = 30
	for range n {
		m := new(dns.Msg)
		m.SetQuestion("eXample.com.", 65280)
		m.SetEdns0(1232, true)
		opt := m.IsEdns0()
		opt.Option = append(opt.Option, &dns.EDNS0_COOKIE{Code: dns.EDNS0COOKIE, Cookie: "0123456789abcdef"}, &dns.EDNS0_LOCAL{Code: 65001, Data: []byte("local")})
		raw, err := m.Pack()
		if err != nil {
			t.Fatal(err)
		}
		before := bytes.Clone(raw)
		reply, err := f.Exchange(t.Context(), forward.Request{Query: raw, Upstreams: []netip.AddrPort{server}})
		if err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(raw, before) {
			t.Error("the query was modified")
		}
		mu.Lock()
		if !bytes.Equal(got[2:], raw[2:]) {
			t.Errorf("the resolver got\n%x, the client sent\n%x", got[2:], raw[2:])
		}
		if !bytes.Equal(reply[:2], raw[:2]) || !bytes.Equal(reply[2:], answer[2:]) {
			t.Errorf("the client got\n%x, the resolver sent\n%x", reply, answer)
		}
		mu.Unlock()
	}
	mu.Lock() // a slow answer leaves a second query behind
	defer mu.Unlock()
	if len(ids) < n-2 || len(ports) < n/2 {
		t.Errorf("%d IDs and %d ports for %d queries", len(ids), len(ports), n)
	}
}

// The next resolver is queried if a resolver fails, refuses or does not respond. If there is no usable
// response, the client gets the first refusal. NXDOMAIN and FORMERR are usable responses.
func TestExchangeNextResolver(t *testing.T) {
	t.Parallel()
	good := func(w dns.ResponseWriter, q *dns.Msg) { dnstest.Answer(w, q) }
	for _, tc := range []struct {
		name    string
		servers []func(dns.ResponseWriter, *dns.Msg)
		rcode   int
		answers int
		err     string
		asked   []int64
		// timeout is true if an attempt has to time out, in which case a slow machine may send more queries.
		timeout bool
	}{
		{name: "first", servers: handlerList(good, good), answers: 1, asked: []int64{1, 0}},
		{name: "SERVFAIL", servers: handlerList(dnstest.Rcode(dns.RcodeServerFailure), good), answers: 1, asked: []int64{1, 1}},
		{name: "REFUSED", servers: handlerList(dnstest.Rcode(dns.RcodeRefused), good), answers: 1, asked: []int64{1, 1}},
		{name: "NOTIMP", servers: handlerList(dnstest.Rcode(dns.RcodeNotImplemented), good), answers: 1, asked: []int64{1, 1}},
		{name: "no answer", servers: handlerList(dnstest.NoAnswer, good), answers: 1, asked: []int64{1, 1}, timeout: true},
		{name: "closed port", servers: handlerList(nil, good), answers: 1, asked: []int64{0, 1}},
		{name: "third", servers: handlerList(nil, dnstest.Rcode(dns.RcodeServerFailure), good), answers: 1, asked: []int64{0, 1, 1}},
		{name: "NXDOMAIN", servers: handlerList(dnstest.Rcode(dns.RcodeNameError), good), rcode: dns.RcodeNameError, asked: []int64{1, 0}},
		{name: "FORMERR", servers: handlerList(dnstest.Rcode(dns.RcodeFormatError), good), rcode: dns.RcodeFormatError, asked: []int64{1, 0}},
		{name: "all refuse", servers: handlerList(dnstest.Rcode(dns.RcodeRefused), dnstest.Rcode(dns.RcodeServerFailure)), rcode: dns.RcodeRefused, asked: []int64{1, 1}},
		{name: "refusal and closed port", servers: handlerList(nil, dnstest.Rcode(dns.RcodeServerFailure), nil), rcode: dns.RcodeServerFailure, asked: []int64{0, 1, 0}},
		{name: "all closed", servers: handlerList(nil, nil), err: "connection refused", asked: []int64{0, 0}},
		{name: "no answer and closed port", servers: handlerList(dnstest.NoAnswer, nil), err: "no upstream resolver answered", asked: []int64{2, 0}, timeout: true},
	} {
		for _, tcp := range []bool{false, true} {
			name := tc.name + map[bool]string{false: ", UDP", true: ", TCP"}[tcp]
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				var upstreams []netip.AddrPort
				var servers []*dnstest.Resolver
				for _, handle := range tc.servers {
					if handle == nil {
						upstreams, servers = append(upstreams, closedPort(t)), append(servers, nil)
						continue
					}
					r := startResolver(t, handle)
					upstreams, servers = append(upstreams, r.Addr), append(servers, r)
				}
				f := newForwarder(t, func(c *forward.Config) {
					switch {
					case !tc.timeout:
						c.TryInterval = dnstest.WaitTimeout
					case tc.err != "":
						c.Timeout = 3 * time.Second // 30 times the interval after which the second try is due
					}
				})
				reply, err := f.Exchange(t.Context(), forward.Request{Query: packQuery(t, "example.com.", dns.TypeA), Upstreams: upstreams, TCP: tcp})
				if tc.err != "" {
					if err == nil || !strings.Contains(err.Error(), tc.err) {
						t.Errorf("error %v, want %q", err, tc.err)
					}
				} else if err != nil {
					t.Fatal(err)
				} else if m := unpackMessage(t, reply); m.Rcode != tc.rcode || len(m.Answer) != tc.answers {
					t.Errorf("reply %v, want rcode %d and %d answers", m, tc.rcode, tc.answers)
				}
				for i, s := range servers {
					if s == nil {
						continue
					}
					if got := s.UDP.Load() + s.TCP.Load(); got < tc.asked[i] || got > tc.asked[i] && !tc.timeout {
						t.Errorf("resolver %d was asked %d times, want %d", i, got, tc.asked[i])
					}
				}
			})
		}
	}
}

func handlerList(handlers ...func(dns.ResponseWriter, *dns.Msg)) []func(dns.ResponseWriter, *dns.Msg) {
	return handlers
}

// One lost datagram does not fail a lookup, even with a single resolver or when the only other resolver
// refuses.
func TestExchangeLoss(t *testing.T) {
	t.Parallel()
	for _, refused := range []bool{false, true} {
		t.Run(fmt.Sprintf("refused %v", refused), func(t *testing.T) {
			t.Parallel()
			var n atomic.Int64
			r := startResolver(t, func(w dns.ResponseWriter, q *dns.Msg) {
				if n.Add(1) > 1 {
					dnstest.Answer(w, q)
				}
			})
			upstreams := []netip.AddrPort{r.Addr}
			if refused {
				upstreams = []netip.AddrPort{startResolver(t, dnstest.Rcode(dns.RcodeRefused)).Addr, r.Addr}
			}
			reply, err := newForwarder(t, nil).Exchange(t.Context(), forward.Request{Query: packQuery(t, "example.com.", dns.TypeA), Upstreams: upstreams})
			if err != nil || len(unpackMessage(t, reply).Answer) != 1 {
				t.Errorf("%x, %v", reply, err)
			}
		})
	}
}

// A refusal is returned without waiting the full lookup timeout for a resolver that also ignored earlier
// lookups.
func TestExchangeRefusalBesideFailed(t *testing.T) {
	t.Parallel()
	failed, other := startResolver(t, dnstest.NoAnswer), startResolver(t, dnstest.Answer)
	c := &clock{now: time.Unix(1000, 0)}
	f := newForwarder(t, func(cfg *forward.Config) { cfg.Now, cfg.Timeout = c.Now, time.Hour })
	req := forward.Request{Query: packQuery(t, "example.com.", dns.TypeA), Upstreams: []netip.AddrPort{failed.Addr, other.Addr}}
	ctx, cancel := context.WithTimeout(t.Context(), dnstest.WaitTimeout)
	defer cancel()
	// Three lookups and a probe get no response. The resolver is then demoted, so it is not queried at all.
	for asked := int64(0); asked < 4 || asked != failed.UDP.Load(); {
		asked = failed.UDP.Load()
		if _, err := f.Exchange(ctx, req); err != nil {
			t.Fatal(err)
		}
	}
	other.Handle(dnstest.Rcode(dns.RcodeServerFailure))
	reply, err := f.Exchange(ctx, req)
	if err != nil || unpackMessage(t, reply).Rcode != dns.RcodeServerFailure || ctx.Err() != nil {
		t.Errorf("%x, %v; time over: %v", reply, err, ctx.Err())
	}
}

// A resolver that is slow for some names stays first, because it may serve names that the next resolver does
// not know.
func TestExchangeSlowNames(t *testing.T) {
	t.Parallel()
	var quick atomic.Int64
	first := startResolver(t, func(w dns.ResponseWriter, q *dns.Msg) {
		if name := q.Question[0].Name; name != "slow.example.com." {
			if name == "quick.example.com." {
				quick.Add(1)
			}
			dnstest.Answer(w, q)
		}
	})
	second := startResolver(t, dnstest.Answer)
	c := &clock{now: time.Unix(1000, 0)}
	f := newForwarder(t, func(cfg *forward.Config) { cfg.Now = c.Now })
	ask := func(name string) {
		t.Helper()
		req := forward.Request{Query: packQuery(t, name, dns.TypeA), Upstreams: []netip.AddrPort{first.Addr, second.Addr}}
		if _, err := f.Exchange(t.Context(), req); err != nil {
			t.Fatal(err)
		}
	}
	// On a busy machine all responses may be late for a while. The forwarder then asks the next resolver, so the test repeats
	// its queries.
	dnstest.Eventually(t, func() string {
		c.advance(time.Minute)
		before := quick.Load()
		for range 5 {
			ask("slow.example.com.")
		}
		if ask("quick.example.com."); quick.Load() == before {
			wait.NoteRepeat(t, "the first resolver is asked last")
			return "the first resolver is asked last"
		}
		return ""
	})
}

// A response that takes longer than the retry interval is still accepted, even though the next resolver was
// queried meanwhile.
func TestExchangeLateAnswer(t *testing.T) {
	t.Parallel()
	second := make(chan struct{})
	first := startResolver(t, func(w dns.ResponseWriter, q *dns.Msg) {
		<-second
		dnstest.Answer(w, q)
	})
	asked := sync.OnceFunc(func() { close(second) })
	other := startResolver(t, func(dns.ResponseWriter, *dns.Msg) { asked() })
	f := newForwarder(t, nil)
	reply, err := f.Exchange(t.Context(), forward.Request{Query: packQuery(t, "example.com.", dns.TypeA), Upstreams: []netip.AddrPort{first.Addr, other.Addr}})
	if err != nil || len(unpackMessage(t, reply).Answer) != 1 {
		t.Errorf("%x, %v", reply, err)
	}
}

// A lookup without a response returns within its timeout. It returns immediately if there are no resolvers or
// the pod is removed.
func TestExchangeReturns(t *testing.T) {
	t.Parallel()
	unresponsive := startResolver(t, dnstest.NoAnswer)
	f := newForwarder(t, func(c *forward.Config) { c.Timeout = 300 * time.Millisecond })
	req := forward.Request{Query: packQuery(t, "example.com.", dns.TypeA), Upstreams: []netip.AddrPort{unresponsive.Addr}}
	// After a stall both timers have fired, and the lookup may see its own timeout first.
	dnstest.Eventually(t, func() string {
		_, err := f.Exchange(t.Context(), req)
		if err == nil {
			t.Fatal("a reply from a resolver that does not answer")
		}
		if !strings.Contains(err.Error(), "no upstream resolver answered: "+unresponsive.Addr.String()+": no answer within 100ms") {
			return "no answer: error " + err.Error()
		}
		return ""
	})
	req.Upstreams = nil
	if _, err := f.Exchange(t.Context(), req); !errors.Is(err, forward.ErrNoUpstream) {
		t.Errorf("no resolvers: error %v", err)
	}
	req.Upstreams = []netip.AddrPort{unresponsive.Addr}
	ctx, cancel := context.WithCancel(t.Context())
	unresponsive.Handle(func(dns.ResponseWriter, *dns.Msg) { cancel() })
	slow := newForwarder(t, func(c *forward.Config) { c.TryInterval, c.Timeout = time.Hour, time.Hour })
	if _, err := slow.Exchange(ctx, req); err == nil {
		t.Error("a reply after the end of the context")
	}
}

// A response is accepted only from the queried resolver, and only for this query. A forged response with a
// different ID, question or type is ignored and does not abort the lookup.
func TestExchangeIgnoresForeignAnswers(t *testing.T) {
	t.Parallel()
	server := packetServer(t, func(q []byte, _ net.Addr, reply func([]byte)) {
		ok := bytes.Clone(q)
		ok[2] |= 0x80
		for _, change := range []func([]byte) []byte{
			func(m []byte) []byte { m[0] ^= 1; return m },
			func(m []byte) []byte { m[1] ^= 0x80; return m },
			func(m []byte) []byte { m[2] &^= 0x80; return m },
			func(m []byte) []byte { m[13] = 'x'; return m },
			func(m []byte) []byte { m[5] = 2; return m },
			func(m []byte) []byte { m[5] = 0; return m[:12] },
			func(m []byte) []byte { return m[:len(m)-30] },
			func(m []byte) []byte { m[len("\x07example\x03com")+14] = 28; return m },
			func([]byte) []byte { return []byte("garbage") },
			func([]byte) []byte { return nil },
		} {
			reply(change(bytes.Clone(ok)))
		}
		// Some resolvers normalize the case of a name.
		final := bytes.ToLower(ok[12:])
		reply(append(ok[:12:12], final...))
	})
	// The type is A, so that ToLower leaves it alone.
	raw := packQuery(t, "EXAMPLE.com.", dns.TypeA)
	f := newForwarder(t, func(c *forward.Config) { c.TryInterval = dnstest.WaitTimeout })
	reply, err := f.Exchange(t.Context(), forward.Request{Query: raw, Upstreams: []netip.AddrPort{server}})
	if err != nil || unpackMessage(t, reply).Question[0].Name != "example.com." {
		t.Errorf("%x, %v", reply, err)
	}
}

// A resolver may answer without the question if it cannot parse a query.
func TestExchangeHeaderOnly(t *testing.T) {
	t.Parallel()
	server := packetServer(t, func(q []byte, _ net.Addr, reply func([]byte)) {
		reply([]byte{q[0], q[1], 0x80, dns.RcodeFormatError, 0, 0, 0, 0, 0, 0, 0, 0})
	})
	reply, err := newForwarder(t, nil).Exchange(t.Context(), forward.Request{Query: packQuery(t, "example.com.", dns.TypeA), Upstreams: []netip.AddrPort{server}})
	if err != nil || unpackMessage(t, reply).Rcode != dns.RcodeFormatError {
		t.Errorf("%x, %v", reply, err)
	}
}

// A failing resolver does not delay every lookup. After three failures it is queried last, and after 10 s one
// lookup tries it again. Once it responds, it is first again.
func TestExchangeDemotes(t *testing.T) {
	t.Parallel()
	c := &clock{now: time.Unix(1000, 0)}
	// Over TCP the resolver can fail without a timeout, which a busy machine could otherwise hit by accident.
	hangUp := func(w dns.ResponseWriter, _ *dns.Msg) { _ = w.Close() }
	first, second := startResolver(t, hangUp), startResolver(t, dnstest.Answer)
	f := newForwarder(t, func(cfg *forward.Config) {
		cfg.Now, cfg.TryInterval = c.Now, dnstest.WaitTimeout
	})
	req := forward.Request{Query: packQuery(t, "example.com.", dns.TypeA), Upstreams: []netip.AddrPort{first.Addr, second.Addr}, TCP: true}
	ask := func(want int64) {
		t.Helper()
		if _, err := f.Exchange(t.Context(), req); err != nil {
			t.Fatal(err)
		}
		if got := first.TCP.Load(); got != want {
			t.Fatalf("the first resolver was asked %d times, want %d", got, want)
		}
	}
	for i := range int64(3) {
		ask(i + 1)
	}
	ask(3)
	c.advance(9 * time.Second)
	ask(3)
	c.advance(2 * time.Second)
	ask(4)
	ask(4)
	c.advance(11 * time.Second)
	first.Handle(dnstest.Answer)
	ask(5)
	ask(6)
	first.Handle(hangUp)
	ask(7)
	ask(8)
}
