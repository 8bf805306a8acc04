package installer

import (
	"bytes"
	"errors"
	"io"
	"math"
	"os"
	"time"
)

// lateWriteTimeout is how long a replaced file is checked for late writes. A process that had it open writes
// into the old, unlinked file, and its changes must not be lost.
const lateWriteTimeout = 10 * time.Second

// replaced is a foreign file that we have replaced.
type replaced struct {
	name string
	// file is the old file, with the content old; text is the new content.
	file      *os.File
	old, text []byte
	at        time.Time
}

// keepReplaced keeps the file at path open after it is replaced.
func keepReplaced(path string, t changeSet, now time.Time) (*replaced, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	return &replaced{name: t.write, file: f, old: t.old, text: t.text, at: now}, nil
}

func (r *replaced) close() {
	if r != nil {
		_ = r.file.Close() // opened read-only
	}
}

// readLateWrite returns the content that was written into the file after it was replaced; nil if it
// is unchanged or not complete yet.
func (r *replaced) readLateWrite() ([]byte, error) {
	text, err := io.ReadAll(io.NewSectionReader(r.file, 0, math.MaxInt64))
	if err != nil || bytes.Equal(text, r.old) {
		return nil, err
	}
	if _, err := parseList(text); err != nil {
		return nil, nil //nolint:nilerr // not complete yet: the next check reads it again
	}
	return text, nil
}

// applyLateWrite applies a late write to the new file, unless that has changed since.
func (i *Installer) applyLateWrite() error {
	r := i.replaced
	if r == nil {
		return nil
	}
	text, err := r.readLateWrite()
	if text == nil && err == nil && i.cfg.Now().Sub(r.at) < lateWriteTimeout {
		return nil
	}
	i.replaced = nil
	defer r.close()
	if text == nil || err != nil {
		return err
	}
	again, err := insertEntry(text, i.entry)
	if err != nil {
		return err
	}
	err = i.writeConf(changeSet{write: r.name, source: r.name, old: r.text, text: again})
	if errors.Is(err, errChanged) {
		return nil // the new file has a newer change
	}
	return err
}
