package rulecache

import (
	"errors"
	"hash/maphash"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/netns"
)

// maxDigestSize limits the bytes of rules and elements that a watch keeps reading. A pod with all tables has half as many.
const maxDigestSize = 128 << 10

var errReplaced = errors.New("the path leads to another network namespace")

// watch detects changes to the nftables and the routing of one network namespace. It is not safe for concurrent use.
//
// Its sockets stay open, because entering the namespace costs many times as much as a poll. They also keep the namespace alive,
// so no other namespace can get its inode.
type watch struct {
	path          string
	device, inode uint64
	nftables      nftablesSocket
	routes        routeSocket

	generation uint32
	digest     uint64
	seed       maphash.Seed
	// isRecent is set if the generation has changed during this sweep, and isStale if the digest must be read again.
	isRecent, isStale bool
	// isLarge is set once a digest has exceeded maxDigestSize. From then on, each new generation counts as a change.
	isLarge bool
}

func openWatch(path string) (*watch, error) {
	w := &watch{path: path, nftables: -1, routes: -1, seed: maphash.MakeSeed()}
	err := netns.Do(path, func() error {
		var entered unix.Stat_t
		var nftablesErr, routesErr error
		statErr := unix.Stat("/proc/thread-self/ns/net", &entered)
		w.device, w.inode = entered.Dev, entered.Ino
		w.nftables, nftablesErr = openNftablesSocket()
		w.routes, routesErr = openRouteSocket()
		return errors.Join(statErr, nftablesErr, routesErr)
	})
	if err != nil {
		w.close()
		return nil, err
	}
	return w, nil
}

func (w *watch) close() {
	_ = unix.Close(int(w.nftables))
	_ = unix.Close(int(w.routes))
}

// startSweep makes the next poll repeat a digest from a new generation, whose transaction may not have been complete.
func (w *watch) startSweep() { w.isStale, w.isRecent = w.isStale || w.isRecent, false }

// poll reports whether anything may have changed since the last call. After an error, the watch is unusable.
func (w *watch) poll() (changed bool, err error) {
	var current unix.Stat_t
	if err := unix.Stat(w.path, &current); err != nil {
		return true, err
	}
	if current.Dev != w.device || current.Ino != w.inode {
		return true, errReplaced
	}
	routesChanged, routesErr := w.routes.drain()
	rulesChanged, rulesErr := w.pollRules()
	return routesChanged || rulesChanged, errors.Join(routesErr, rulesErr)
}

// pollRules compares a digest if the generation has changed, because the mesh DNS commits a transaction in each of its pods
// several times per sweep.
func (w *watch) pollRules() (changed bool, err error) {
	generation, err := w.nftables.readGeneration()
	if err != nil {
		return true, err
	}
	isNew := generation != w.generation
	w.generation, w.isRecent = generation, w.isRecent || isNew
	if w.isLarge || !isNew && !w.isStale {
		return isNew, nil
	}
	digest, size, err := w.nftables.readDigest(w.seed)
	changed = digest != w.digest
	w.digest, w.isStale, w.isLarge = digest, false, size > maxDigestSize
	return changed, err
}
