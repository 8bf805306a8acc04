package capture

import (
	"errors"
	"fmt"
	"slices"

	"github.com/google/nftables"

	"github.com/portolan-mesh/portolan/plugins/netns"
	"github.com/portolan-mesh/portolan/plugins/nft"
)

// QueryTable is the table, of the family inet, that EnsureQueryZone programs. It is separate from Table, because the mesh
// DNS can have another version than the registrar.
const QueryTable = "portolan_queries"

// EnsureQueryZone gives the DNS queries of sockets with Mark their own conntrack zone, in the namespace at path. Remove
// undoes that.
//
// The mesh DNS forwards queries from the same ports and to the same servers as the application, and the capture decides only
// on the first packet of a conntrack entry. With a shared entry, a query for a mesh hostname would bypass the mesh DNS, or a
// forwarded query would be captured again.
func EnsureQueryZone(path string) error {
	s, err := netns.Open(path, openSockets)
	if err == nil {
		err = errors.Join(s.programQueryZone(), s.close())
	}
	if err != nil {
		return fmt.Errorf("program table inet %s in %s: %w", QueryTable, path, err)
	}
	return nil
}

func (s sockets) programQueryZone() error {
	rule := zoneRule{
		table: QueryTable, comment: "apart from the application's queries", zone: 0x7071,
		match: slices.Concat(nft.MatchMark(Mark), nft.MatchPort(nft.OffsetDestinationPort, portDNS)),
	}
	if rule.verify(s.netfilter) == nil {
		return nil
	}
	table := s.nft.AddTable(&nftables.Table{Name: QueryTable, Family: nftables.TableFamilyINet})
	s.nft.AddChain(zoneChain().toChain(table))
	if err := s.nft.Flush(); err != nil {
		return err
	}
	return rule.replace(s.netfilter)
}
