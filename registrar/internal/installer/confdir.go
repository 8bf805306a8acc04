package installer

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/containernetworking/cni/libcni"

	"github.com/portolan-mesh/portolan/api/cni/ownedlist"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// confFile is one configuration file that a runtime may load.
type confFile struct {
	name string
	text []byte
	mode fs.FileMode
	// list is true for a .conflist, and false for a single configuration.
	list bool
	// owned is true for a list that we created.
	owned bool
	// network and version are the network's name and the CNI version that the runtime uses
	// for it.
	network, version string
	// plugins are the types of the plugins other than ours.
	plugins []string
	// unusable explains why our entry cannot be chained to the file; nil if it can.
	unusable error
	// loopback is true if the file has only the loopback network, which every runtime adds
	// itself. Such a file does not count as a primary plugin's.
	loopback bool
}

// errDangling reports a symbolic link with a missing target.
var errDangling = fmt.Errorf("it is a symbolic link with a missing target: %w", model.Fix("remove it or create its target"))

// confExtensions are the extensions that runtimes load.
func confExtensions() []string { return []string{".conf", ".conflist", ".json"} }

// isConf reports whether a runtime would load a file of this name.
func isConf(name string) bool { return slices.Contains(confExtensions(), filepath.Ext(name)) }

// scanConfFiles reads the configuration directory in the order in which runtimes load it. It skips a file
// that is removed meanwhile.
func scanConfFiles(dir string) ([]confFile, error) {
	paths, err := libcni.ConfFiles(dir, confExtensions())
	if err != nil {
		return nil, err
	}
	slices.Sort(paths)
	out := make([]confFile, 0, len(paths))
	for _, path := range paths {
		f, err := readConf(path)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			f.unusable = err
		}
		out = append(out, f)
	}
	return out, nil
}

// readConf reads and validates one file.
func readConf(path string) (confFile, error) {
	f := confFile{name: filepath.Base(path), list: filepath.Ext(strings.TrimSuffix(path, setAsideSuffix)) == ".conflist"}
	info, err := os.Lstat(path)
	if err != nil {
		return f, err
	}
	f.mode = info.Mode()
	f.text, err = os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) && f.mode.Type() == fs.ModeSymlink {
		return f, errDangling // runtimes fail on it
	}
	if err != nil {
		return f, err
	}
	if f.list {
		f.unusable = f.readList()
	} else {
		f.unusable = f.readSingle()
	}
	return f, nil
}

// isChained reports whether a runtime that loads the file calls our plugin.
func (f *confFile) isChained() bool {
	if f.unusable != nil || !f.list {
		return false
	}
	l, err := parseList(f.text)
	return err == nil && l.isChained()
}

// readList parses a list as a runtime does.
func (f *confFile) readList() error {
	l, err := libcni.NetworkConfFromBytes(f.text)
	if err != nil {
		return emptyFile(f.text, err)
	}
	f.owned, f.network, f.version = ownedlist.IsOwned(strings.TrimSuffix(f.name, setAsideSuffix), f.text), l.Name, l.CNIVersion
	f.loopback = len(l.Plugins) > 0
	for _, p := range l.Plugins {
		f.loopback = f.loopback && p.Network.Type == "loopback"
		if p.Network.Type != PluginType {
			f.plugins = append(f.plugins, p.Network.Type)
		}
	}
	if len(l.Plugins) == 0 {
		return errors.New("it has no inline plugins, only a directory of plugin configurations, to which the plugin cannot be chained")
	}
	var stated struct {
		CNIVersion string `json:"cniVersion"`
	}
	if err := json.Unmarshal(f.text, &stated); err != nil {
		return err
	}
	// Runtimes that do not support cniVersions use cniVersion; others use the highest
	// version that they support.
	return errors.Join(checkVersion(stated.CNIVersion, len(stated.CNIVersion) == 0 && l.CNIVersion != ""), checkVersion(l.CNIVersion, false))
}

// readSingle parses a single configuration as a runtime does.
func (f *confFile) readSingle() error {
	c, err := libcni.NetworkPluginConfFromBytes(f.text)
	if err != nil {
		return emptyFile(f.text, err)
	}
	f.network, f.version, f.loopback, f.plugins = c.Network.Name, c.Network.CNIVersion, c.Network.Type == "loopback", []string{c.Network.Type}
	switch {
	case c.Network.Type == PluginType:
		return errAlone
	case f.network == "":
		return fmt.Errorf("it has no name: %w", model.Fix("add the network's name"))
	}
	return checkVersion(f.version, false)
}

// emptyFile returns a clearer error if the file is empty, for example while the primary plugin writes it.
func emptyFile(text []byte, err error) error {
	if len(bytes.TrimSpace(text)) == 0 {
		return errors.New("it is empty: complete or remove it")
	}
	return err
}

// checkVersion returns an error for a version that the plugin does not support, because every ADD and DEL on
// the node would fail with it.
func checkVersion(version string, optional bool) error {
	versions := cniv1.Versions()
	if optional || slices.Contains(versions, version) {
		return nil
	}
	return fmt.Errorf("the plugin does not support its cniVersion %q, only %s: %w", version, strings.Join(versions, ", "), model.Fix("use a supported version"))
}
