package federation

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	"github.com/portolan-mesh/portolan/api/limit"
	"github.com/portolan-mesh/portolan/registrar/internal/sleep"
)

// filePollInterval is how often the files are read. They are small, and a watch would miss the symlink swap by
// which a mounted ConfigMap changes.
const filePollInterval = 5 * time.Second

// settleDelay is how long a changed file must stay the same before it is applied. The first part of a
// file that is still being written can be valid, and can export more than the whole file does.
const settleDelay = 500 * time.Millisecond

// File is the configuration of a Federation on disk.
type File struct {
	path string
	to   *Federation
	// last records the files of the version that was last applied or refused. It is nil before the first read.
	last snapshot
}

// snapshot records the result of reading each file, by path.
type snapshot map[string]readResult

type readResult struct{ text, problem string }

func readFile(path string) (readResult, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return readResult{problem: err.Error()}, err
	}
	return readResult{text: string(data)}, nil
}

// recordFile reads a file and records the result.
func (s snapshot) recordFile(path string) (data []byte, err error) {
	s[path], err = readFile(path)
	return []byte(s[path].text), err
}

// isCurrent reports whether reading the files again gives the same results.
func (s snapshot) isCurrent() bool {
	for path, recorded := range s {
		if now, _ := readFile(path); now != recorded {
			return false
		}
	}
	return s != nil
}

// NewFile returns the file at path, which is not read yet.
func NewFile(path string, to *Federation) *File { return &File{path: path, to: to} }

// Follow polls the files until ctx is canceled, and applies a change after it has settled.
func (f *File) Follow(ctx context.Context) {
	for sleep.For(ctx, filePollInterval) {
		if f.last.isCurrent() {
			continue
		}
		files := snapshot{}
		c, err := f.loadConfig(files)
		if sleep.For(ctx, settleDelay) && files.isCurrent() {
			f.applyConfig(files, c, err)
		}
	}
}

// Read applies the file if it has changed since the last read. An invalid file changes nothing, and the log
// and the status report why.
func (f *File) Read() {
	if !f.last.isCurrent() {
		files := snapshot{}
		c, err := f.loadConfig(files)
		f.applyConfig(files, c, err)
	}
}

// applyConfig applies the result of loadConfig, or reports its error.
func (f *File) applyConfig(files snapshot, c federationv1alpha1.Config, err error) {
	f.last = files
	if err != nil {
		f.to.rejectConfig(err)
	} else {
		err = f.to.SetConfig(c)
	}
	if err != nil {
		f.to.cfg.Log.Error("failed to apply federation configuration", "file", f.path, "error", err)
		return
	}
	f.to.cfg.Log.Info("applied federation configuration", "file", f.path, "peers", len(c.Peers))
}

// loadConfig reads and validates the configuration and the files that it names, and records them in files.
func (f *File) loadConfig(files snapshot) (federationv1alpha1.Config, error) {
	data, err := files.recordFile(f.path)
	if err != nil {
		return federationv1alpha1.Config{}, err
	}
	c, err := federationv1alpha1.Parse(data)
	if err != nil {
		return c, fmt.Errorf("%s: %w", f.path, err)
	}
	c, err = c.Resolve(func(name string) ([]byte, error) {
		if !filepath.IsAbs(name) {
			name = filepath.Join(filepath.Dir(f.path), name)
		}
		return files.recordFile(name)
	})
	if err == nil {
		err = f.to.Validate(c)
	}
	if invalid, ok := errors.AsType[*limit.FieldError](err); ok {
		if line := federationv1alpha1.FindLine(data, invalid.Field); line > 0 {
			err = fmt.Errorf("line %d: %w", line, err)
		}
	}
	if err != nil {
		return c, fmt.Errorf("%s: %w", f.path, err)
	}
	return c, nil
}
