package outside

import (
	"container/list"
	"net/netip"
	"slices"
)

// The limits of a pod's nameCache.
const (
	maxAddresses = 1024
	// maxNamesPerAddress leaves room for the hosts that share an address of a CDN.
	maxNamesPerAddress = 32
	maxNames           = 2 * maxAddresses
)

// nameCache holds the hostnames of the latest addresses that one pod has looked up. It ignores TTLs, because applications
// cache addresses for longer. The zero value is empty.
type nameCache struct {
	byAddress map[netip.Addr]*list.Element
	// recent has a *namedAddress for each address, the least recently used first.
	recent list.List
	// size is the number of names of all addresses.
	size int
}

type namedAddress struct {
	address netip.Addr
	// names has the latest name last.
	names []string
	// externalName belongs to the latest name, and is as in model.OutsideKey.
	externalName string
}

func (c *nameCache) add(address netip.Addr, name, externalName string) {
	if c.byAddress == nil {
		c.byAddress = map[netip.Addr]*list.Element{}
	}
	e := c.byAddress[address]
	if e == nil {
		e = c.recent.PushBack(&namedAddress{address: address})
		c.byAddress[address] = e
	}
	c.recent.MoveToBack(e)
	entry := e.Value.(*namedAddress)
	c.size -= len(entry.names)
	entry.names = appendLatest(entry.names, maxNamesPerAddress, name)
	entry.externalName = externalName
	c.size += len(entry.names)
	for len(c.byAddress) > maxAddresses || c.size > maxNames {
		oldest := c.recent.Remove(c.recent.Front()).(*namedAddress)
		c.size -= len(oldest.names)
		delete(c.byAddress, oldest.address)
	}
}

// lookup returns the names of an address, the latest last. It counts as a use, so that a pod that looks up many hosts keeps the
// name of an address that it looked up once and still calls.
func (c *nameCache) lookup(address netip.Addr) []string {
	e := c.byAddress[address]
	if e == nil {
		return nil
	}
	c.recent.MoveToBack(e)
	return slices.Clone(e.Value.(*namedAddress).names)
}

// findExternalName returns the real host behind the latest name of an address, or "".
func (c *nameCache) findExternalName(address netip.Addr) string {
	if e := c.byAddress[address]; e != nil {
		return e.Value.(*namedAddress).externalName
	}
	return ""
}

// appendLatest moves or adds values to the end of a list, and drops the first elements beyond limit.
func appendLatest[T comparable](to []T, limit int, values ...T) []T {
	for _, v := range values {
		if i := slices.Index(to, v); i >= 0 {
			to = slices.Delete(to, i, i+1)
		} else if len(to) == limit {
			to = slices.Delete(to, 0, 1)
		}
		to = append(to, v)
	}
	return to
}
