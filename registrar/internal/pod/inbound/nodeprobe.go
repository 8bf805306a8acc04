package inbound

import (
	"errors"
	"fmt"

	"github.com/google/nftables"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/nft"
)

// absentTable is the name of a table that nothing creates.
const absentTable = "portolan_absent"

// errRulesRefused explains EPERM from a transaction in the node's network namespace, if reading there has succeeded.
// Reading needs the same capability, so only a security module can be the cause.
var errRulesRefused = errors.New("the node refuses nftables rules in its own network namespace, as AKS does with eBPF host routing: " +
	"turn that off, or use no access rules")

// ProbeNode returns an error if the calling thread's network namespace would refuse the rules of Tokens. Probe cannot
// tell, because such a node accepts rules in every other namespace.
//
// It changes nothing, because it adds a rule to a table that does not exist. A security module refuses the message
// before nftables looks for the table.
func ProbeNode() error {
	c, err := dialNode()
	if err != nil {
		return err
	}
	defer func() { _ = c.CloseLasting() }()
	if _, err := c.ListTablesOfFamily(nftables.TableFamilyINet); err != nil {
		return fmt.Errorf("list the node's nftables tables: %w", err)
	}
	absent := table{name: absentTable}
	c.AddRule(absent.toRule(chainTokens, newRule("probe", nft.Accept())))
	if err := absent.commit(c); !errors.Is(err, nft.ErrNoObject) {
		return explainRefusal(err)
	}
	return nil
}

// explainRefusal adds the cause and the fix to the error of a refused transaction. It returns other errors unchanged.
func explainRefusal(err error) error {
	if errors.Is(err, unix.EPERM) {
		return fmt.Errorf("%w: %w", err, errRulesRefused)
	}
	return err
}
