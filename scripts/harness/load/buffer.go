package load

import (
	"bytes"
	"strings"
	"sync"
)

// buffer collects the output of a process, and can be read while the process writes.
type buffer struct {
	mu    sync.Mutex
	text  strings.Builder // guarded by mu
	lines int             // guarded by mu
}

func (b *buffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.lines += bytes.Count(p, []byte("\n"))
	return b.text.Write(p)
}

func (b *buffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

func (b *buffer) countLines() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.lines
}
