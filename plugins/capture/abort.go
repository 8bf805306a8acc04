package capture

import (
	"errors"
	"fmt"

	"github.com/google/nftables"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/netns"
)

// abortTable is the table, of the family inet, in which v0.6.0 turns the FIN of a stream that its Envoy has cut into a reset.
const abortTable = "portolan_aborts"

// RemoveAbortTable deletes that table of v0.6.0 from the namespace at path. It succeeds if the table or the namespace does not
// exist.
func RemoveAbortTable(path string) error {
	s, err := netns.Open(path, openSockets)
	if err == nil {
		var table *nftables.Table
		if table, err = s.nft.ListTableOfFamily(abortTable, nftables.TableFamilyINet); err == nil {
			s.nft.DelTable(table)
			err = s.nft.Flush()
		}
		s.closeLate()
	}
	if err != nil && !errors.Is(err, netns.ErrGone) && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("remove the table inet %s in %s: %w", abortTable, path, err)
	}
	return nil
}
