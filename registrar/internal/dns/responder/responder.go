package responder

import (
	"net/netip"

	"github.com/miekg/dns"

	"github.com/portolan-mesh/portolan/registrar/internal/dns/table"
)

const (
	// headerSize is the size of a DNS header (RFC 1035, 4.1.1).
	headerSize = 12
	// MaxTCP is the largest message that fits into a TCP frame, in bytes.
	MaxTCP = dns.MaxMsgSize
	// minUDP is the size that every client accepts over UDP, in bytes (RFC 1035, 4.2.1).
	minUDP = dns.MinMsgSize
	// advertisedUDPSize is the UDP size that we advertise, in bytes. It avoids fragmentation on any path.
	advertisedUDPSize = 1232
	// ttl is the TTL of a mesh address, in seconds. A service keeps its VIP, so any value is correct while
	// the service exists. This value limits how long a caching client uses the name of a removed service, or
	// a real address resolved while the capture was off. A lookup costs less than a millisecond.
	ttl = 5
	// negativeTTL is the negative TTL of a mesh name, in seconds. A new service resolves within that time.
	negativeTTL = 1
	// expandedTTL is the negative TTL of a mesh name with a search domain appended, in seconds. Such a name
	// never exists.
	expandedTTL = 30
)

// Zone holds the mesh names; *table.Table implements it.
type Zone interface {
	// Lookup takes a name in wire form and lower case, without the root, and the search domains of the
	// client.
	Lookup(name []byte, searches []string) (table.VIP, table.Kind)
	// Settings returns the settings with the mesh domain.
	Settings() table.Settings
}

// Outcome is the decision about a query. The values are the label values of the query
// counter.
type Outcome string

// The outcomes.
const (
	// Dropped messages are not answered: they are responses themselves, or have no header.
	Dropped Outcome = "dropped"
	// Forwarded queries are for names outside the mesh.
	Forwarded Outcome = "forwarded"
	// Answered queries got an address or the SOA record.
	Answered Outcome = "answered"
	// NoData means that the name exists but has no record of the type.
	NoData Outcome = "nodata"
	// NameError means that there is no such mesh name (NXDOMAIN).
	NameError Outcome = "nxdomain"
	// Refused queries are zone transfers, and queries for a mesh name with type ANY or a class other than IN.
	Refused Outcome = "refused"
	// Malformed queries got FORMERR.
	Malformed Outcome = "formerr"
	// Unsupported queries got NOTIMP for an unknown opcode, or BADVERS for an unknown EDNS version.
	Unsupported Outcome = "notimp"
)

// Query is one message from a pod.
type Query struct {
	// Raw is the message as received; it is not modified or kept.
	Raw []byte
	// TCP is true if the query arrived over TCP, where the client's size limit does not apply.
	TCP bool
	// IPv6 is true if the pod can use IPv6 addresses, IPv6Only if it cannot use IPv4.
	IPv6, IPv6Only bool
	// Searches are the pod's search domains.
	Searches []string
	// OwnName takes precedence over the zone.
	OwnName table.OwnName
}

// Decision is the result for one query.
type Decision struct {
	// Outcome of the query.
	Outcome Outcome
	// Reply to send; nil when Outcome is Dropped or Forwarded.
	Reply []byte
	// Limit is the size of the largest response that the client accepts, in bytes.
	Limit int
	// IsForMesh is set for a query for a mesh name, which must not leave the node.
	IsForMesh bool

	query *parsedQuery
}

// SuitsAnyResolver reports whether the message is an ordinary query for a name outside the mesh. A signed query, an update or
// a zone transfer is meant for one server.
func (d Decision) SuitsAnyResolver() bool { return d.Outcome == Forwarded && !d.query.isSigned() }

// Responder answers from a zone. It is stateless.
type Responder struct {
	zone Zone
}

// New returns a responder for the zone.
func New(zone Zone) *Responder { return &Responder{zone: zone} }

// Respond returns the decision about one query.
func (r *Responder) Respond(q Query) Decision {
	raw := q.Raw
	// Drop responses and messages without a header. Otherwise two servers that treat each other's errors as
	// queries would loop forever.
	if len(raw) < headerSize || raw[2]&0x80 != 0 {
		return Decision{Outcome: Dropped}
	}
	if opcode := raw[2] >> 3 & 0xf; opcode != dns.OpcodeQuery {
		return Decision{Outcome: Unsupported, Reply: headerReply(raw, dns.RcodeNotImplemented)}
	}
	p, ok := parseQuery(raw, q.TCP)
	if !ok {
		return Decision{Outcome: Malformed, Reply: headerReply(raw, dns.RcodeFormatError)}
	}
	vip, kind := r.zone.Lookup(p.name.Bytes(), q.Searches)
	if q.OwnName.Matches(&p.name) {
		vip, kind = q.OwnName.Addresses, table.Known
	}
	d := r.decideParsed(q, p, vip, kind)
	d.IsForMesh = kind != table.Foreign
	return d
}

func (r *Responder) decideParsed(q Query, p *parsedQuery, vip table.VIP, kind table.Kind) Decision {
	if p.opt != nil && p.opt.Version() != 0 {
		return p.packReply(p.newReply(dns.RcodeBadVers), Unsupported)
	}
	qtype := p.msg.Question[0].Qtype
	// A transfer is a stream of messages, which the forwarder does not support.
	if qtype == dns.TypeAXFR || qtype == dns.TypeIXFR {
		return p.packReply(p.newReply(dns.RcodeRefused), Refused)
	}
	if kind == table.Foreign {
		return Decision{Outcome: Forwarded, Limit: p.limit, query: p}
	}
	// RFC 8482: ANY may be refused, and mesh names exist only in class IN.
	if qtype == dns.TypeANY || p.msg.Question[0].Qclass != dns.ClassINET {
		return p.packReply(p.newReply(dns.RcodeRefused), Refused)
	}
	// Omit addresses of an IP family that the pod lacks, because clients that use the first address would
	// fail.
	if !q.IPv6 {
		vip.V6 = netip.Addr{}
	}
	if q.IPv6Only {
		vip.V4 = netip.Addr{}
	}
	return r.answerMeshName(p, vip, kind)
}

func (r *Responder) answerMeshName(p *parsedQuery, vip table.VIP, kind table.Kind) Decision {
	m := p.newReply(dns.RcodeSuccess)
	m.Authoritative = true
	question := p.msg.Question[0]
	outcome := NoData
	switch {
	case kind == table.Unknown || kind == table.Expanded:
		m.Rcode = dns.RcodeNameError
		outcome = NameError
	case kind == table.Apex && question.Qtype == dns.TypeSOA:
		m.Answer = []dns.RR{newSOA(question.Name, negativeTTL)}
		outcome = Answered
	case kind == table.Known && question.Qtype == dns.TypeA && vip.V4.IsValid():
		m.Answer = []dns.RR{&dns.A{Hdr: newHeader(question.Name, dns.TypeA, ttl), A: vip.V4.AsSlice()}}
		outcome = Answered
	case kind == table.Known && question.Qtype == dns.TypeAAAA && vip.V6.IsValid():
		m.Answer = []dns.RR{&dns.AAAA{Hdr: newHeader(question.Name, dns.TypeAAAA, ttl), AAAA: vip.V6.AsSlice()}}
		outcome = Answered
	}
	if outcome != Answered {
		m.Ns = []dns.RR{r.soaFor(question.Name, kind)}
	}
	return p.packReply(m, outcome)
}

// soaFor returns the SOA record that carries the TTL of a negative response. Its owner must be the queried
// name or an ancestor (RFC 2308, 3). That is the mesh domain or, for a known name outside the mesh domain,
// the name itself. For a name with a search domain appended it is the parent, because the search domain has
// its own SOA record, which caches keep.
func (r *Responder) soaFor(qname string, kind table.Kind) dns.RR {
	if kind == table.Expanded {
		above, _ := dns.NextLabel(qname, 0)
		return newSOA(qname[above:], expandedTTL)
	}
	domain := dns.Fqdn(r.zone.Settings().Domain)
	if len(domain) > 1 && dns.IsSubDomain(domain, qname) {
		return newSOA(domain, negativeTTL)
	}
	return newSOA(qname, negativeTTL)
}

func newSOA(zone string, seconds uint32) dns.RR {
	return &dns.SOA{
		Hdr: newHeader(zone, dns.TypeSOA, seconds),
		Ns:  zone, Mbox: zone,
		// There are no zone transfers, so the serial and the timers for secondaries have no
		// meaning; only the last field counts (RFC 2308, 4).
		Serial: 1, Refresh: 3600, Retry: 600, Expire: 86400, Minttl: seconds,
	}
}

func newHeader(name string, rrtype uint16, seconds uint32) dns.RR_Header {
	return dns.RR_Header{Name: name, Rrtype: rrtype, Class: dns.ClassINET, Ttl: seconds}
}

// headerReply returns the response to a message of which only the header can be parsed.
func headerReply(raw []byte, rcode int) []byte {
	reply := make([]byte, headerSize)
	copy(reply, raw[:2])
	// Copy the client's opcode and RD. Set QR, and set RA because we forward.
	reply[2] = 0x80 | raw[2]&0x79
	reply[3] = 0x80 | byte(rcode)
	return reply
}
