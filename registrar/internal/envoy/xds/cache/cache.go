package cache

import (
	"log/slog"
	"sync"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/protobuf/proto"
)

// gateTimeout is the longest time that a gate holds back a resource.
const gateTimeout = 2 * time.Second

// Clock returns the time and calls functions later; tests provide their own.
type Clock interface {
	// Now returns the current time.
	Now() time.Time
	// AfterFunc calls f in its own goroutine after d, unless stop is called first.
	AfterFunc(d time.Duration, f func()) (stop func() bool)
}

// Config configures a Cache.
type Config struct {
	// Logger receives rejections and gates that timed out. Nil discards them.
	Logger *slog.Logger
	// Clock defaults to the wall clock.
	Clock Clock
	// NodeID is the node ID in the bootstrap of this node's Envoys. If it is empty,
	// every Envoy counts as this node's.
	NodeID string
	// Admin returns the admin socket path from an Envoy's node message, or "" if the message has none. The path
	// is unique among the node's Envoys. If Admin is nil, no paths are known.
	Admin func(*corev3.Node) string
	// Release is the version of this registrar.
	Release string
	// ReadRelease returns Envoy.Release from an Envoy's node message. If it is nil, no releases are known.
	ReadRelease func(*corev3.Node) string
	// Adapt, if it is not nil, changes each message of Cache.NewResource for this node.
	Adapt func(proto.Message)
	// OmitModule, if it is not nil, changes a copy of each resource that is sent to a client for which HasModule is false,
	// such as an Envoy of v0.6.0. It is called concurrently, and its result must depend only on the message.
	OmitModule func(proto.Message)
	HasModule  func(*corev3.Node) bool
}

// Batch is a set of changes that streams see together or not at all. Removals and
// absences are applied before sets, so a key in both ends up set.
type Batch struct {
	// Set holds resources to add or to replace. Equal content is no change.
	Set map[Kind][]Resource
	// Remove lists keys that no longer exist. Streams that hold or subscribe to one are sent its removal.
	Remove []Key
	// Absent lists keys from Demand.Wanted that do not exist. A key that was set
	// after the demand was taken is left as it is.
	Absent []Key
	// Resend lists resources to send again although they are unchanged, even if
	// they were rejected.
	Resend []Key
	// HandOver names the on-demand clusters in Set that every Envoy on the node needs as soon as any Envoy has
	// requested them.
	HandOver []string
	// Withhold names the listeners in Set that must not be sent until they are set again without this mark. A client
	// that has any version of such a listener keeps it.
	Withhold []string
}

// Cache holds the resources and the views of all streams. It starts held, which means that no responses are
// sent before Release. Its methods are safe for concurrent use, never block on a client, and never call the
// caller's functions synchronously.
type Cache struct {
	clock       Clock
	admin       func(*corev3.Node) string
	adapt       func(proto.Message)
	readRelease func(*corev3.Node) string
	// omitModule and hasModule are as in Config.
	omitModule func(proto.Message)
	hasModule  func(*corev3.Node) bool

	// mu guards everything below and the state of every Stream of this cache. No
	// call that can block is made while it is held.
	mu      sync.Mutex
	stopped bool // see End
	store   *store
	clients *clientSet
	// streams holds the open streams by ID.
	streams  map[uint64]*Stream
	reporter reporter
	// results queues the callbacks of finished awaits, which run without the lock.
	results callbackQueue
}

// New returns an empty, held cache.
func New(cfg Config) *Cache {
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.Clock == nil {
		cfg.Clock = wallClock{}
	}
	if cfg.Admin == nil {
		cfg.Admin = func(*corev3.Node) string { return "" }
	}
	if cfg.ReadRelease == nil {
		cfg.ReadRelease = func(*corev3.Node) string { return "" }
	}
	resources := newStore()
	return &Cache{
		clock:       cfg.Clock,
		admin:       cfg.Admin,
		adapt:       cfg.Adapt,
		readRelease: cfg.ReadRelease,
		omitModule:  cfg.OmitModule,
		hasModule:   cfg.HasModule,
		store:       resources,
		clients:     newClientSet(resources, cfg.Clock, cfg.NodeID, cfg.Release),
		streams:     make(map[uint64]*Stream),
		reporter:    reporter{log: cfg.Logger, logs: callbackQueue{limit: maxLogs}},
	}
}

// Held reports whether responses are still withheld.
func (c *Cache) Held() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.store.held
}

// Release starts sending responses. Call it once the content is complete.
func (c *Cache) Release() {
	c.mu.Lock()
	defer c.flushAndUnlock()
	c.store.held, c.store.released = false, c.clock.Now()
	c.scheduleAckCheckLocked()
	c.store.demand.signal()
	for sub := range c.store.wildcards[WildcardCluster] {
		sub.keepMissingLocked()
	}
	for s := range numServices {
		c.store.flushes.scheduleAll(s)
	}
}

// End permanently stops all responses. Call it before closing the streams. An Envoy's two streams close one
// after the other, and in between it must not receive anything that depends on the closed stream, such as the
// endpoints of a cluster that could no longer be sent.
func (c *Cache) End() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stopped = true
}

// Apply applies the changes in b and wakes the affected streams. Its cost grows with the number of changes and
// their subscribers, not with the size of the cache.
func (c *Cache) Apply(b Batch) {
	c.mu.Lock()
	defer c.flushAndUnlock()
	c.store.seq++
	for _, key := range b.Remove {
		c.store.removeLocked(key)
	}
	for _, key := range b.Absent {
		if e := c.store.entries[key.Kind][key.Name]; e != nil && !e.isHeld() {
			c.store.removeLocked(key)
		}
	}
	for kind, list := range b.Set {
		for i := range list {
			c.store.setLocked(Key{Kind: kind, Name: list[i].Name}, &list[i])
		}
	}
	for _, name := range b.HandOver {
		if e := c.store.entries[OnDemandCluster][name]; e != nil {
			e.handOver = true
			c.clients.handOverLocked(e)
		}
	}
	for _, name := range b.Withhold {
		if e := c.store.entries[Listener][name]; e != nil && e.isHeld() {
			e.withheld = true
		}
	}
	for _, key := range b.Resend {
		c.store.resendLocked(key)
	}
}

// flushAndUnlock sends pending responses, resolves finished awaits and releases the mutex. Every method that
// changes state uses it instead of mu.Unlock.
func (c *Cache) flushAndUnlock() {
	c.flushLocked()
	c.resolveLocked()
	c.results.start(&c.mu)
	c.reporter.logs.start(&c.mu)
	c.mu.Unlock()
}

// flushLocked flushes every queued stream.
func (c *Cache) flushLocked() {
	if c.store.held || c.stopped {
		return
	}
	for slot := c.store.flushes.pop(); slot != nil; slot = c.store.flushes.pop() {
		if !slot.closed {
			c.streams[slot.stream].flushLocked()
		}
		slot.scheduled = false // cleared last, since a flush also handles its own stream's new work
	}
}

// wallClock is the production Clock.
type wallClock struct{}

// Now implements Clock.
func (wallClock) Now() time.Time { return time.Now() }

// AfterFunc implements Clock.
func (wallClock) AfterFunc(d time.Duration, f func()) func() bool {
	return time.AfterFunc(d, f).Stop
}
