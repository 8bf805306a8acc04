package spool

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/encoding/protojson"

	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
)

// staleTempAge is the age at which a temporary file counts as abandoned. The plugin runs for only seconds.
const staleTempAge = 10 * time.Minute

// Entry is one note on disk.
type Entry struct {
	// Name is the file name within the directory, for Remove.
	Name string
	// Kind of the note.
	Kind Kind
	// Note is valid, and Name is its name.
	Note *cniv1.Note
}

// UnreadableError reports a file that has the name of a note but invalid content. Scan renames the file, so
// that it is reported only once and remains available for inspection.
type UnreadableError struct {
	// Path is where the file was.
	Path string
	// Aside is where it is now; empty when it could not be moved.
	Aside string
	// Err is what is wrong with the file.
	Err error
}

// Error names both paths.
func (e *UnreadableError) Error() string {
	if e.Aside == "" {
		return fmt.Sprintf("note %s is unreadable and could not be moved: remove it: %v", e.Path, e.Err)
	}
	return fmt.Sprintf("note %s is unreadable and was moved to %s: %v", e.Path, e.Aside, e.Err)
}

// Unwrap returns the cause.
func (e *UnreadableError) Unwrap() error { return e.Err }

// Read returns the note called name. If it does not exist, the error wraps fs.ErrNotExist.
func Read(dir, name string) (*cniv1.Note, error) {
	kind, ok := kindOfName(name)
	if !ok || name != filepath.Base(name) {
		return nil, fmt.Errorf("read note %q: not the name of a note", name)
	}
	note, err := readNote(filepath.Join(dir, name), name, kind)
	if err != nil {
		return nil, fmt.Errorf("read note %s: %w", name, err)
	}
	return note, nil
}

// Scan returns the notes in dir, oldest first. It ignores files that are not named like a note, and anything
// that is not a regular file, such as pins, which are mounts. It renames an unreadable note to
// <name>.unreadable and reports it as an *UnreadableError in the joined error. The returned entries are valid
// even then. A missing directory has no notes.
func Scan(dir string) ([]Entry, error) {
	files, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("scan notes: %w", err)
	}
	var entries []Entry
	var errs []error
	for _, f := range files {
		if strings.HasPrefix(f.Name(), tempPrefix) {
			sweepTemp(dir, f)
			continue
		}
		kind, ok := kindOfName(f.Name())
		if !ok || !f.Type().IsRegular() {
			continue
		}
		path := filepath.Join(dir, f.Name())
		note, err := readNote(path, f.Name(), kind)
		switch {
		case errors.Is(err, fs.ErrNotExist), errors.Is(err, errForeign):
			// Removed since ReadDir, or a mount: not a note.
		case err != nil:
			errs = append(errs, setAside(path, err))
		default:
			entries = append(entries, Entry{Name: f.Name(), Kind: kind, Note: note})
		}
	}
	slices.SortFunc(entries, func(a, b Entry) int {
		return cmp.Or(cmp.Compare(a.Note.GetUnixNanos(), b.Note.GetUnixNanos()), cmp.Compare(a.Name, b.Name))
	})
	return entries, errors.Join(errs...)
}

// errForeign marks a file that cannot be a note, whatever its name.
var errForeign = errors.New("not a regular file")

// readNote reads and validates one file. Although only Portolan writes to the directory, it never blocks on a
// FIFO and never follows a symlink.
func readNote(path, name string, kind Kind) (*cniv1.Note, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
	if errors.Is(err, unix.ELOOP) {
		return nil, errForeign
	}
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	var fst unix.Statfs_t
	if err := unix.Fstatfs(int(f.Fd()), &fst); err != nil {
		return nil, fmt.Errorf("fstatfs: %w", err)
	}
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() || fst.Type == unix.NSFS_MAGIC {
		return nil, errForeign
	}
	text, err := io.ReadAll(io.LimitReader(f, maxNote+1))
	if err != nil {
		return nil, err
	}
	if len(text) > maxNote {
		return nil, fmt.Errorf("size of %d bytes exceeds the limit of %d", info.Size(), maxNote)
	}
	return parseNote(text, name, kind)
}

// parseNote parses a note and checks that its content matches its file name.
func parseNote(text []byte, name string, kind Kind) (*cniv1.Note, error) {
	if len(bytes.TrimSpace(text)) == 0 {
		return nil, errors.New("empty file")
	}
	var note cniv1.Note
	// A note of a newer plugin may carry fields that this binary does not know.
	if err := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(text, &note); err != nil {
		return nil, err
	}
	if err := note.Validate(); err != nil {
		return nil, err
	}
	want, err := Name(note.Key(), KindOf(&note))
	if err != nil {
		return nil, err
	}
	if want != name || KindOf(&note) != kind {
		return nil, fmt.Errorf("its content requires the file name %s", want)
	}
	return &note, nil
}

// setAside renames a file so that later scans ignore it. A second bad file with the same name replaces the
// first, so the directory does not grow.
func setAside(path string, cause error) error {
	aside := path + ".unreadable"
	if err := os.Rename(path, aside); err != nil {
		return &UnreadableError{Path: path, Err: errors.Join(cause, err)}
	}
	return &UnreadableError{Path: path, Aside: aside, Err: cause}
}

// sweepTemp removes the temporary file of a killed writer.
func sweepTemp(dir string, f fs.DirEntry) {
	if info, err := f.Info(); err == nil && time.Since(info.ModTime()) > staleTempAge {
		_ = os.Remove(filepath.Join(dir, f.Name()))
	}
}
