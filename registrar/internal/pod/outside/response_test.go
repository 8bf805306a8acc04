package outside

import (
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"testing"

	"github.com/miekg/dns"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// pack returns a response to a question about name, after edit has changed it.
func pack(tb testing.TB, name string, edit func(*dns.Msg), records ...string) []byte {
	tb.Helper()
	m := new(dns.Msg).SetReply(new(dns.Msg).SetQuestion(name, dns.TypeA))
	m.Compress = true
	for _, text := range records {
		record, err := dns.NewRR(text)
		if err != nil {
			tb.Fatal(err)
		}
		m.Answer = append(m.Answer, record)
	}
	if edit != nil {
		edit(m)
	}
	packed, err := m.Pack()
	if err != nil {
		tb.Fatal(err)
	}
	return packed
}

type responseCase struct {
	name    string
	message []byte
	want    string
}

func listResponseCases(tb testing.TB) []responseCase {
	tb.Helper()
	const a, ignored = "a.test. A 192.0.2.1", " []"
	valid := pack(tb, "a.test.", nil, a)
	return []responseCase{
		{"an address", valid, "a.test [192.0.2.1]"},
		{"a CNAME", pack(tb, "_Db-1.Test.", nil, "_db-1.test. CNAME b.test.", "b.test. AAAA 2001:db8::1", "b.test. A 192.0.2.2"), "_db-1.test [2001:db8::1 192.0.2.2]"},
		{"a mapped address", pack(tb, "a.test.", nil, "a.test. AAAA ::ffff:192.0.2.1"), "a.test [192.0.2.1]"},
		{"glue", pack(tb, "a.test.", func(m *dns.Msg) { m.Answer, m.Extra = m.Answer[:1], m.Answer[1:] }, "a.test. MX 1 b.test.", a), "a.test []"},
		{"a failure", pack(tb, "a.test.", func(m *dns.Msg) { m.Rcode = dns.RcodeServerFailure }, a), ignored},
		{"a query", pack(tb, "a.test.", func(m *dns.Msg) { m.Response = false }, a), ignored},
		{"an update", pack(tb, "a.test.", func(m *dns.Msg) { m.Opcode = dns.OpcodeUpdate }, a), ignored},
		{"no question", pack(tb, "a.test.", func(m *dns.Msg) { m.Question = nil }, a), ignored},
		{"two questions", pack(tb, "a.test.", func(m *dns.Msg) { m.Question = append(m.Question, m.Question...) }, a), ignored},
		{"the root", pack(tb, ".", nil, a), ignored},
		{"a quote and a line break", pack(tb, `a\"\010.test.`, nil, a), ignored},
		{"the Kelvin sign, whose lowercase is k", pack(tb, `\226\132\170.test.`, nil, a), ignored},
		{"a dot inside a label", pack(tb, `a\.b.test.`, nil, a), ignored},
		{"a cut message", valid[:len(valid)-1], ignored},
		{"a compression loop", append(slices.Clone(valid[:12]), 0xc0, 12, 0, 1, 0, 1), ignored},
		{"nothing", nil, ignored},
	}
}

// A response gives its addresses the name in the question. Anything malformed or failed gives none.
func TestParseResponse(t *testing.T) {
	t.Parallel()
	for _, tc := range listResponseCases(t) {
		if r := parseResponse(tc.message); fmt.Sprint(r.name, " ", r.addresses) != tc.want {
			t.Errorf("%s: got %+v, want %q", tc.name, r, tc.want)
		}
	}
}

// An ExternalName Service's host is shown, and not the CDN behind it. Any other CNAME is ignored.
func TestConfirmAlias(t *testing.T) {
	t.Parallel()
	hosts := map[model.ServiceKey]string{{Namespace: "shop", Name: "db"}: "db.example.net.", {Namespace: "shop", Name: "edited"}: "next.example.net"}
	r := resolver{node: &node{cfg: Config{FindExternalName: func(key model.ServiceKey) string { return hosts[key] }}}}
	for name, want := range map[string]string{
		"db.shop.svc.cluster.local.": "db.example.net", "DB.shop.svc.other.": "db.example.net",
		"edited.shop.svc.cluster.local.": "", "api.eu.svc.example.com.": "", "db.shop.example.com.": "",
	} {
		message := pack(t, name, nil, name+" CNAME DB.example.net.", "db.example.net. CNAME edge.cdn.test.", "edge.cdn.test. A 192.0.2.1")
		if got := r.confirmAlias(parseResponse(message)); got != want {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
}

// No message causes a panic, or a name that is unsafe in a terminal, a page or a label.
func FuzzParseResponse(f *testing.F) {
	for _, tc := range listResponseCases(f) {
		f.Add(tc.message)
	}
	hostname := regexp.MustCompile(`\A[a-z0-9_-]+(\.[a-z0-9_-]+)*\z`)
	f.Fuzz(func(t *testing.T, message []byte) {
		r := parseResponse(message)
		name, addresses := r.name, r.addresses
		if len(addresses) > 0 && (!hostname.MatchString(name) || len(name) > 253) || len(addresses) > len(message)/15 {
			t.Errorf("%x: got %q and %v", message, name, addresses)
		}
		if slices.ContainsFunc(addresses, func(a netip.Addr) bool { return !a.IsValid() || a.Is4In6() }) {
			t.Errorf("%x: got %v", message, addresses)
		}
	})
}
