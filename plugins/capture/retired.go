package capture

import (
	"errors"
	"fmt"
	"slices"

	"github.com/google/nftables"

	"github.com/portolan-mesh/portolan/plugins/netns"
)

// isRetired reports whether the table is one that only an Envoy of v0.6.0 needs. The first turns the FIN of a stream that it has
// cut into a reset. The second lets it read a response before the reset that follows.
func isRetired(t *nftables.Table) bool {
	return t.Family == nftables.TableFamilyINet && slices.Contains([]string{"portolan_aborts", "portolan_responses"}, t.Name)
}

// RemoveRetiredTables deletes those tables from the namespace at path. It succeeds if they or the namespace do not exist.
func RemoveRetiredTables(path string) error {
	s, err := netns.Open(path, openSockets)
	if err == nil {
		err = removeTables(s.nft, isRetired)
		s.closeLate()
	}
	if err != nil && !errors.Is(err, netns.ErrGone) {
		return fmt.Errorf("remove the tables of v0.6.0 in %s: %w", path, err)
	}
	return nil
}
