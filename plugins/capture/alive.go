package capture

import (
	"encoding/binary"
	"errors"
	"fmt"
	"sync"

	"github.com/containernetworking/plugins/pkg/ns"
	"github.com/google/nftables"

	"github.com/portolan-mesh/portolan/plugins/nft"
)

// Alive keeps DNS redirected in one pod's network namespace, by renewing a set element that expires AliveTimeout
// after the last Refresh. The mesh DNS process owns it, and refreshes it only while it can serve queries. It is
// safe for concurrent use.
//
// An Alive holds two file descriptors that keep the namespace alive, so Close it when the pod is deleted.
type Alive struct {
	path string

	mu    sync.Mutex // guards what follows
	netns ns.NetNS
	conn  *nftables.Conn // nil before the first use and after an error
	found bool           // the set was found through conn
}

// OpenAlive opens the namespace at path. It changes nothing in it yet.
func OpenAlive(path string) (*Alive, error) {
	netns, err := ns.GetNS(path)
	if err != nil {
		return nil, fmt.Errorf("open network namespace %s: %w", path, err)
	}
	return &Alive{path: path, netns: netns}, nil
}

// Refresh extends the redirection by AliveTimeout. It returns ErrNoTable if the namespace has no Portolan table or
// does not capture DNS.
func (a *Alive) Refresh() error {
	if err := a.updateElement(true); err != nil {
		return fmt.Errorf("keep DNS capture alive in %s: %w", a.path, err)
	}
	return nil
}

// Withdraw stops the redirection immediately, so the next query goes to its original destination. A missing table
// is not an error.
func (a *Alive) Withdraw() error {
	if err := a.updateElement(false); err != nil && !errors.Is(err, ErrNoTable) {
		return fmt.Errorf("withdraw DNS capture in %s: %w", a.path, err)
	}
	return nil
}

// Close releases the namespace. Unless Withdraw was called, the redirection continues until it expires.
func (a *Alive) Close() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.closeLocked()
	return a.netns.Close()
}

// updateElement replaces the element in one transaction, or deletes it.
func (a *Alive) updateElement(keep bool) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if err := a.dialLocked(); err != nil {
		return err
	}
	if !keep {
		a.found = false // the table may have been removed just now
	}
	err := a.findSetLocked()
	set := aliveSet().toSet(ourTable())
	switch {
	case err != nil:
	case keep:
		err = renewAlive(a.conn, set)
	default:
		err = deleteAlive(a.conn, set)
	}
	if err == nil {
		err = a.conn.Flush()
	}
	if err == nil {
		return nil
	}
	a.closeLocked()
	return nft.ReplaceNotExist(err, ErrNoTable)
}

// aliveSet is the set that holds the port of DNS while it is redirected.
func aliveSet() setSpec {
	return setSpec{name: setAlive, key: nftables.TypeInetService, timeout: AliveTimeout}
}

func aliveElement() []nftables.SetElement {
	return []nftables.SetElement{{Key: binary.BigEndian.AppendUint16(nil, portDNS), Timeout: AliveTimeout}}
}

// isAlive reports whether DNS is redirected. A table without the set redirects none.
func isAlive(c *nftables.Conn) bool {
	elements, err := c.GetSetElements(aliveSet().toSet(ourTable()))
	return err == nil && len(elements) > 0
}

// addAlive queues the addition of the element to an empty set.
func addAlive(c *nftables.Conn, set *nftables.Set) error {
	return c.SetAddElements(set, aliveElement())
}

// deleteAlive queues the deletion of the element. It adds the element first, so that the deletion succeeds even if
// the element has expired.
func deleteAlive(c *nftables.Conn, set *nftables.Set) error {
	return errors.Join(addAlive(c, set), c.SetDeleteElements(set, aliveElement()))
}

// renewAlive queues a timeout reset for the element. Adding an existing element does not reset its timeout on every
// kernel.
func renewAlive(c *nftables.Conn, set *nftables.Set) error {
	return errors.Join(deleteAlive(c, set), addAlive(c, set))
}

// findSetLocked checks that the set exists before a transaction, because a failed transaction locks the namespace's
// nftables for a kernel grace period. The set is often missing: the mesh DNS opens a pod while ADD is still
// creating the table, and withdraws while DEL removes the interface.
func (a *Alive) findSetLocked() error {
	if a.found {
		return nil
	}
	_, err := a.conn.GetSetByName(ourTable(), setAlive)
	a.found = err == nil
	return err
}

// dialLocked opens the socket, which stays in the namespace. Rejected: nft.Dial, whose connections expire.
func (a *Alive) dialLocked() error {
	if a.conn != nil {
		return nil
	}
	err := a.netns.Do(func(ns.NetNS) (err error) {
		a.conn, err = nftables.New(nftables.AsLasting())
		return err
	})
	if err != nil {
		return fmt.Errorf("open nftables: %w", err)
	}
	return nil
}

func (a *Alive) closeLocked() {
	if a.conn != nil {
		nft.CloseLate(a.conn)
	}
	a.conn, a.found = nil, false
}
