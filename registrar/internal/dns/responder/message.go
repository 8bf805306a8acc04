package responder

import (
	"encoding/binary"

	"github.com/miekg/dns"

	"github.com/portolan-mesh/portolan/registrar/internal/dns/table"
)

// parsedQuery is a completely well-formed query.
type parsedQuery struct {
	msg   dns.Msg
	name  table.QueryName
	opt   *dns.OPT
	limit int
}

// parseQuery parses the whole message. It returns false unless there is exactly one question, at
// most one OPT record (RFC 6891, 6.1.1), and every part can be parsed.
func parseQuery(raw []byte, tcp bool) (*parsedQuery, bool) {
	if binary.BigEndian.Uint16(raw[4:]) != 1 {
		return nil, false
	}
	p := &parsedQuery{limit: minUDP}
	// Parse the question here too, because dns.Msg holds it only as text with escaped bytes.
	end, ok := p.name.Parse(raw, headerSize)
	if !ok || end+4 > len(raw) {
		return nil, false
	}
	if err := p.msg.Unpack(raw); err != nil || len(p.msg.Question) != 1 {
		return nil, false
	}
	for _, rr := range p.msg.Extra {
		if opt, ok := rr.(*dns.OPT); ok {
			if p.opt != nil || opt.Hdr.Name != "." {
				return nil, false
			}
			p.opt = opt
		}
	}
	switch {
	case tcp:
		p.limit = MaxTCP
	case p.opt != nil:
		p.limit = max(minUDP, int(p.opt.UDPSize()))
	}
	return p, true
}

// isSigned reports whether the query ends with a TSIG or SIG(0) record.
func (p *parsedQuery) isSigned() bool {
	if len(p.msg.Extra) == 0 {
		return false
	}
	last := p.msg.Extra[len(p.msg.Extra)-1].Header().Rrtype
	return last == dns.TypeTSIG || last == dns.TypeSIG
}

// newReply returns an empty reply with the code.
func (p *parsedQuery) newReply(rcode int) *dns.Msg {
	m := &dns.Msg{}
	m.SetReply(&p.msg)
	m.Rcode = rcode
	m.RecursionAvailable = true
	m.Compress = true
	return m
}

// packReply packs m as the response to p, with an OPT record if the query had one (RFC 6891, 6.1.1),
// truncated to the client's limit.
func (p *parsedQuery) packReply(m *dns.Msg, outcome Outcome) Decision {
	if p.opt != nil {
		m.SetEdns0(advertisedUDPSize, p.opt.Do())
	}
	out, err := m.Pack()
	if err == nil && len(out) > p.limit {
		m.Truncate(p.limit)
		out, err = m.Pack()
	}
	if err != nil || len(out) > p.limit {
		return Decision{Outcome: Dropped}
	}
	return Decision{Outcome: outcome, Reply: out, Limit: p.limit}
}

// ServerFailure returns the response to a query that could not be forwarded. If the client supports EDNS and
// there is room, it includes a human-readable reason as an extended error (RFC 8914).
func (d Decision) ServerFailure(code uint16, reason string) []byte {
	m := d.query.newReply(dns.RcodeServerFailure)
	if d.query.opt != nil && reason != "" {
		m.SetEdns0(advertisedUDPSize, d.query.opt.Do())
		opt := m.IsEdns0()
		opt.Option = append(opt.Option, &dns.EDNS0_EDE{InfoCode: code, ExtraText: reason})
		if out, err := m.Pack(); err == nil && len(out) <= d.query.limit {
			return out
		}
		m.Extra = nil
	}
	return d.query.packReply(m, Forwarded).Reply
}

// Fit returns answer for a client that accepts limit bytes. A larger response keeps the records that fit and
// is marked as truncated, so that the client retries over TCP. It returns nil if answer cannot be parsed.
func Fit(answer []byte, limit int) []byte {
	if len(answer) <= limit {
		return answer
	}
	m := &dns.Msg{}
	if err := m.Unpack(answer); err != nil {
		return nil
	}
	m.Truncate(limit)
	// Truncate does not cut signed responses, and may miscalculate the size of some others.
	out, err := m.Pack()
	if err != nil || len(out) > limit {
		m.Answer, m.Ns, m.Extra, m.Truncated = nil, nil, nil, true
		if out, err = m.Pack(); err != nil || len(out) > limit {
			return nil
		}
	}
	return out
}
