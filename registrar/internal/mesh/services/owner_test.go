package services

import (
	"net/netip"
	"slices"
	"testing"
)

// A pod that was replaced while no registrar ran has vacated its address, although this Engine never had its record.
func TestStoredOwners(t *testing.T) {
	t.Parallel()
	former := newEngine()
	former.SetRecord(newRecord("stays", "10.1.0.1", "true"))
	former.SetRecord(newRecord("leaves", "10.1.0.2", "true"))
	setSlices(former, newSlice("db-1", newEndpoint("stays", "10.1.0.1"), newEndpoint("leaves", "10.1.0.2")))

	e := newEngine()
	e.Apply(former.TakeUnsaved())
	e.RememberStoredOwners()
	e.SetRecord(newRecord("stays", "10.1.0.1", "true"))
	e.SetRecord(newRecord("comes", "10.1.0.2", "true"))
	if got, want := e.TakeChanges().Vacated, []netip.AddrPort{netip.MustParseAddrPort("10.1.0.2:0")}; !slices.Equal(got, want) {
		t.Errorf("vacated %v, want %v", got, want)
	}
}
