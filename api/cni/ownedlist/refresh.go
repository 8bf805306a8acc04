package ownedlist

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"
)

// TempPattern is the name pattern of temporary files in the runtime's directories. Runtimes do not load this extension, and the
// name identifies the mesh because other processes share the directories.
const TempPattern = ".portolan-*.tmp"

// reloadTimeout is how long a runtime may take to load a changed list. A runtime that never does must still start pods.
const reloadTimeout = 30 * time.Second

// Refresh rebuilds the list if its source has changed since o. It reports whether the runtime is about to replace the
// configuration that had o. A source that is missing or incomplete is left to the registrar, and is an error.
func (o Origin) Refresh(now time.Time) (isOutdated bool, err error) {
	content, err := os.ReadFile(o.Source)
	current := NewOrigin(o.List, o.Source, content)
	if err != nil || current == o {
		return false, err
	}
	info, err := os.Stat(o.List)
	if err != nil {
		return false, err
	}
	entry, written, err := readEntry(o.List)
	switch {
	case err != nil:
		return false, err
	case written == current || written.Source != o.Source:
		return now.Sub(info.ModTime()).Abs() < reloadTimeout, nil
	}
	if entry, err = current.Annotate(entry); err != nil {
		return false, err
	}
	text, err := current.Build(content, entry)
	if err != nil {
		return false, fmt.Errorf("%s: %w", o.Source, err)
	}
	err = replaceFile(o.List, text, info.Mode().Perm())
	return err == nil, err
}

// readEntry returns the plugin's entry in a list, and its origin.
func readEntry(path string) (json.RawMessage, Origin, error) {
	var list struct{ Plugins []json.RawMessage }
	var entry struct{ Origin Origin }
	text, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(text, &list)
	}
	i := slices.IndexFunc(list.Plugins, IsEntry)
	if err != nil || i < 0 {
		return nil, Origin{}, errors.Join(fmt.Errorf("%s has no entry of %s", path, PluginType), err)
	}
	err = json.Unmarshal(list.Plugins[i], &entry)
	return list.Plugins[i], entry.Origin, err
}

func replaceFile(path string, text []byte, mode fs.FileMode) error {
	temp, err := os.CreateTemp(filepath.Dir(path), TempPattern)
	if err != nil {
		return err
	}
	_, err = temp.Write(text)
	if err = errors.Join(err, temp.Chmod(mode), temp.Sync(), temp.Close()); err == nil {
		err = os.Rename(temp.Name(), path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(temp.Name()))
	}
	return nil
}
