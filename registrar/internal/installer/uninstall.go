package installer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// uninstallIfRemoved uninstalls the plugin at the end of Run if the mesh was removed.
func (i *Installer) uninstallIfRemoved(ctx context.Context) error {
	if i.cfg.Removal == nil {
		return nil
	}
	// ctx is already canceled, so the rest needs a separate timeout.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), removalTimeout+lockTimeout)
	defer cancel()
	ask, stop := context.WithTimeout(ctx, removalTimeout)
	removed, err := i.cfg.Removal.Removed(ask)
	stop()
	switch {
	case err != nil:
		i.log.Info("plugin stays in the CNI chain: cannot confirm that the mesh was uninstalled", "error", err)
		return nil
	case !removed:
		i.log.Info("plugin stays in the CNI chain: the mesh is not removed from this node")
		return nil
	}
	return i.withMarker(ctx, func(m *marker) error {
		if m.owner != i.cfg.Instance {
			i.log.Info("plugin stays in the CNI chain: another instance owns it", "instance", m.owner)
			return nil
		}
		changes, err := cleanDir(i.cfg.ConfDir)
		for _, c := range changes {
			i.log.Info("plugin removed from the CNI chain", "file", c.File, "change", c.What)
		}
		if err != nil {
			return err
		}
		i.metrics.chained.Set(0)
		i.mu.Lock()
		i.state = State{Removed: true}
		i.mu.Unlock()
		return m.remove()
	})
}

// Change describes one change that uninstalling made.
type Change struct {
	// File is the path; What is a human-readable description of the change.
	File, What string
}

// Uninstall removes our entry from every configuration in confDir, whichever process added it, and removes
// owned lists. The binary stays: runtimes call it for DEL of pods that were added with it, and it succeeds
// without a registrar. A file that cannot be read is not changed, and the error names it.
func Uninstall(ctx context.Context, confDir string) ([]Change, error) {
	if _, err := os.Stat(confDir); err != nil {
		return nil, fmt.Errorf("configuration directory: %w", err)
	}
	m, err := lockMarker(ctx, confDir)
	if err != nil {
		return nil, err
	}
	defer m.unlock()
	changes, err := cleanDir(confDir)
	return changes, errors.Join(err, m.remove())
}

// cleanTries is the number of attempts to clean a file that another process changes concurrently.
const cleanTries = 10

// cleanDir removes our entries and owned lists from the configuration directory.
func cleanDir(dir string) ([]Change, error) {
	files, err := scanConfFiles(dir)
	if err != nil {
		return nil, err
	}
	// Cilium renames these files back when it is uninstalled.
	aside, err := readRenamedConfs(dir)
	if err != nil {
		return nil, err
	}
	files = append(files, aside...)
	var changes []Change
	var errs []error
	// Clean foreign files first, so that the runtime never falls back to a file that still has our entry.
	for _, owned := range []bool{false, true} {
		for _, f := range files {
			if f.owned != owned || !owned && !f.list {
				continue
			}
			path := filepath.Join(dir, f.name)
			what, err := cleanFile(path, owned)
			switch {
			case err != nil:
				errs = append(errs, fmt.Errorf("%s: %w", path, err))
			case what != "":
				changes = append(changes, Change{File: path, What: what})
			}
		}
	}
	return changes, errors.Join(errs...)
}

// cleanFile removes our entry or list from one file and returns the change, "" for none.
func cleanFile(path string, owned bool) (string, error) {
	if owned {
		return "removed: the installer created it", os.Remove(path)
	}
	for range cleanTries {
		old, err := os.ReadFile(path)
		if errors.Is(err, fs.ErrNotExist) {
			return "", nil
		}
		if err != nil {
			return "", err
		}
		if !bytes.Contains(old, []byte(PluginType)) {
			return "", nil // even if it cannot be parsed
		}
		text, err := removeEntry(old)
		if err != nil {
			return "", err
		}
		if bytes.Equal(old, text) {
			return "", nil
		}
		if err := replaceConf(path, path, old, text); !errors.Is(err, errChanged) {
			return "entry removed", err
		}
	}
	return "", errChanged
}

// RemoveBinary removes the plugin's binary. DEL of pods that were added with it then fails,
// and they stay in Terminating.
func RemoveBinary(binDir string) (Change, error) {
	path := filepath.Join(binDir, PluginType)
	return Change{File: path, What: "removed"}, os.Remove(path)
}
