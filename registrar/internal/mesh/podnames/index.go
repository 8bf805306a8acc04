// Package podnames finds the name of the pod at the other end of a call. Its certificate has only its ServiceAccount, which
// workloads can share, so the name comes from the record that has the pod's address.
package podnames

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/kick"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/registry"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// fileCount is the number of files among which the addresses are divided, so that a connection reads little, and a new pod
// rewrites little.
const fileCount = 256

// Index holds the pods whose name differs from their ServiceAccount. It also writes them to files, from which Envoy's module adds
// the caller's name to the statistics of each inbound connection. It is safe for concurrent use.
type Index struct {
	changed kick.Signal

	mu sync.Mutex
	// addresses holds the addresses of each record that has entries.
	addresses map[string][]netip.Addr
	// entries are divided by chooseFile. A stale record can have the same address as its successor.
	entries [fileCount][]entry
	// isWritten is true for the files that match their entries.
	isWritten [fileCount]bool
	// isComplete is false until all records are known. The previous process's files stay until then.
	isComplete bool
}

type entry struct {
	address netip.Addr
	since   time.Time
	uid     string
	name    string
	// digest is the result of stats.DigestIdentity.
	digest uint32
}

// NewIndex returns an empty Index.
func NewIndex() *Index { return &Index{changed: kick.New(), addresses: map[string][]netip.Addr{}} }

// chooseFile is the same function as in the module's caller.rs. Either byte alone is uneven, because each node has its own range.
func chooseFile(a netip.Addr) byte {
	bytes := a.As16()
	return bytes[14] ^ bytes[15]
}

// Apply takes an event of the registry. It does not wait for the files.
func (x *Index) Apply(e registry.Event) {
	x.mu.Lock()
	defer x.mu.Unlock()
	switch e.Kind {
	case registry.Upsert:
		x.setEntries(e.Endpoint.UID, listEntries(e.Endpoint))
	case registry.Delete:
		x.setEntries(e.UID, nil)
	case registry.Complete:
		x.isComplete = true
		x.changed.Send()
	}
}

func listEntries(ep model.Endpoint) (entries []entry) {
	name := cmp.Or(ep.Metadata[model.NameKey], ep.Service.Name)
	if name == ep.Identity.Account || !annotation.ValidName(name) {
		return nil
	}
	for _, a := range ep.Addresses {
		entries = append(entries, entry{address: a, since: ep.Since, uid: ep.UID, name: name, digest: stats.DigestIdentity(ep.Identity.SPIFFE())})
	}
	return entries
}

// setEntries replaces the entries of a record. Most updates of a record change none. The caller holds mu.
func (x *Index) setEntries(uid string, entries []entry) {
	isMissing := func(e entry) bool { return !slices.Contains(x.entries[chooseFile(e.address)], e) }
	if len(entries) == len(x.addresses[uid]) && !slices.ContainsFunc(entries, isMissing) {
		return
	}
	for _, a := range x.addresses[uid] {
		file := chooseFile(a)
		x.entries[file], x.isWritten[file] = slices.DeleteFunc(x.entries[file], func(e entry) bool { return e.uid == uid }), false
	}
	delete(x.addresses, uid)
	for _, e := range entries {
		file := chooseFile(e.address)
		x.entries[file], x.isWritten[file] = append(x.entries[file], e), false
		x.addresses[uid] = append(x.addresses[uid], e.address)
	}
	x.changed.Send()
}

// compareEntries puts the newest pod of each address first.
func compareEntries(a, b entry) int {
	return cmp.Or(a.address.Compare(b.address), b.since.Compare(a.since), cmp.Compare(a.uid, b.uid))
}

// Find returns the name of the pod with an address and a SPIFFE ID. It returns "" if the name is the ServiceAccount, or unknown.
func (x *Index) Find(address netip.Addr, id string) string {
	x.mu.Lock()
	defer x.mu.Unlock()
	var newest entry
	for _, e := range x.entries[chooseFile(address)] {
		if e.address == address && (newest.name == "" || compareEntries(e, newest) < 0) {
			newest = e
		}
	}
	if newest.digest != stats.DigestIdentity(id) {
		return ""
	}
	return newest.name
}

// Run keeps the files in dir up to date until ctx is canceled. A missing file only makes Envoy count callers under their
// ServiceAccounts.
func (x *Index) Run(ctx context.Context, dir string, log *slog.Logger) {
	var failure error
	x.changed.Run(ctx, func() {
		err := x.writeFiles(dir)
		if err != nil && failure == nil {
			log.Warn("cannot write the names of callers for Envoy", "error", err)
		}
		failure = err
	})
}

// writeFiles writes the files whose entries have changed.
func (x *Index) writeFiles(dir string) error {
	for file := range fileCount {
		content, isNeeded := x.takeFile(file)
		if !isNeeded {
			continue
		}
		if err := replaceFile(filepath.Join(dir, fmt.Sprintf("%02x", file)), content); err != nil {
			x.mu.Lock()
			x.isWritten[file] = false
			x.mu.Unlock()
			return err
		}
	}
	return nil
}

// takeFile returns the content of a file that must be written, and marks it as written. Each line has an address, a space, and
// the text for Envoy's tag. The module takes an address's first line.
func (x *Index) takeFile(file int) (content []byte, isNeeded bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if !x.isComplete || x.isWritten[file] {
		return nil, false
	}
	x.isWritten[file] = true
	slices.SortFunc(x.entries[file], compareEntries)
	for _, e := range x.entries[file] {
		content = fmt.Appendf(content, "%s %s\n", e.address, stats.FormatCallerName(e.name, e.digest))
	}
	return content, true
}

// replaceFile does not wait for the disk, because the files are written again after each start.
func replaceFile(path string, content []byte) error {
	if len(content) == 0 {
		if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	if err := os.WriteFile(path+".new", content, 0o600); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}
