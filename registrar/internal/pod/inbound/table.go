package inbound

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/userdata"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/nft"
)

// The names of the tables, of the family inet.
const (
	// PodTable holds a Filter.
	PodTable = "portolan_inbound"
	// NodeTable holds Tokens.
	NodeTable = "portolan_node"
)

// table is the wanted content of an nftables table. The kernel fills its sets and counters.
type table struct {
	name     string
	sets     []nftables.Set
	counters []string
	chains   []chain
}

// chain is a base chain of the type filter, or a regular chain if hook is nil.
type chain struct {
	name     string
	hook     *nftables.ChainHook
	priority *nftables.ChainPriority
	rules    []rule
	// unordered is set if the order of the rules does not matter.
	unordered bool
}

type rule struct {
	comment string
	exprs   []expr.Any
}

func newRule(comment string, parts ...[]expr.Any) rule { return rule{comment, slices.Concat(parts...)} }

// encodeLabel returns the rule's user data: its comment and a digest of its expressions. Rules are compared by label,
// because the form in which the kernel returns expressions depends on its version.
func (r rule) encodeLabel() []byte {
	digest := sha256.New()
	for _, e := range r.exprs {
		encoded, _ := expr.Marshal(unix.NFPROTO_INET, e) // the transaction reports the same error
		digest.Write(encoded)
	}
	return userdata.AppendString(nil, userdata.TypeComment, fmt.Sprintf("%s #%x", r.comment, digest.Sum(nil)[:8]))
}

func goTo(chain string) []expr.Any {
	return []expr.Any{&expr.Verdict{Kind: expr.VerdictGoto, Chain: chain}}
}

func (t table) toTable() *nftables.Table {
	return &nftables.Table{Name: t.name, Family: nftables.TableFamilyINet}
}

func (t table) toChain(ch chain) *nftables.Chain {
	out := &nftables.Chain{Table: t.toTable(), Name: ch.name}
	if ch.hook != nil {
		out.Type, out.Hooknum, out.Priority, out.Policy = nftables.ChainTypeFilter, ch.hook, ch.priority, new(nftables.ChainPolicyAccept)
	}
	return out
}

func (t table) toRule(chainName string, r rule) *nftables.Rule {
	return &nftables.Rule{Table: t.toTable(), Chain: &nftables.Chain{Name: chainName}, Exprs: r.exprs, UserData: r.encodeLabel()}
}

// tableState describes the kernel's table, apart from its rules.
type tableState int

const (
	stateMissing tableState = iota
	// stateDifferent means that the table is dormant or has other chains.
	stateDifferent
	stateReusable
)

func (t table) readState(c conn) (tableState, error) {
	tables, err := c.ListTablesOfFamily(nftables.TableFamilyINet)
	if err != nil {
		return 0, fmt.Errorf("list tables: %w", err)
	}
	i := slices.IndexFunc(tables, func(got *nftables.Table) bool { return got.Name == t.name })
	if i < 0 {
		return stateMissing, nil
	}
	chains, err := c.ListChainsOfTableFamily(nftables.TableFamilyINet)
	if err != nil {
		return 0, fmt.Errorf("list chains: %w", err)
	}
	chains = slices.DeleteFunc(chains, func(got *nftables.Chain) bool { return got.Table.Name != t.name })
	if tables[i].Flags != 0 || len(chains) != len(t.chains) {
		return stateDifferent, nil
	}
	for _, ch := range t.chains {
		want := t.toChain(ch)
		if !slices.ContainsFunc(chains, func(got *nftables.Chain) bool { return isSameChain(got, want) }) {
			return stateDifferent, nil
		}
	}
	return stateReusable, nil
}

func isSameChain(a, b *nftables.Chain) bool {
	return a.Name == b.Name && a.Type == b.Type &&
		isSameValue(a.Hooknum, b.Hooknum) && isSameValue(a.Priority, b.Priority) && isSameValue(a.Policy, b.Policy)
}

func isSameValue[T comparable](a, b *T) bool { return a == b || a != nil && b != nil && *a == *b }

// apply programs the table in one transaction. It replaces only the rules of a reusable table. That keeps the counts,
// and no packet can miss both the old and the new base chain.
func (t table) apply(c conn, state tableState) error {
	if state == stateDifferent {
		c.DelTable(t.toTable())
	}
	if err := t.queueObjects(c); err != nil {
		return err
	}
	if state == stateReusable {
		c.FlushTable(t.toTable())
	}
	for _, ch := range t.chains {
		for _, r := range ch.rules {
			c.AddRule(t.toRule(ch.name, r))
		}
	}
	return t.commit(c)
}

// queueObjects queues everything but the rules. Objects that already exist keep their content.
func (t table) queueObjects(c conn) error {
	created := c.AddTable(t.toTable())
	for _, set := range t.sets {
		set.Table = created
		if err := c.AddSet(&set, nil); err != nil {
			return fmt.Errorf("set %s: %w", set.Name, err)
		}
	}
	for _, name := range t.counters {
		c.AddObj(&nftables.CounterObj{Table: created, Name: name})
	}
	for _, ch := range t.chains {
		c.AddChain(t.toChain(ch))
	}
	return nil
}

func (t table) commit(c conn) error {
	if err := c.Flush(); err != nil {
		return fmt.Errorf("program table inet %s: %w", t.name, nft.ReplaceNotExist(err, nft.ErrNoObject))
	}
	return nil
}

// verify reports whether the kernel has the table's chains and rules, and no others.
func (t table) verify(c conn) (bool, error) {
	if state, err := t.readState(c); err != nil || state != stateReusable {
		return false, err
	}
	return t.verifyRules(c)
}

func (t table) verifyRules(c conn) (bool, error) {
	for _, ch := range t.chains {
		rules, err := t.listRules(c, ch.name)
		if err != nil || len(rules) != len(ch.rules) {
			return false, err
		}
		got, want := make([][]byte, len(rules)), make([][]byte, len(rules))
		for i := range rules {
			got[i], want[i] = rules[i].UserData, ch.rules[i].encodeLabel()
		}
		if ch.unordered {
			slices.SortFunc(got, bytes.Compare)
			slices.SortFunc(want, bytes.Compare)
		}
		if !slices.EqualFunc(got, want, bytes.Equal) {
			return false, nil
		}
	}
	return true, nil
}

// remove deletes the table if it exists. It checks first, because a failed transaction locks the namespace's
// nftables for a kernel grace period.
func (t table) remove(c conn) error {
	if state, err := t.readState(c); err != nil || state == stateMissing {
		return err
	}
	c.DelTable(t.toTable())
	if err := t.commit(c); !errors.Is(err, nft.ErrNoObject) {
		return err
	}
	return nil
}
