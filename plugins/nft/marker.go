package nft

import (
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// MarkerTTL is the TTL or hop limit with which both ends of a mesh connection to an application's own port send. No
// operating system uses it by default, and packets that started at 255 are still above it after 62 hops.
const MarkerTTL = 192

// minMarkerTTL allows for 31 routers between two pods.
const minMarkerTTL = 161

// MatchMarker matches the packets of one family that were sent with MarkerTTL.
func MatchMarker(v4 bool) []expr.Any { return matchMarkerRange(v4, expr.CmpOpEq) }

// MatchNoMarker matches the other packets of that family.
func MatchNoMarker(v4 bool) []expr.Any { return matchMarkerRange(v4, expr.CmpOpNeq) }

func matchMarkerRange(v4 bool, op expr.CmpOp) []expr.Any {
	return append(loadTTL(v4), &expr.Range{Op: op, Register: unix.NFT_REG_1, FromData: []byte{minMarkerTTL}, ToData: []byte{MarkerTTL}})
}

func loadTTL(v4 bool) []expr.Any {
	const offsetTTL, offsetHopLimit = 8, 7
	if v4 {
		return append(MatchFamily(v4), loadNetwork(offsetTTL, 1)...)
	}
	return append(MatchFamily(v4), loadNetwork(offsetHopLimit, 1)...)
}
