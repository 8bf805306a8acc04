package outside

import (
	"errors"
	"net/netip"
	"strings"

	"golang.org/x/net/dns/dnsmessage"
)

// response is the content of a DNS response.
type response struct {
	// name is the hostname in the question.
	name string
	// alias is the target of the first CNAME, if any. It can contain any byte.
	alias string
	// addresses may belong to the target of a CNAME.
	addresses []netip.Addr
}

// parseResponse returns the zero value for a malformed or failed response, or for a name that is not a hostname.
func parseResponse(message []byte) response {
	var p dnsmessage.Parser
	header, err := p.Start(message)
	if err != nil || !header.Response || header.OpCode != 0 || header.RCode != dnsmessage.RCodeSuccess {
		return response{}
	}
	question, err := p.Question()
	if err != nil || !errors.Is(p.SkipQuestion(), dnsmessage.ErrSectionDone) {
		return response{}
	}
	name := strings.TrimSuffix(question.Name.String(), ".")
	if name == "" || strings.ContainsFunc(name, isForbidden) {
		return response{}
	}
	r := response{name: strings.ToLower(name)}
	for err == nil {
		err = r.parseAnswer(&p)
	}
	if !errors.Is(err, dnsmessage.ErrSectionDone) {
		return response{}
	}
	return r
}

func isForbidden(r rune) bool {
	isAllowed := 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9' || r == '-' || r == '_' || r == '.'
	return !isAllowed
}

// parseAnswer adds the next answer to r, which is invalid after an error other than dnsmessage.ErrSectionDone.
func (r *response) parseAnswer(p *dnsmessage.Parser) error {
	switch header, err := p.AnswerHeader(); {
	case err != nil:
		return err
	case header.Type == dnsmessage.TypeA && header.Length == 4:
		record, err := p.AResource()
		r.addresses = append(r.addresses, netip.AddrFrom4(record.A))
		return err
	case header.Type == dnsmessage.TypeAAAA && header.Length == 16:
		record, err := p.AAAAResource()
		r.addresses = append(r.addresses, netip.AddrFrom16(record.AAAA).Unmap())
		return err
	case header.Type == dnsmessage.TypeCNAME && r.alias == "":
		record, err := p.CNAMEResource()
		r.alias = strings.TrimSuffix(record.CNAME.String(), ".")
		return err
	}
	return p.SkipAnswer()
}
