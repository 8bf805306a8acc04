package cache

// Entries returns the number of keys that the cache stores anything about.
func Entries(c *Cache) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	n := 0
	for kind := range numKinds {
		n += len(c.store.entries[kind])
	}
	return n
}

// Hold stops all responses until Release, because the content is incomplete.
// Requests and acknowledgements are still processed.
func (c *Cache) Hold() {
	c.mu.Lock()
	defer c.flushAndUnlock()
	c.store.held = true
}
