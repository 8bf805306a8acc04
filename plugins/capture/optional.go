package capture

import (
	"errors"
	"fmt"

	"github.com/google/nftables"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/netns"
)

// EnsureOptionalTables programs ResponseTable and, if the program is pinned, AbortTable in the namespace at path. It skips a
// table that is complete, or whose rules the kernel refuses, as it can in a user namespace. abortProgram is as in Config.
// Apply includes this step, and Remove deletes the tables.
func EnsureOptionalTables(path, abortProgram string) error {
	s, err := netns.Open(path, openSockets)
	if err == nil {
		err = errors.Join(s.ensureOptionalTables(abortProgram), s.close())
	}
	if err != nil {
		return fmt.Errorf("program the tables inet %s and %s in %s: %w", ResponseTable, AbortTable, path, err)
	}
	return nil
}

func (s sockets) ensureOptionalTables(abortProgram string) error {
	err := ensureOptionalTable(s.nft, ResponseTable, buildResponseRuleset())
	if isPinned(abortProgram) { // otherwise the rules of an earlier call still protect the open connections
		err = errors.Join(err, ensureOptionalTable(s.nft, AbortTable, buildAbortRuleset(abortProgram)))
	}
	return err
}

func ensureOptionalTable(c *nftables.Conn, name string, want ruleset) error {
	table := &nftables.Table{Name: name, Family: nftables.TableFamilyINet}
	if verifyChains(c, table, want) == nil {
		return nil
	}
	// A deletion would make ADD wait for a kernel grace period, so it is queued only if there is a table.
	if _, err := c.ListTableOfFamily(table.Name, table.Family); err == nil {
		c.DelTable(table)
	}
	err := errors.Join(want.queueAll(c, c.AddTable(table), true), c.Flush())
	if lacksFeature(err) || errors.Is(err, unix.EPERM) {
		return nil
	}
	return err
}
