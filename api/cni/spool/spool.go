package spool

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"

	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
)

// Kind is what a note reports; it is the suffix of the file's name.
type Kind string

// The kinds of notes.
const (
	// Attached is the note beside the netns pin of an attached pod.
	Attached Kind = "attached"
	// Unmeshed means that the pod started without the mesh because the registrar was unavailable.
	Unmeshed Kind = "unmeshed"
	// Deleted means that the registrar was unavailable during the pod's DEL.
	Deleted Kind = "deleted"
)

// suffix returns the file name suffix for a kind.
func (k Kind) suffix() string { return "." + string(k) + ".json" }

// maxNote limits how much of a file Scan reads. It fits the largest valid AddRequest with every byte escaped
// in JSON.
const maxNote = 2 << 20

// tempPrefix begins the name of a note that is being written.
const tempPrefix = ".portolan-note-"

// KindOf returns the kind of a note, "" for an empty note.
func KindOf(note *cniv1.Note) Kind {
	switch note.GetWhat().(type) {
	case *cniv1.Note_Attached:
		return Attached
	case *cniv1.Note_Unmeshed:
		return Unmeshed
	case *cniv1.Note_Deleted:
		return Deleted
	}
	return ""
}

// Name returns the file name of an attachment's note of one kind:
// <containerID>-<ifname>.<kind>.json. It refuses a key that is not valid, or with which the
// name of a pin would look like a note's.
func Name(key *cniv1.Attachment, kind Kind) (string, error) {
	base, err := Base(key)
	if err != nil {
		return "", err
	}
	return base + kind.suffix(), nil
}

// Base returns <containerID>-<ifname>, the name of the netns pin. It refuses the same keys
// as Name.
func Base(key *cniv1.Attachment) (string, error) {
	if err := key.Validate(); err != nil {
		return "", fmt.Errorf("file name of an attachment: %w", err)
	}
	base := key.GetContainerId() + "-" + key.GetIfname()
	if strings.HasSuffix(base, ".json") {
		return "", fmt.Errorf("file name of an attachment: ifname %q ends with a suffix that is reserved for notes: use a name without .json", key.GetIfname())
	}
	return base, nil
}

// kindOfName returns the kind in a file name; false for a name that is not a note's.
func kindOfName(name string) (Kind, bool) {
	for _, k := range []Kind{Attached, Unmeshed, Deleted} {
		if base, ok := strings.CutSuffix(name, k.suffix()); ok && base != "" && base[0] != '.' {
			return k, true
		}
	}
	return "", false
}

// Write stores a note under name, which must be the result of Name for that note. It atomically replaces an
// older note of that name, and the note survives a power failure once Write returns. A missing directory is
// created with mode 0700, and the note has mode 0600.
func Write(dir, name string, note *cniv1.Note) error {
	if err := note.Validate(); err != nil {
		return fmt.Errorf("write note %s: %w", name, err)
	}
	want, err := Name(note.Key(), KindOf(note))
	if err != nil {
		return fmt.Errorf("write note %s: %w", name, err)
	}
	if name != want {
		return fmt.Errorf("write note %s: its content requires the file name %s", name, want)
	}
	text, err := protojson.Marshal(note)
	if err != nil {
		return fmt.Errorf("write note %s: %w", name, err)
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("write note %s: %w", name, err)
	}
	if err := replaceFile(filepath.Join(dir, name), append(text, '\n')); err != nil {
		return fmt.Errorf("write note %s: %w", name, err)
	}
	return nil
}

// replaceFile writes path through a synced temporary file in the same directory. It duplicates the registrar's
// atomicfile package, which neither api nor the plugin may import.
func replaceFile(path string, text []byte) error {
	dir := filepath.Dir(path)
	temp, err := os.CreateTemp(dir, tempPrefix+"*") // mode 0600
	if err != nil {
		return err
	}
	_, err = temp.Write(text)
	if err == nil {
		err = temp.Sync()
	}
	if e := temp.Close(); err == nil {
		err = e
	}
	if err == nil {
		err = os.Rename(temp.Name(), path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(temp.Name()))
	}
	return syncDir(dir)
}

// syncDir makes a rename or removal in dir durable.
func syncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// Remove deletes a note. A missing note is not an error.
func Remove(dir, name string) error {
	if _, ok := kindOfName(name); !ok || name != filepath.Base(name) {
		return fmt.Errorf("remove note %q: not the name of a note", name)
	}
	switch err := os.Remove(filepath.Join(dir, name)); {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return fmt.Errorf("remove note: %w", err)
	}
	if err := syncDir(dir); err != nil {
		return fmt.Errorf("remove note %s: %w", name, err)
	}
	return nil
}
