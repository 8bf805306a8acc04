package attach

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/api/cni/spool"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
)

// pluginFiles reads and cleans up the notes and pins that the plugin leaves on disk.
type pluginFiles struct {
	netnsDir, spoolDir string
	table              podLister
	pins               Pins
	log                *slog.Logger
	now                func() time.Time

	// orphanPins are the pins that the last sweep found without a pod. Only sweepPins uses it.
	orphanPins map[string]bool
}

func (p *pluginFiles) scanNotes(dir string) []spool.Entry {
	entries, err := spool.Scan(dir)
	if err != nil {
		p.log.Error("cannot read the plugin's notes", "dir", dir, "error", err)
	}
	return entries
}

func (p *pluginFiles) removeNote(dir, name string) {
	if err := spool.Remove(dir, name); err != nil {
		p.log.Error("cannot remove a processed note", "dir", dir, "note", name, "error", err)
	}
}

// isAddInProgress reports whether a note may belong to an ADD that is still running. A timestamp in the future means
// the clock was stepped back, so such a note counts as old.
func (p *pluginFiles) isAddInProgress(e spool.Entry) bool {
	age := p.now().Sub(time.Unix(0, e.Note.GetUnixNanos()))
	return age >= 0 && age <= adoptDelay
}

// startedSince reports whether the plugin's note says that the pod started unmeshed after at. After a failed ADD, the
// plugin sends an ordinary DEL and then writes that note.
func (p *pluginFiles) startedSince(key *cniv1.Attachment, at time.Time) bool {
	name, err := spool.Name(key, spool.Unmeshed)
	if err != nil {
		return false
	}
	note, _ := spool.Read(p.spoolDir, name) // scanNotes reports an unreadable note
	return note != nil && time.Unix(0, note.GetUnixNanos()).After(at)
}

// isDelSpooled reports whether the spool holds a DEL for the attachment. The next sweep applies it.
func (p *pluginFiles) isDelSpooled(key *cniv1.Attachment) bool {
	name, err := spool.Name(key, spool.Deleted)
	return err == nil && fileExists(filepath.Join(p.spoolDir, name))
}

// sweepPins removes the pins that already had no note and no pod at the previous sweep.
//
// The delay is needed because Envoy 1.40 crashes if it connects to the application of a pod with several addresses
// after the path of the pod's network namespace is gone. After a DEL, a worker thread of a busy Envoy may still have
// the pod's clusters for a moment.
func (p *pluginFiles) sweepPins() {
	files, err := os.ReadDir(p.netnsDir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // the plugin creates the directory for the first mesh pod
		p.log.Warn("cannot list pinned network namespaces", "dir", p.netnsDir, "error", err)
		return
	}
	kept := make(map[string]bool)
	for _, pod := range p.table.listPods() {
		kept[pod.Key.String()] = true // even if its note was lost
	}
	var pins []string
	for _, f := range files {
		// An unreadable note has been renamed with an additional suffix.
		name, _, isNote := strings.Cut(f.Name(), "."+string(spool.Attached)+".json")
		switch {
		case isNote:
			kept[name] = true
		case name[0] != '.':
			pins = append(pins, name)
		}
	}
	left := make(map[string]bool)
	for _, pin := range pins {
		switch {
		case kept[pin]:
		case !p.orphanPins[pin]:
			left[pin] = true
		default:
			if err := p.pins.RemovePin(pin); err != nil {
				p.log.Warn("cannot remove the pin of a deleted pod", "pin", pin, "error", err)
				left[pin] = true
			}
		}
	}
	p.orphanPins = left
}
