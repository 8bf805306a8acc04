package cache

import (
	"log/slog"
	"sync"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
)

// gateTimeout is the longest time that a gate holds back a resource.
const gateTimeout = 2 * time.Second

// maxLogs limits the number of log records queued for a slow handler.
const maxLogs = 256

// firstSeq is the sequence number before the first change. A view that has
// acknowledged nothing has a smaller one.
const firstSeq = 1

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
	log    *slog.Logger
	clock  Clock
	nodeID string
	admin  func(*corev3.Node) string

	// mu guards everything below and the state of every Stream of this cache. No
	// call that can block is made while it is held.
	mu sync.Mutex
	// seq counts changes. It determines whether an acknowledgement covers a resource's content.
	seq  uint64
	held bool
	// released is the time of Release. No client can have acknowledged anything earlier.
	released time.Time
	stopped  bool // see End
	entries  entries
	// count is the number of held entries of each kind.
	count [numKinds]int
	// wildcards are the subscriptions to all resources of a kind.
	wildcards [numKinds]map[*subscription]struct{}
	streams   [numServices]map[*Stream]struct{}
	// lastStream is the number of the newest stream.
	lastStream uint64
	// pairing changes whenever a stream opens, is identified or closes.
	pairing uint64
	// flushQueue holds the streams that may have something to send.
	flushQueue [numServices][]*Stream

	demand   demand
	waits    waits
	counters [numKinds]Counters
	// results queues the callbacks of finished awaits, and logs queues log records. Both run without the lock,
	// because a log handler may block on a file.
	results callbackQueue
	logs    callbackQueue
	scratch []*view
}

// New returns an empty, held cache.
func New(cfg Config) *Cache {
	c := &Cache{
		log:    cfg.Logger,
		clock:  cfg.Clock,
		nodeID: cfg.NodeID,
		admin:  cfg.Admin,
		seq:    firstSeq,
		held:   true,
		demand: newDemand(),
		waits:  newWaits(),
		logs:   callbackQueue{limit: maxLogs},
	}
	if c.log == nil {
		c.log = slog.New(slog.DiscardHandler)
	}
	if c.clock == nil {
		c.clock = wallClock{}
	}
	if c.admin == nil {
		c.admin = func(*corev3.Node) string { return "" }
	}
	for k := range numKinds {
		c.entries[k] = make(map[string]*entry)
		c.wildcards[k] = make(map[*subscription]struct{})
	}
	for s := range numServices {
		c.streams[s] = make(map[*Stream]struct{})
	}
	return c
}

// Held reports whether responses are still withheld.
func (c *Cache) Held() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.held
}

// Release starts sending responses. Call it once the content is complete.
func (c *Cache) Release() {
	c.mu.Lock()
	defer c.flushAndUnlock()
	c.held, c.released = false, c.clock.Now()
	c.scheduleAckCheckLocked()
	c.demand.signal()
	for sub := range c.wildcards[WildcardCluster] {
		sub.keepMissingLocked()
	}
	for s := range numServices {
		for st := range c.streams[s] {
			st.scheduleFlush()
		}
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
	c.seq++
	for _, key := range b.Remove {
		c.removeLocked(key)
	}
	for _, key := range b.Absent {
		if e := c.entries[key.Kind][key.Name]; e != nil && !e.isHeld() {
			c.removeLocked(key)
		}
	}
	for kind, list := range b.Set {
		for i := range list {
			c.setLocked(Key{Kind: kind, Name: list[i].Name}, &list[i])
		}
	}
	for _, name := range b.HandOver {
		if e := c.entries[OnDemandCluster][name]; e != nil {
			e.handOver = true
			c.handOverLocked(e)
		}
	}
	for _, name := range b.Withhold {
		if e := c.entries[Listener][name]; e != nil && e.isHeld() {
			e.withheld = true
		}
	}
	for _, key := range b.Resend {
		c.resendLocked(key)
	}
}

func (c *Cache) setLocked(key Key, r *Resource) {
	e := c.entries.ensure(key)
	if !e.isHeld() {
		c.count[key.Kind]++
	}
	wasWithheld := e.withheld
	e.absent, e.handOver, e.withheld = false, false, false
	c.clearAliasLocked(e)
	if e.wire != nil && e.wire.GetVersion() == r.Version && !wasWithheld {
		return // unchanged, or the real resource equals the placeholder
	}
	e.wire = &discoveryv3.Resource{Name: r.Name, Version: r.Version, Resource: r.Body}
	c.changedLocked(e)
}

func (c *Cache) removeLocked(key Key) {
	e := c.entries[key.Kind][key.Name]
	if e == nil || e.absent {
		return
	}
	if e.isHeld() {
		c.count[key.Kind]--
	}
	e.wire = nil
	if key.Kind == Endpoints && len(e.views) > 0 {
		if r, ok := emptyAssignment(key.Name); ok {
			e.wire = &discoveryv3.Resource{Name: r.Name, Version: r.Version, Resource: r.Body}
		}
	}
	e.absent, e.handOver, e.withheld = true, false, false
	if od := c.entries[OnDemandCluster][key.Name]; key.Kind == WildcardCluster && od != nil && od.handOver && od.named > 0 {
		c.setAliasLocked(e)
	}
	c.changedLocked(e)
	c.waits.recheck(key)
	c.deleteUnusedLocked(e)
}

func (c *Cache) resendLocked(key Key) {
	e := c.entries[key.Kind][key.Name]
	if e == nil || e.currentResource() == nil {
		return
	}
	for _, v := range e.views {
		v.forceResend()
	}
	c.changedLocked(e)
}

// changedLocked records that e has new content and wakes its subscribers.
func (c *Cache) changedLocked(e *entry) {
	e.seq = c.seq
	c.demand.cancelWant(e.key)
	if e.wire != nil {
		for sub := range c.wildcards[e.key.Kind] {
			sub.viewLocked(e)
		}
	}
	for _, v := range e.views {
		v.markDirty()
	}
	if w := c.entries[WildcardCluster][e.key.Name]; w != nil && w.onDemand == e {
		c.changedLocked(w)
	}
}

// deleteUnusedLocked deletes an entry that is neither held nor subscribed to,
// so unused names take no memory.
func (c *Cache) deleteUnusedLocked(e *entry) {
	if !e.isHeld() && len(e.views) == 0 && e.named == 0 {
		delete(c.entries[e.key.Kind], e.key.Name)
		c.clearAliasLocked(e)
	}
}

// flushAndUnlock sends pending responses, resolves finished awaits and releases the mutex. Every method that
// changes state uses it instead of mu.Unlock.
func (c *Cache) flushAndUnlock() {
	c.flushLocked()
	c.resolveLocked()
	c.results.start(&c.mu)
	c.logs.start(&c.mu)
	c.mu.Unlock()
}

// flushLocked flushes every queued stream. On-demand streams go first, because settling their changes opens
// gates on ADS streams.
func (c *Cache) flushLocked() {
	if c.held || c.stopped {
		return
	}
	for len(c.flushQueue[OnDemand])+len(c.flushQueue[ADS]) > 0 {
		list := &c.flushQueue[OnDemand]
		if len(*list) == 0 {
			list = &c.flushQueue[ADS]
		}
		n := len(*list)
		st := (*list)[n-1]
		(*list)[n-1] = nil
		*list = (*list)[:n-1]
		st.flushLocked()
		st.flushScheduled = false // cleared last, since a flush also handles its own stream's new work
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
