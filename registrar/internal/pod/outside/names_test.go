package outside

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
)

func nthAddress(i int) netip.Addr { return netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)}) }

// An address has its latest name last, and each name once.
func TestNamesOfOneAddress(t *testing.T) {
	t.Parallel()
	var c nameCache
	for _, name := range []string{"a", "b", "c", "a"} {
		c.add(nthAddress(0), name, "")
	}
	if got, want := c.lookup(nthAddress(0)), []string{"b", "c", "a"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// The cache drops the address that was looked up or called least recently.
func TestNameEviction(t *testing.T) {
	t.Parallel()
	var c nameCache
	for i := range maxAddresses {
		c.add(nthAddress(i), "host", "")
	}
	c.lookup(nthAddress(0))
	c.add(nthAddress(maxAddresses), "host", "")
	if len(c.byAddress) != maxAddresses || c.lookup(nthAddress(0)) == nil || c.lookup(nthAddress(1)) != nil {
		t.Errorf("%d addresses; the first is %q and the second %q", len(c.byAddress), c.lookup(nthAddress(0)), c.lookup(nthAddress(1)))
	}
}

// Many names for each address stay within the limits.
func TestNameLimits(t *testing.T) {
	t.Parallel()
	var c nameCache
	for i := range 10000 {
		c.add(nthAddress(i/50), fmt.Sprint("host", i), "")
	}
	total := 0
	for address := range c.byAddress {
		total += len(c.lookup(address))
	}
	if last := c.lookup(nthAddress(199)); total != maxNames || total != c.size || len(last) != maxNamesPerAddress || last[len(last)-1] != "host9999" {
		t.Errorf("%d names, counted as %d; the last address has %q", total, c.size, last)
	}
}
