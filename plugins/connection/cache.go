package connection

import (
	"maps"
	"slices"
	"sync"
	"time"
)

// unusedTimeout is how long a Cache must have had no call for a network namespace before it may forget it.
const unusedTimeout = time.Minute

// Cache makes repeated listings of a network namespace cheap. It remembers only which connections exist, and asks the
// kernel for their state at every call, so its results are never outdated. A call takes milliseconds only if the namespace
// has a connection or an IPv6 listener that no earlier call has seen, or hundreds of connections. On some kernels, an IPv6
// socket that has negotiated Multipath TCP is missing until another connection is opened.
//
// The zero value is ready to use, and a nil Cache remembers nothing. It is safe for concurrent use, and keeps no namespace
// alive.
type Cache struct {
	mu     sync.Mutex
	byPath map[string]*cacheEntry
}

type cacheEntry struct {
	// used is guarded by the Cache's mutex.
	used time.Time

	mu    sync.Mutex
	index index
}

// List is like the function [List], but omits the connections whose handshake is in progress.
func (c *Cache) List(path string) ([]Open, error) {
	sockets, err := c.listSockets(path, live|listening)
	return selectOpen(sockets), err
}

// listSockets returns the sockets of an index that have one of the states.
func (c *Cache) listSockets(path string, states uint32) ([]socket, error) {
	d, err := openDiag(path)
	if err != nil {
		return nil, err
	}
	defer d.close()
	return c.listSocketsWith(d, states)
}

func (c *Cache) listSocketsWith(d diag, states uint32) ([]socket, error) {
	entry := c.findEntry(d.path)
	entry.mu.Lock()
	defer entry.mu.Unlock()
	sockets, err := entry.index.listSockets(d)
	return slices.DeleteFunc(sockets, func(s socket) bool { return !s.hasState(states) }), err
}

// findEntry adds the entry if it is missing. An entry of another namespace at the same path does no harm, because its
// connections are not found.
func (c *Cache) findEntry(path string) *cacheEntry {
	if c == nil {
		return &cacheEntry{}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byPath == nil {
		c.byPath = map[string]*cacheEntry{}
	}
	if c.byPath[path] == nil {
		maps.DeleteFunc(c.byPath, func(_ string, e *cacheEntry) bool { return time.Since(e.used) >= unusedTimeout })
		c.byPath[path] = &cacheEntry{}
	}
	c.byPath[path].used = time.Now()
	return c.byPath[path]
}
