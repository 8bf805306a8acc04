// Package rulecache skips the verification of nftables rules and routes that have not changed since they were last found intact.
//
// It asks the kernel before each skipped verification, so it delays no repair. Whenever it cannot tell, it verifies.
package rulecache

import (
	"reflect"
	"slices"
	"sync"
)

// Node is the path of this process's network namespace. The main thread, which /proc/self describes, may be in a pod.
const Node = "/proc/thread-self/ns/net"

// Cache remembers the successful verifications in network namespaces. It is safe for concurrent use. The zero value is ready
// to use, and a nil Cache skips nothing.
type Cache struct {
	mu         sync.Mutex
	namespaces map[string]*namespace // by path; each map is immutable
	// released holds the paths that were released since the last sweep.
	released []string
}

// StartSweep sets the paths of the namespaces to remember. The Cache keeps these namespaces alive, until a later call omits them.
// Call it periodically, and not concurrently with itself.
func (c *Cache) StartSweep(paths []string) {
	if c == nil {
		return
	}
	previous, next := c.replaceNamespaces(paths)
	for path, n := range previous {
		if next[path] == nil {
			n.release()
		}
	}
	for _, n := range next {
		n.startSweep()
	}
}

func (c *Cache) replaceNamespaces(paths []string) (previous, next map[string]*namespace) {
	c.mu.Lock()
	defer c.mu.Unlock()
	previous, next = c.namespaces, make(map[string]*namespace, len(paths))
	for _, path := range paths {
		if slices.Contains(c.released, path) {
			continue
		}
		if next[path] = previous[path]; next[path] == nil {
			next[path] = &namespace{path: path, verified: map[string]verification{}}
		}
	}
	c.namespaces, c.released = next, nil
	return previous, next
}

// Release stops keeping the namespace at path alive. The next sweep ignores the path too, because its list may be older than
// this call.
func (c *Cache) Release(path string) {
	if c == nil {
		return
	}
	c.mu.Lock()
	n := c.namespaces[path]
	c.released = append(c.released, path)
	c.mu.Unlock()
	if n != nil {
		n.release()
	}
}

func (c *Cache) listNamespaces() map[string]*namespace {
	if c == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.namespaces
}

// Ensure returns the result of ensure, which verifies and repairs a table in the namespace at path. It skips the call if an
// earlier one found the table intact, and neither the namespace nor want has changed since.
//
// want holds everything else that ensure depends on, and must not be modified afterward. ensure may read rules of the family
// inet, the elements of the capture's port sets, routes and ip rules. It must not depend on counters or other elements.
func (c *Cache) Ensure(path, table string, want any, ensure func() (changed bool, err error)) (changed bool, err error) {
	n := c.listNamespaces()[path]
	if n == nil {
		return ensure()
	}
	v, isKnown := n.begin(table, want)
	if isKnown {
		return false, nil
	}
	changed, err = ensure()
	n.finish(table, v, !changed && err == nil)
	return changed, err
}

// verification says what a table was compared with, and in which revision of its namespace.
type verification struct {
	want     any
	revision uint64
}

// namespace holds the successful verifications in one network namespace.
type namespace struct {
	path string

	mu    sync.Mutex
	watch *watch // nil after an error, until the next sweep
	// isReleased keeps a sweep that has already started from opening a watch.
	isReleased bool
	// revision grows whenever the namespace may have changed. settled is its value at the start of the sweep.
	revision, settled uint64
	verified          map[string]verification // by table
}

func (n *namespace) startSweep() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.isReleased {
		return
	}
	n.settled = n.revision
	if n.watch != nil {
		n.watch.startSweep()
		return
	}
	n.watch, _ = openWatch(n.path) // the verifications report a namespace that cannot be entered
	n.revision++
}

// begin returns the verification that is due, and whether it has already succeeded.
func (n *namespace) begin(table string, want any) (v verification, isKnown bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.pollLocked()
	if last, ok := n.verified[table]; ok && last.revision == n.revision && reflect.DeepEqual(last.want, want) {
		return last, true
	}
	delete(n.verified, table)
	return verification{want: want, revision: n.revision}, false
}

// finish remembers a successful verification, unless the namespace has changed during this sweep. The kernel announces some
// changes before it completes them, so an immediate verification can still see the previous state.
func (n *namespace) finish(table string, v verification, isIntact bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.pollLocked() // a digest would miss a change during the verification that is undone later
	if isIntact && v.revision == n.settled {
		n.verified[table] = v
	}
}

func (n *namespace) pollLocked() {
	if n.watch != nil {
		changed, err := n.watch.poll()
		if err != nil {
			n.closeLocked()
		} else if !changed {
			return
		}
	}
	n.revision++
}

func (n *namespace) release() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.isReleased = true
	n.closeLocked()
}

func (n *namespace) closeLocked() {
	if n.watch != nil {
		n.watch.close()
	}
	n.watch = nil
}
