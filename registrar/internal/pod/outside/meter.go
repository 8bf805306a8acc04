package outside

import (
	"maps"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
)

// target is a named destination of one pod.
type target struct {
	key model.OutsideKey
	inbound.Destination
	otherHosts []string
	pod        string
}

// increment is what a row gains from one destination between two readings.
type increment struct {
	target
	opened, answered uint64
	lastSeen         time.Time
}

// meter turns the readings of one pod's table into increments. The zero value expects a table without counts.
type meter struct {
	destinations map[inbound.Destination]tally
	overflow     uint64
}

// tally is the state of a destination that is in the table.
type tally struct {
	opened, answered inbound.Counter
	// key is the row of the latest connections, and waiting is how many of them have no answer yet.
	key     model.OutsideKey
	waiting uint64
	// early counts the answers in the last reading whose connections it did not have yet.
	early uint64
}

// measure returns the increments since the previous reading, and the number of new connections that the table could not
// attribute. name returns false for a destination that is not outside the mesh.
func (m *meter) measure(t inbound.OutsideTraffic, at time.Time, name func(inbound.Destination) (target, bool)) (out []increment, overflow uint64) {
	// The kernel can skip an element if its set changes during a reading. Forgetting it would count its whole value again.
	next := maps.Collect(maps.All(m.destinations))
	maps.DeleteFunc(next, func(_ inbound.Destination, t tally) bool { return !t.opened.Expires.After(at) })
	for to, counter := range t.Opened {
		before := m.destinations[to]
		now := tally{opened: counter, answered: t.Answered[to], key: before.key, waiting: before.waiting}
		if now.answered.Value == 0 && before.answered.Expires.After(at) {
			now.answered = before.answered
		}
		opened, fresh := subtract(now.opened, before.opened), subtract(now.answered, before.answered)
		answers := fresh + before.early
		credit := func(connections uint64) uint64 {
			n := min(answers, connections)
			answers -= n
			return n
		}
		var added increment
		if opened > 0 {
			if named, ok := name(to); ok {
				added = increment{target: named, opened: opened, answered: credit(opened), lastSeen: counter.Expires.Add(-inbound.DestinationTimeout)}
				out = append(out, added)
			}
		}
		// A late answer belongs to the row that has its connection, even if the address has another name by now.
		if late := credit(before.waiting); late > 0 {
			out = append(out, increment{key: before.key, answered: late})
			now.waiting -= late
		}
		if opened > 0 && added.key != before.key {
			now.key, now.waiting = added.key, 0
		}
		now.waiting += added.opened - added.answered
		// Answers to Envoy's connections must not pile up, and hide later failures.
		now.early = min(answers, fresh)
		next[to] = now
	}
	overflow = t.Overflow - min(m.overflow, t.Overflow)
	m.destinations, m.overflow = next, t.Overflow
	return out, overflow
}

// subtract returns the increase of a counter that may have expired and started again since the previous reading.
func subtract(now, before inbound.Counter) uint64 {
	wasUsed := now.Expires.Sub(before.Expires) > inbound.DestinationTimeout/2
	if now.Value < before.Value || now.Value == before.Value && wasUsed {
		return now.Value
	}
	return now.Value - before.Value
}

// findNextExpiry returns when the first destination expires, but no later than limit. A reading at that time sees that it is
// gone. A later reading could not tell a counter that started again and passed its former value from one that continued.
func (m *meter) findNextExpiry(limit time.Time) time.Time {
	for _, t := range m.destinations {
		if t.opened.Expires.Before(limit) {
			limit = t.opened.Expires
		}
	}
	return limit
}
