package main

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/portolan-mesh/portolan/api/cni/spool"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/plugins/portolan/internal/netconf"
)

// writeNote writes a note, with the current time, under its name in dir.
func (p *plugin) writeNote(dir string, note *cniv1.Note) error {
	note.UnixNanos = p.now().UnixNano()
	name, err := spool.Name(note.Key(), spool.KindOf(note))
	if err != nil {
		return err
	}
	return spool.Write(dir, name, note)
}

// removeNote removes an attachment's note of one kind, if there is one.
func removeNote(dir string, key *cniv1.Attachment, kind spool.Kind) error {
	name, err := spool.Name(key, kind)
	if err != nil {
		return err
	}
	return spool.Remove(dir, name)
}

// isAttached reports whether ADD attached the pod, or may have: its note exists.
func isAttached(conf netconf.Config, key *cniv1.Attachment) bool {
	name, err := spool.Name(key, spool.Attached)
	if err != nil {
		return false // such a key is never attached
	}
	_, err = os.Lstat(filepath.Join(conf.NetnsDir, name))
	return !errors.Is(err, fs.ErrNotExist)
}

// hasRegistrarRun reports whether a registrar has run since the node's boot and the last uninstallation, or may have.
func hasRegistrarRun(conf netconf.Config) bool {
	// The marker's path depends on whether the registrar's flag ends with a slash.
	dir := filepath.Clean(conf.NetnsDir)
	return slices.ContainsFunc([]string{dir, dir + "/"}, func(spelling string) bool {
		_, err := os.Lstat(spool.MarkerPath(spelling))
		return !errors.Is(err, fs.ErrNotExist)
	})
}

// sharesNetns reports whether another interface of the pod is attached. The capture applies to the whole network
// namespace, so it stays until the last interface is deleted.
func (p *plugin) sharesNetns(conf netconf.Config, key *cniv1.Attachment) bool {
	notes, err := spool.Scan(conf.NetnsDir)
	if err != nil {
		p.log.Warn("not all notes could be read", "error", err) // a bad note is reported only to its first reader
	}
	return slices.ContainsFunc(notes, func(e spool.Entry) bool {
		other := e.Note.Key()
		return e.Kind == spool.Attached && other.GetContainerId() == key.GetContainerId() && other.GetIfname() != key.GetIfname()
	})
}

// isPinOfOther reports whether another attachment owns the pin with this one's name: "a-b"
// with "c" has the same name as "a" with "b-c".
func isPinOfOther(conf netconf.Config, key *cniv1.Attachment) bool {
	name, err := spool.Name(key, spool.Attached)
	if err != nil {
		return false
	}
	note, err := spool.Read(conf.NetnsDir, name)
	if err != nil {
		return false
	}
	owner := note.Key()
	return owner.GetContainerId() != key.GetContainerId() || owner.GetIfname() != key.GetIfname()
}
