package forward_test

import (
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"

	"github.com/miekg/dns"

	"github.com/portolan-mesh/portolan/registrar/internal/dns/dnstest"
	"github.com/portolan-mesh/portolan/registrar/internal/dns/forward"
)

// largeResponseHandler responds with n records of about 100 bytes each. If truncate is set, it truncates UDP
// responses.
func largeResponseHandler(n int, truncate bool) func(dns.ResponseWriter, *dns.Msg) {
	return func(w dns.ResponseWriter, q *dns.Msg) {
		m := new(dns.Msg)
		m.SetReply(q)
		m.Compress = true
		if _, tcp := w.RemoteAddr().(*net.TCPAddr); !tcp && truncate {
			m.Truncated = true
		} else {
			for range n {
				m.Answer = append(m.Answer, &dns.TXT{Hdr: dns.RR_Header{Name: q.Question[0].Name, Rrtype: dns.TypeTXT, Class: dns.ClassINET}, Txt: []string{strings.Repeat("t", 88)}})
			}
		}
		_ = w.WriteMsg(m)
	}
}

// After a truncated or oversized response, the query is retried over TCP with the same resolver. If TCP
// fails, the client gets the truncated response.
func TestExchangeTruncated(t *testing.T) {
	t.Parallel()
	drop := func(w dns.ResponseWriter, q *dns.Msg) {
		if _, tcp := w.RemoteAddr().(*net.TCPAddr); tcp {
			_ = w.Close()
			return
		}
		largeResponseHandler(0, true)(w, q)
	}
	dropLarge := func(w dns.ResponseWriter, q *dns.Msg) {
		if _, tcp := w.RemoteAddr().(*net.TCPAddr); tcp {
			_ = w.Close()
			return
		}
		largeResponseHandler(50, false)(w, q)
	}
	for _, tc := range []struct {
		name      string
		handle    func(dns.ResponseWriter, *dns.Msg)
		answers   int
		truncated bool
		tcp       int64
	}{
		{name: "small", handle: largeResponseHandler(3, false), answers: 3},
		{name: "truncated", handle: largeResponseHandler(300, true), answers: 300, tcp: 1},
		{name: "larger than asked", handle: largeResponseHandler(50, false), answers: 50, tcp: 1},
		{name: "truncated, no TCP", handle: drop, truncated: true, tcp: 1},
		{name: "larger than asked, no TCP", handle: dropLarge, truncated: true, tcp: 1},
	} {
		t.Run(tc.name, func(t *testing.T) {
			r := startResolver(t, tc.handle)
			f := newForwarder(t, func(c *forward.Config) { c.TryInterval = dnstest.WaitTimeout })
			reply, err := f.Exchange(t.Context(), forward.Request{Query: packQuery(t, "example.com.", dns.TypeTXT), Upstreams: []netip.AddrPort{r.Addr}})
			if err != nil {
				t.Fatal(err)
			}
			m := unpackMessage(t, reply)
			if len(m.Answer) != tc.answers || m.Truncated != tc.truncated || r.TCP.Load() != tc.tcp || r.UDP.Load() != 1 {
				t.Errorf("%d answers, truncated %t, %d by TCP, %d by UDP; want %d, %t, %d, 1",
					len(m.Answer), m.Truncated, r.TCP.Load(), r.UDP.Load(), tc.answers, tc.truncated, tc.tcp)
			}
		})
	}
}

// Concurrent queries never share a connection, so no query can get another query's response.
func TestExchangeConcurrentTCP(t *testing.T) {
	t.Parallel()
	r := startResolver(t, dnstest.Answer)
	f := newForwarder(t, func(c *forward.Config) { c.TryInterval = dnstest.WaitTimeout })
	var all sync.WaitGroup
	for i := range 8 {
		name := string(rune('a'+i)) + ".example.com."
		all.Go(func() {
			for range 50 {
				reply, err := f.Exchange(t.Context(), forward.Request{Query: packQuery(t, name, dns.TypeA), Upstreams: []netip.AddrPort{r.Addr}, TCP: true})
				if err != nil {
					t.Error(err)
					return
				}
				if got := unpackMessage(t, reply).Answer[0].Header().Name; got != name {
					t.Errorf("answer for %q, want %q", got, name)
					return
				}
			}
		})
	}
	all.Wait()
}
