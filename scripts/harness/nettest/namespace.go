package nettest

import (
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
)

// Namespace is a network namespace with servers and clients inside.
type Namespace struct {
	*netnstest.Namespace
}

// New creates a namespace with lo up. It exists until the test ends.
func New(tb testing.TB) *Namespace {
	tb.Helper()
	return &Namespace{netnstest.New(tb)}
}

// At returns the existing namespace at path.
func At(path string) *Namespace {
	return &Namespace{&netnstest.Namespace{Path: path}}
}

// HasTable reports whether the namespace has the nftables table "family name".
func (n *Namespace) HasTable(tb testing.TB, table string) bool {
	tb.Helper()
	return strings.Contains("\n"+n.Exec(tb, "nft", "list", "tables"), "\ntable "+table+"\n")
}
