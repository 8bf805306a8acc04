package session

import (
	"bytes"
	"sync"
)

// Catalog holds the encoded objects for one peer, by resource ID. Changes are sent when the peer is ready
// for them, and only the latest state of each object is sent. It is safe for concurrent use.
type Catalog struct {
	mu sync.Mutex
	// objects has a nil value for each object of which the peer keeps its current copy.
	objects  map[string][]byte
	complete bool
	queues   map[*queue]struct{}
}

// NewCatalog returns an empty catalog. Nothing is sent until Complete is called, because a partial catalog
// would make the peer delete the missing objects.
func NewCatalog() *Catalog {
	return &Catalog{objects: map[string][]byte{}, queues: map[*queue]struct{}{}}
}

// Set adds or replaces an object. It does nothing if the object is unchanged.
func (c *Catalog) Set(id string, object []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if old, ok := c.objects[id]; ok && bytes.Equal(old, object) {
		return
	}
	c.objects[id] = object
	for q := range c.queues {
		q.add(id, nil)
	}
}

// Keep tells the peer to keep its copy of an object that is not in the catalog, until Set or Delete is called.
func (c *Catalog) Keep(id string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, ok := c.objects[id]; ok {
		return
	}
	c.objects[id] = nil
	for q := range c.queues {
		q.add(id, nil)
	}
}

// Delete removes an object.
func (c *Catalog) Delete(id string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	last, ok := c.objects[id]
	if !ok {
		return
	}
	delete(c.objects, id)
	for q := range c.queues {
		q.add(id, last)
	}
}

// Complete signals that all objects have been added. It is idempotent.
func (c *Catalog) Complete() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.complete = true
	for q := range c.queues {
		q.signalChange()
	}
}

// object is a pending change of one resource.
type object struct {
	id string
	// value is the encoded object. For a deleted object it is the last value.
	value   []byte
	deleted bool
}

// queue holds the IDs that one stream still has to send, so it is never larger than the catalog. The catalog's
// mutex guards it.
type queue struct {
	catalog *Catalog
	// waiting maps each pending ID to its last value if the object was deleted.
	waiting map[string][]byte
	// changed is signaled after each addition, and acked after each acknowledgment from the peer.
	changed, acked chan struct{}
}

// newQueue returns a queue with all objects.
func (c *Catalog) newQueue() *queue {
	c.mu.Lock()
	defer c.mu.Unlock()
	q := &queue{catalog: c, waiting: map[string][]byte{}, changed: make(chan struct{}, 1), acked: make(chan struct{}, 1)}
	for id := range c.objects {
		q.waiting[id] = nil
	}
	c.queues[q] = struct{}{}
	q.signalChange()
	return q
}

func (q *queue) close() {
	q.catalog.mu.Lock()
	defer q.catalog.mu.Unlock()
	delete(q.catalog.queues, q)
}

// next removes an object from the queue. empty is true if the queue is empty and the catalog is complete.
func (q *queue) next() (o object, ok, empty bool) {
	c := q.catalog
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.complete {
		return object{}, false, false
	}
	for id, last := range q.waiting {
		delete(q.waiting, id)
		if value, exists := c.objects[id]; exists {
			return object{id: id, value: value}, true, false
		}
		return object{id: id, value: last, deleted: true}, true, false
	}
	return object{}, false, true
}

// requeue schedules an object to be sent again.
func (q *queue) requeue(id string) {
	q.catalog.mu.Lock()
	defer q.catalog.mu.Unlock()
	q.add(id, q.waiting[id])
}

func (q *queue) add(id string, last []byte) {
	q.waiting[id] = last
	q.signalChange()
}

func (q *queue) signalChange() {
	select {
	case q.changed <- struct{}{}:
	default:
	}
}

// signalAck wakes the writer, which may now be allowed to send more objects.
func (q *queue) signalAck() {
	select {
	case q.acked <- struct{}{}:
	default:
	}
}
