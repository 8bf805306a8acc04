// Package ownedlist builds the mesh's own network configuration list: a copy of the network plugin's configuration, followed by
// the CNI plugin's entry.
//
// Many network plugins rewrite their file at boot, before the registrar runs. The owned list sorts first and survives that, so
// the runtime keeps calling the plugin. The registrar writes the list. While no registrar runs, the plugin keeps it current.
package ownedlist

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/containernetworking/cni/pkg/types"

	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
)

// PluginType is the CNI type of the plugin and the name of its binary.
const PluginType = "portolan"

// Runtimes ignore unknown keys.
const (
	// sourceKey and nameKey hold the file names of a list's source and of the list itself.
	sourceKey = "portolan.aether.io/source"
	nameKey   = "portolan.aether.io/list"
	// OriginKey holds an Origin in the plugin's entry.
	OriginKey = "origin"
)

// Origin says from what an owned list was built.
type Origin struct {
	// List and Source are the paths of the list and of the network plugin's file.
	List   string `json:"list"`
	Source string `json:"source"`
	// Digest identifies the content of Source.
	Digest string `json:"sha256"`
}

// NewOrigin returns the origin of a list whose source has this content.
func NewOrigin(list, source string, content []byte) Origin {
	sum := sha256.Sum256(content)
	return Origin{List: list, Source: source, Digest: hex.EncodeToString(sum[:])}
}

// object is a JSON object whose values stay as they are.
type object map[string]json.RawMessage

func (o object) set(key string, value any) {
	o[key], _ = json.Marshal(value) // the callers pass strings and valid JSON
}

// Annotate returns the plugin's entry with the origin.
func (o Origin) Annotate(entry []byte) ([]byte, error) {
	var fields object
	if err := json.Unmarshal(entry, &fields); err != nil || fields == nil {
		return nil, errors.Join(errors.New("the plugin's entry is not a JSON object"), err)
	}
	fields.set(OriginKey, o)
	return json.Marshal(fields)
}

// Build returns the list for the source's content. A single configuration becomes the first plugin of a list with its name and
// version. entry is a result of Annotate.
func (o Origin) Build(content, entry []byte) ([]byte, error) {
	var list object
	var header struct{ CNIVersion, Name string }
	if err := errors.Join(json.Unmarshal(content, &list), json.Unmarshal(content, &header)); err != nil {
		return nil, err
	}
	// With an unsupported version, every ADD and DEL on the node would fail.
	if header.Name == "" || header.CNIVersion != "" && !slices.Contains(cniv1.Versions(), header.CNIVersion) {
		return nil, fmt.Errorf("it has the name %q and the cniVersion %q", header.Name, header.CNIVersion)
	}
	plugins := []json.RawMessage{content}
	if filepath.Ext(o.Source) == ".conflist" {
		plugins = nil
		if err := json.Unmarshal(list["plugins"], &plugins); err != nil {
			return nil, fmt.Errorf("read its plugins: %w", err)
		}
	} else {
		list = object{}
		list.set("cniVersion", header.CNIVersion)
		list.set("name", header.Name)
	}
	if plugins = slices.DeleteFunc(plugins, IsEntry); len(plugins) == 0 {
		return nil, errors.New("it has no plugin other than " + PluginType)
	}
	list.set("plugins", append(plugins, entry))
	list.set(sourceKey, filepath.Base(o.Source))
	list.set(nameKey, filepath.Base(o.List))
	text, err := json.MarshalIndent(list, "", "  ")
	return append(text, '\n'), err
}

// IsOwned reports whether the file with this name and content is an owned list. Another program's copy of one is not. The
// lists of v0.6.0 lack their own name.
func IsOwned(name string, content []byte) bool {
	var list object
	if json.Unmarshal(content, &list) != nil || list[sourceKey] == nil {
		return false
	}
	stated := name
	_ = json.Unmarshal(list[nameKey], &stated)
	return stated == name
}

// IsEntry reports whether a runtime would call the plugin for this entry of a list. It decodes the entry like libcni: first into
// a map, then by the field's name.
func IsEntry(entry json.RawMessage) bool {
	var fields object
	if json.Unmarshal(entry, &fields) != nil {
		return false
	}
	again, err := json.Marshal(fields)
	var conf types.PluginConf
	return err == nil && json.Unmarshal(again, &conf) == nil && conf.Type == PluginType
}
