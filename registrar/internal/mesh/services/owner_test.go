package services

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
)

// A pod that was replaced while no registrar ran has vacated its address, although this Engine never had its record.
func TestStoredOwners(t *testing.T) {
	t.Parallel()
	former := newEngine()
	former.SetRecord(newRecord("stays", "10.1.0.1", "true"))
	former.SetRecord(newRecord("leaves", "10.1.0.2", "true"))
	static := newRecord("static", "10.1.0.3", "true")
	static.PodUID = strings.Repeat("f", 32) // no slice has this UID
	former.SetRecord(static)
	setSlices(former, newSlice("db-1", newEndpoint("stays", "10.1.0.1"), newEndpoint("leaves", "10.1.0.2"), newEndpoint("static", "10.1.0.3")))

	e := newEngine()
	e.Apply(former.TakeUnsaved())
	e.RememberStoredPods()
	e.SetRecord(newRecord("stays", "10.1.0.1", "true"))
	e.SetRecord(static)
	e.SetRecord(newRecord("comes", "10.1.0.2", "true"))
	if got, want := e.TakeChanges().Vacated, []netip.AddrPort{netip.MustParseAddrPort("10.1.0.2:0")}; !slices.Equal(got, want) {
		t.Errorf("vacated %v, want %v", got, want)
	}
}
