package cache

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Outstanding describes why one key is not settled on one stream.
type Outstanding struct {
	Key Key
	// Stream and Node of the client.
	Stream uint64
	Node   string
	// Reason is a human-readable explanation.
	Reason string
}

// String formats o as one line for an error message.
func (o Outstanding) String() string {
	return fmt.Sprintf("%s: %s (node %q, stream %d)", o.Key, o.Reason, o.Node, o.Stream)
}

// Outstanding returns a sorted list of what an Await of keys would still wait for, or an AwaitSubscribed if
// subscribed is set. Callers include it in the error when they give up waiting.
func (c *Cache) Outstanding(keys []Key, subscribed bool) []Outstanding {
	c.mu.Lock()
	defer c.mu.Unlock()
	var out []Outstanding
	for _, key := range keys {
		t := target{key: key}
		if e := c.store.entries[key.Kind][key.Name]; e != nil {
			t.seq = e.seq
		}
		for cl := range c.clients.byService[key.Kind.service()] {
			if how, _ := cl.stateLocked(t, subscribed); how != outstanding {
				continue
			}
			out = append(out, Outstanding{Key: key, Stream: cl.id, Node: cl.node.GetId(), Reason: cl.reasonLocked(key)})
		}
	}
	slices.SortFunc(out, func(a, b Outstanding) int {
		return cmp.Or(a.Key.Compare(b.Key), cmp.Compare(a.Stream, b.Stream))
	})
	return out
}

// Check returns nil if an Await of keys, or an AwaitSubscribed if subscribed is set, would be acknowledged
// immediately. Otherwise the error names the first key that is rejected or outstanding.
func (c *Cache) Check(keys []Key, subscribed bool) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, key := range keys {
		r, done := c.clients.outcomeLocked(&waiter{subscribed: subscribed, targets: []target{c.store.entries.newTarget(key)}})
		switch {
		case !done:
			return fmt.Errorf("envoy has not acknowledged %s", key)
		case r.Disconnected:
			return errors.New("no connected Envoy accepts connections")
		case len(r.Rejections) > 0:
			return fmt.Errorf("envoy rejected %s: %s", key, r.Rejections[0].Reason)
		}
	}
	return nil
}

// FindRejection returns a rejection of the first of the keys that an Envoy of this node has rejected and has not accepted
// since.
func (c *Cache) FindRejection(keys ...Key) (Rejection, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, key := range keys {
		for cl := range c.clients.byService[key.Kind.service()] {
			if sub := cl.subs[key.Kind]; sub != nil && sub.rejections[key.Name] != nil && cl.isLocalEnvoyLocked() {
				return *sub.rejections[key.Name], true
			}
		}
	}
	return Rejection{}, false
}

func (cl *client) reasonLocked(key Key) string {
	sub := cl.subs[key.Kind]
	if sub == nil || sub.views[key.Name] == nil {
		return "Envoy has not requested it"
	}
	v := sub.views[key.Name]
	switch {
	case cl.store.held:
		return "held back until the registrar has loaded its state"
	case v.inFlight:
		return "sent, not acknowledged"
	case v.e.withheld:
		return "withheld by the registrar"
	case !v.heldSince.IsZero():
		return "waiting for its dependencies to be acknowledged"
	case v.e.wantedVersion() == versionUnknown:
		return "the registrar has not responded yet"
	case sub.flight != nil:
		return "queued behind an unacknowledged response"
	}
	return "not sent yet"
}

// Unsettled returns the sorted keys of a kind whose name starts with prefix and for which a client may hold an
// earlier state, because a change or removal is unacknowledged or was rejected, or the publisher has not
// resolved the name. Awaiting these keys is equivalent to awaiting all names with the prefix. Its cost grows
// with the number of unsettled keys.
func (c *Cache) Unsettled(kind Kind, prefix string) []Key {
	c.mu.Lock()
	defer c.mu.Unlock()
	names := make(map[string]struct{})
	add := func(name string) {
		if strings.HasPrefix(name, prefix) {
			names[name] = struct{}{}
		}
	}
	for key := range c.store.demand.wanted {
		if key.Kind == kind {
			add(key.Name)
		}
	}
	for cl := range c.clients.byService[kind.service()] {
		if sub := cl.subs[kind]; sub != nil {
			sub.eachUnsettledLocked(add)
		}
	}
	keys := make([]Key, 0, len(names))
	for name := range names {
		keys = append(keys, Key{Kind: kind, Name: name})
	}
	slices.SortFunc(keys, Key.Compare)
	return keys
}

// eachUnsettledLocked calls fn with the name of every resource that is unsent, unacknowledged or rejected. A
// name may be passed more than once.
func (s *subscription) eachUnsettledLocked(fn func(name string)) {
	for _, v := range s.dirty {
		fn(v.e.key.Name)
	}
	if s.flight != nil {
		for i := range s.flight.views {
			fn(s.flight.views[i].v.e.key.Name)
		}
	}
	for i := range s.retryGroups {
		for _, v := range s.retryGroups[i].views {
			fn(v.e.key.Name)
		}
	}
	for name := range s.rejections {
		fn(name)
	}
}
