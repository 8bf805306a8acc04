package inbound

import (
	"encoding/binary"
	"net/netip"
	"slices"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/plugins/nft"
)

// admits reports whether the filter admits a client that dialed one port and arrives at another, which may be the same.
func (f Filter) admits(client netip.Addr, dialed, arrived uint16) bool {
	caller, entry := access.Caller{Address: client}, f.Rule.Find(dialed)
	return f.Rule.Allows(arrived, caller, "") && (entry.Port == access.OtherPorts || entry.Callers.Allows(caller, ""))
}

// buildRedirectRules returns the rules that refuse a client by the entry for the port that it dialed, so that the pod's own
// redirect to another port does not bypass the entry. They match the addresses that are not listed, because a listed
// client must still pass the entry for the port at which it arrives.
func (f Filter) buildRedirectRules() (out []rule) {
	for _, e := range f.Rule {
		if e.Port == access.OtherPorts || e.Callers.Anyone {
			continue
		}
		dialed := append(nft.MatchL4Proto(unix.IPPROTO_TCP),
			&expr.Ct{Key: expr.CtKeyPROTODST, Register: unix.NFT_REG_1}, nft.Equal(binary.BigEndian.AppendUint16(nil, e.Port)))
		for _, all := range []netip.Prefix{netip.PrefixFrom(netip.IPv4Unspecified(), 0), netip.PrefixFrom(netip.IPv6Unspecified(), 0)} {
			v4 := all.Addr().Is4()
			for _, gap := range listGaps(all, e.Callers.Ranges) {
				inGap := &expr.Range{Op: expr.CmpOpEq, Register: unix.NFT_REG_1, FromData: gap.first.AsSlice(), ToData: gap.last.AsSlice()}
				out = append(out, newRule("not listed for the dialed port", dialed, nft.MatchFamily(v4), nft.LoadSource(v4), []expr.Any{inGap}, goTo(chainRefused)))
			}
		}
	}
	return out
}

// interval is a range of addresses that includes both ends.
type interval struct{ first, last netip.Addr }

// listGaps returns the intervals of all that none of the ranges covers.
func listGaps(all netip.Prefix, ranges []netip.Prefix) (gaps []interval) {
	next := all.Addr()
	for _, r := range slices.SortedFunc(slices.Values(ranges), func(a, b netip.Prefix) int { return a.Addr().Compare(b.Addr()) }) {
		if !all.Contains(r.Addr()) || findLastAddress(r).Less(next) {
			continue
		}
		if next.Less(r.Addr()) {
			gaps = append(gaps, interval{next, r.Addr().Prev()})
		}
		if next = findLastAddress(r).Next(); !next.IsValid() {
			return gaps
		}
	}
	return append(gaps, interval{next, findLastAddress(all)})
}

func findLastAddress(p netip.Prefix) netip.Addr {
	raw := p.Addr().AsSlice()
	for bit := p.Bits(); bit < 8*len(raw); bit++ {
		raw[bit/8] |= 0x80 >> (bit % 8)
	}
	last, _ := netip.AddrFromSlice(raw)
	return last
}
