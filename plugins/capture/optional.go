package capture

import (
	"errors"
	"fmt"

	"github.com/google/nftables"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/netns"
)

// EnsureResponseTable programs ResponseTable in the namespace at path. It does nothing if the table is complete, or if the kernel
// refuses its rules, as it can in a user namespace. Apply includes this step, and Remove deletes the table.
func EnsureResponseTable(path string) error {
	s, err := netns.Open(path, openSockets)
	if err == nil {
		err = errors.Join(ensureResponseTable(s.nft), s.close())
	}
	if err != nil {
		return fmt.Errorf("program the table inet %s in %s: %w", ResponseTable, path, err)
	}
	return nil
}

func ensureResponseTable(c *nftables.Conn) error {
	table, want := &nftables.Table{Name: ResponseTable, Family: nftables.TableFamilyINet}, buildResponseRuleset()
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
