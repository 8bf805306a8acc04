package cache

import (
	"cmp"
	"slices"
)

// Result is the outcome of an Await.
type Result struct {
	// Disconnected means that no Envoy that could acknowledge is connected. The other fields are then empty.
	Disconnected bool
	// Rejections are the awaited versions that a stream rejected.
	Rejections []Rejection
	// Unsubscribed are keys that no Envoy subscribes to, so no
	// acknowledgement was needed.
	Unsubscribed []Key
}

// Acknowledged reports whether every Envoy concerned has acknowledged all keys.
func (r *Result) Acknowledged() bool { return !r.Disconnected && len(r.Rejections) == 0 }

// Await calls fn once, as soon as every Envoy stream that subscribes to one of the keys has acknowledged or
// rejected the key's current state or a later state. For a key that does not exist, it waits for the removal to
// be acknowledged. A load assignment counts as acknowledged only if the copy sent after its cluster is, which
// shows that the cluster is active.
//
// WildcardCluster and Listener keys are awaited on every Envoy's ADS stream, subscribed or not. Other keys are
// awaited only on streams that subscribe to them. Await ignores clients that are not Envoys of this node, and an
// Envoy that is behind (see Envoy). It ignores a draining Envoy's listeners, secrets and rejections, and that whole Envoy
// while it lags by two seconds. If no Envoy is connected, or the last one disconnects, the result is Disconnected.
//
// fn runs on a goroutine owned by the cache, which runs callbacks sequentially. It may call the cache. After
// cancel returns, fn is no longer started, though it may still be running.
func (c *Cache) Await(keys []Key, fn func(Result)) (cancel func()) {
	return c.startAwait(keys, false, fn)
}

// AwaitSubscribed is like Await, but also waits until every Envoy that is not draining subscribes to all keys, on its ADS stream or,
// for an OnDemandCluster, on its on-demand stream. Use it for resources that Envoy requests by itself a moment
// later, such as the secrets of a listener that it just acknowledged. It stops waiting for a key that is
// removed in the meantime.
func (c *Cache) AwaitSubscribed(keys []Key, fn func(Result)) (cancel func()) {
	return c.startAwait(keys, true, fn)
}

func (c *Cache) startAwait(keys []Key, subscribed bool, fn func(Result)) (cancel func()) {
	c.mu.Lock()
	defer c.flushAndUnlock()
	w := &waiter{fn: fn, subscribed: subscribed, targets: make([]target, 0, len(keys))}
	for _, key := range keys {
		w.targets = append(w.targets, c.store.entries.newTarget(key))
	}
	c.store.waits.add(w)
	for _, key := range keys {
		if e := c.store.entries[key.Kind][key.Name]; e != nil {
			for _, v := range e.views {
				v.resendForAwaitLocked()
			}
		}
	}
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		w.done = true
		c.store.waits.remove(w)
	}
}

// waiter is the state of one Await call.
type waiter struct {
	id         uint64 // grows with every Await
	fn         func(Result)
	subscribed bool
	targets    []target
	queued     bool
	done       bool
}

// target is a key and the minimum sequence number that must be acknowledged for it.
type target struct {
	key Key
	seq uint64
	// held is true if the key existed when the await began.
	held bool
}

// waits indexes waiters by the keys that they wait for. Guarded by Cache.mu.
type waits struct {
	byKey map[Key][]*waiter
	all   map[*waiter]struct{}
	last  uint64 // the newest waiter's id
	// queue holds the waiters to check before the mutex is released.
	queue []*waiter
}

func newWaits() waits {
	return waits{byKey: make(map[Key][]*waiter), all: make(map[*waiter]struct{})}
}

func (w *waits) add(x *waiter) {
	w.last++
	x.id = w.last
	w.all[x] = struct{}{}
	for i := range x.targets {
		w.byKey[x.targets[i].key] = append(w.byKey[x.targets[i].key], x)
	}
	w.push(x)
}

func (w *waits) remove(x *waiter) {
	delete(w.all, x)
	for i := range x.targets {
		key := x.targets[i].key
		list := slices.DeleteFunc(w.byKey[key], func(y *waiter) bool { return y == x })
		if len(list) == 0 {
			delete(w.byKey, key)
		} else {
			w.byKey[key] = list
		}
	}
}

func (w *waits) recheck(key Key) {
	if len(w.byKey) == 0 {
		return
	}
	for _, x := range w.byKey[key] {
		w.push(x)
	}
}

func (w *waits) recheckAll() {
	for x := range w.all {
		w.push(x)
	}
}

func (w *waits) push(x *waiter) {
	if !x.queued && !x.done {
		x.queued = true
		w.queue = append(w.queue, x)
	}
}

// resolveLocked checks the queued waiters and queues the callbacks of finished waiters, oldest first.
func (c *Cache) resolveLocked() {
	slices.SortFunc(c.store.waits.queue, func(a, b *waiter) int { return cmp.Compare(a.id, b.id) })
	for _, w := range c.store.waits.queue {
		w.queued = false
		if w.done {
			continue
		}
		result, done := c.clients.outcomeLocked(w)
		if !done {
			continue
		}
		w.done = true
		c.store.waits.remove(w)
		c.results.add(func() { w.fn(result) })
	}
	clear(c.store.waits.queue)
	c.store.waits.queue = c.store.waits.queue[:0]
}

// outcomeLocked returns the result of w if nothing is outstanding.
func (cs *clientSet) outcomeLocked(w *waiter) (r Result, done bool) {
	if !cs.envoyConnectedLocked() {
		return Result{Disconnected: true}, true
	}
	for _, t := range w.targets {
		acknowledging := 0
		for cl := range cs.byService[t.key.Kind.service()] {
			state, rejection := cl.stateLocked(t, w.subscribed)
			switch state {
			case outstanding:
				return Result{}, false
			case rejected:
				r.Rejections = append(r.Rejections, *rejection)
				acknowledging++
			case acknowledged:
				acknowledging++
			case unsubscribed:
			}
		}
		switch {
		case acknowledging > 0:
		case w.subscribed || t.key.Kind.isComplete():
			return Result{Disconnected: true}, true
		case t.key.Kind == OnDemandCluster && cs.onDemandLateLocked():
			return Result{}, false
		default:
			r.Unsubscribed = append(r.Unsubscribed, t.key)
		}
	}
	slices.SortFunc(r.Rejections, Rejection.compare)
	return r, true
}

// envoyConnectedLocked reports whether an ADS stream belongs to an Envoy of this node, or to a client that has
// not identified itself yet. An Envoy's two streams close one after the other, and a remaining on-demand stream
// says nothing about what was sent on the ADS stream.
func (cs *clientSet) envoyConnectedLocked() bool {
	for cl := range cs.byService[ADS] {
		if cl.isLocalEnvoyLocked() {
			return true
		}
	}
	return false
}

// onDemandLateLocked reports whether an Envoy has just reconnected its ADS stream but not yet its on-demand
// stream, so that it may still hold on-demand clusters. The two streams reconnect independently.
func (cs *clientSet) onDemandLateLocked() bool {
	for cl := range cs.byService[ADS] {
		resumed := slices.ContainsFunc(cl.subs[:], func(sub *subscription) bool { return sub != nil && sub.resumed })
		if resumed && cl.isLocalEnvoyLocked() && cs.clock.Now().Sub(cl.since) < firstAckTimeout && !cl.onDemandStartedLocked() {
			return true
		}
	}
	return false
}

// state is the state of one target on one stream.
type state uint8

const (
	outstanding state = iota
	acknowledged
	rejected
	unsubscribed
)

// stateLocked returns the state of t on the stream. Every Envoy eventually subscribes to the complete kinds, so
// their keys are outstanding until it does. If must is set, the same applies to every key. A reconnecting Envoy
// subscribes to everything that it holds before it acknowledges anything, so until its first acknowledgement it
// may hold any key.
func (cl *client) stateLocked(t target, must bool) (state, *Rejection) {
	if cl.unresponsiveLocked() || !cl.isLocalEnvoyLocked() || cl.behindLocked() {
		return unsubscribed, nil
	}
	if cl.draining {
		return cl.drainingStateLocked(t), nil
	}
	return cl.subscribedStateLocked(t, must)
}

// subscribedStateLocked implements stateLocked for a client that awaits do not ignore.
func (cl *client) subscribedStateLocked(t target, must bool) (state, *Rejection) {
	sub := cl.subs[t.key.Kind]
	if sub == nil || !sub.started {
		if must || t.key.Kind.isComplete() || cl.service == ADS && !cl.answered {
			return outstanding, nil
		}
		return unsubscribed, nil
	}
	v := sub.views[t.key.Name]
	if v == nil {
		switch {
		case sub.wildcard && t.key.Kind.isComplete():
			return acknowledged, nil // it does not exist, and the client does not have it
		case must && t.held && !cl.store.entries.isHeld(t.key):
			return acknowledged, nil // it was removed meanwhile, and Envoy will not ask for it
		case must:
			return outstanding, nil
		}
		return unsubscribed, nil
	}
	need := max(t.seq, v.needSeq, firstSeq)
	switch {
	case v.ackedSeq >= need:
		return acknowledged, nil
	case v.rejectedSeq >= need && sub.rejections[t.key.Name] != nil:
		return rejected, sub.rejections[t.key.Name]
	case t.key.Kind == WildcardCluster && !v.e.isHeld() && !v.isPending():
		// The cluster was removed and is an alias of an on-demand cluster that this Envoy does not need, so
		// nothing will be sent.
		return acknowledged, nil
	}
	return outstanding, nil
}
