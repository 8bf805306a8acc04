package otlp

import (
	"sync"

	"github.com/portolan-mesh/portolan/registrar/internal/fairshare"
)

// backlog holds up to queueLength records that wait for a batch, by the namespace of the recording pod. It is safe for
// concurrent use.
type backlog struct {
	// arrived has a buffer of one; a value means that there may be new records.
	arrived chan struct{}

	mu sync.Mutex
	// calls has no empty lists. Each list starts with the oldest record.
	calls map[string][]*call
	usage fairshare.Usage
	// dropped counts the lost records since the last takeDropped.
	dropped map[string]int
}

func newBacklog() *backlog {
	return &backlog{arrived: make(chan struct{}, 1), calls: map[string][]*call{}, dropped: map[string]int{}}
}

// add stores a record. If the backlog is full, the namespace with the most records loses its newest record.
func (b *backlog) add(c *call) (hasDropped bool) {
	namespace := c.Local().Namespace
	b.mu.Lock()
	defer b.mu.Unlock()
	if hasDropped = b.usage.Total() == queueLength; hasDropped {
		donor, ok := b.usage.FindDonor(namespace)
		if !ok {
			b.dropped[namespace]++
			return true
		}
		b.dropped[donor]++
		b.removeLocked(donor, len(b.calls[donor])-1)
	}
	b.calls[namespace] = append(b.calls[namespace], c)
	b.usage.Add(namespace, 1)
	select {
	case b.arrived <- struct{}{}:
	default:
	}
	return hasDropped
}

// fillBatch moves records to batch until it has maxBatch. The namespaces take turns, so that the records of one do not
// wait for the backlog of another.
func (b *backlog) fillBatch(batch []*call) []*call {
	b.mu.Lock()
	defer b.mu.Unlock()
	for len(b.calls) > 0 {
		for namespace := range b.calls {
			if len(batch) == maxBatch {
				return batch
			}
			batch = append(batch, b.removeLocked(namespace, 0))
		}
	}
	return batch
}

// removeLocked removes a namespace's first or last record.
func (b *backlog) removeLocked(namespace string, index int) *call {
	calls := b.calls[namespace]
	c := calls[index]
	calls[index] = nil // the array outlives the record
	switch b.usage.Add(namespace, -1); {
	case len(calls) == 1:
		delete(b.calls, namespace)
	case index == 0:
		b.calls[namespace] = calls[1:]
	default:
		b.calls[namespace] = calls[:index]
	}
	return c
}

// takeDropped returns how many records each namespace has lost since the last call.
func (b *backlog) takeDropped() map[string]int {
	b.mu.Lock()
	defer b.mu.Unlock()
	dropped := b.dropped
	b.dropped = map[string]int{}
	return dropped
}
