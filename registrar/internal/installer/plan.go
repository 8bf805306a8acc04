package installer

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/api/cni/ownedlist"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// plan is the result of one check of the configuration directory.
type plan struct {
	// file is the file that the runtime loads; chained is whether it contains our entry.
	file    string
	chained bool
	problem error
	// wait is the maximum delay until the next check; 0 means the poll interval.
	wait time.Duration
}

// dirContents is the content of the configuration directory at one check.
type dirContents struct {
	// files are the foreign files, in the runtime's order; own are the owned lists.
	files, own []confFile
	// source is the first foreign file to which our entry can be chained.
	source *confFile
	// broken is the first file before source on which a runtime fails.
	broken *confFile
}

// readConfDir reads the configuration directory.
func readConfDir(dir string) (dirContents, error) {
	all, err := scanConfFiles(dir)
	var f dirContents
	for n := range all {
		c := &all[n]
		switch {
		case c.owned:
			f.own = append(f.own, *c)
			continue
		case c.unusable == nil && !c.loopback && f.source == nil:
			f.source = c
		case c.unusable != nil && f.source == nil && f.broken == nil:
			f.broken = c
		}
		f.files = append(f.files, *c)
	}
	return f, err
}

// loadedFile returns the first file of the directory in the runtime's order. It skips files with only the
// loopback network.
func (f dirContents) loadedFile() *confFile {
	all := slices.Concat(f.own, f.files)
	slices.SortFunc(all, func(a, b confFile) int {
		if a.name < b.name {
			return -1
		}
		return 1
	})
	for n := range all {
		if !all[n].loopback {
			return &all[n]
		}
	}
	return nil
}

// failsToLoad returns the error for a broken file.
func (f dirContents) failsToLoad(dir string) error {
	return fmt.Errorf("%s: %w (the runtime loads it first, so no pod can start)", filepath.Join(dir, f.broken.name), f.broken.unusable)
}

// updateChain checks the configurations and, if this instance is the owner, repairs them.
func (i *Installer) updateChain(owner bool) (plan, error) {
	if owner {
		if err := i.applyLateWrite(); err != nil {
			return plan{}, err
		}
	}
	f, err := readConfDir(i.cfg.ConfDir)
	if err != nil {
		return plan{}, err
	}
	var p plan
	if owner {
		p.wait, err = i.repairChain(f)
		if err != nil {
			p.problem = err
			if p.wait == 0 { // otherwise the repair was only delayed
				i.metrics.errors.Inc()
			}
			if errors.Is(err, errChanged) {
				p.wait = debounceDelay
			}
		}
		if f, err = readConfDir(i.cfg.ConfDir); err != nil {
			return p, err
		}
	}
	i.describeChain(f, &p)
	return p, nil
}

// describeChain sets the plan's file and problem from the state of the directory.
func (i *Installer) describeChain(f dirContents, p *plan) {
	if first := f.loadedFile(); first != nil {
		p.file = filepath.Join(i.cfg.ConfDir, first.name)
		p.chained = first.isChained()
	}
	switch {
	case f.broken != nil && !p.chained:
		p.problem = errors.Join(p.problem, f.failsToLoad(i.cfg.ConfDir))
	case p.chained:
	case f.source == nil:
		p.problem = errors.Join(p.problem, noPrimary(i.cfg.ConfDir))
	case p.problem == nil:
		p.problem = fmt.Errorf("%s lacks the plugin's entry", p.file)
	}
	if p.problem != nil && f.source != nil && slices.Contains(f.source.plugins, ciliumType) {
		p.problem = errors.Join(checkCiliumExclusive(i.cfg.ConfDir), p.problem)
	}
	switch {
	case p.chained || f.source == nil:
		i.missing = time.Time{}
	case i.missing.IsZero():
		i.missing = i.cfg.Now()
	}
	i.chained = i.chained || p.chained
	i.owned = ""
	if len(f.own) > 0 {
		i.owned = f.own[0].name
	}
}

// repairChain writes what is missing, and returns the delay until the next check.
func (i *Installer) repairChain(f dirContents) (time.Duration, error) {
	now := i.cfg.Now()
	delay := i.backoff.remainingDelay(now) // before counting below, because it resets an old count
	if i.owned != "" && !slices.ContainsFunc(f.own, func(c confFile) bool { return c.name == i.owned }) {
		i.backoff.lost++
		i.log.Warn("another process removed the owned list", "file", i.owned)
	}
	if f.source == nil {
		return i.removeOrphans(f, now)
	}
	i.orphaned = time.Time{}
	if f.broken != nil {
		return 0, nil // an owned list would hide it, and move the pods to the next file's network
	}
	todo, err := i.planChanges(f)
	if err != nil || todo.isEmpty() {
		return 0, err
	}
	if delay > 0 {
		return delay, fmt.Errorf("%s keeps being changed by another process, the next repair is in %s: %w",
			filepath.Join(i.cfg.ConfDir, todo.write), delay.Round(time.Millisecond), model.Fix("configure that process to allow chained plugins"))
	}
	if todo.write != "" {
		if !f.loadedFile().isChained() {
			if err := findPlugins(i.cfg.BinDir, *f.source); err != nil {
				return 0, err
			}
		}
		if err := i.writeConf(todo); err != nil {
			return 0, err
		}
		if i.chained && !todo.followsSource {
			i.backoff.recordRepair(now)
		}
		if first := f.loadedFile(); i.chained && !first.isChained() {
			i.metrics.reinsertions.Inc()
		}
		i.chained = true
	}
	for _, name := range todo.remove {
		if err := os.Remove(filepath.Join(i.cfg.ConfDir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return 0, err
		}
	}
	for _, name := range todo.unchain {
		if _, err := cleanFile(filepath.Join(i.cfg.ConfDir, name), false); err != nil {
			return 0, err
		}
	}
	return 0, nil
}

// removeOrphans handles a directory without a source: it removes owned lists after orphanGrace.
func (i *Installer) removeOrphans(f dirContents, now time.Time) (time.Duration, error) {
	if len(f.own) == 0 || f.broken != nil { // a broken source may be repaired soon
		return 0, nil
	}
	if i.orphaned.IsZero() {
		i.orphaned = now
	}
	if left := orphanGrace - now.Sub(i.orphaned); left > 0 {
		return left, nil
	}
	for _, c := range f.own {
		i.log.Warn("removing the owned list because its source is gone", "file", c.name)
		if err := os.Remove(filepath.Join(i.cfg.ConfDir, c.name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return 0, err
		}
	}
	i.owned, i.orphaned = "", time.Time{}
	return 0, nil
}

// changeSet is one update of the directory: first a file to write, then owned lists to remove and foreign
// lists from which to remove our entry.
type changeSet struct {
	write, source string
	old, text     []byte
	// followsSource is set if the write only brings a working owned list up to date.
	followsSource   bool
	remove, unchain []string
}

func (t changeSet) isEmpty() bool { return t.write == "" && len(t.remove) == 0 && len(t.unchain) == 0 }

// planChanges returns the changes that the directory needs.
func (i *Installer) planChanges(f dirContents) (changeSet, error) {
	src := *f.source
	name, err := chooseOwnedName(i.cfg.OwnedName, f)
	var t changeSet
	switch {
	case src.isEditable() && (err != nil || i.backoff.ownedListsRejected() || f.isSharedChain()):
		t, err = i.planEntry(f)
	case err != nil:
		return t, err
	default:
		t, err = i.planOwnedList(name, f)
	}
	if t.source = src.name; err != nil {
		return t, fmt.Errorf("%s: %w", filepath.Join(i.cfg.ConfDir, src.name), err)
	}
	return t, nil
}

// planEntry returns the changes that put our entry into the source itself.
func (i *Installer) planEntry(f dirContents) (t changeSet, err error) {
	for _, c := range f.own {
		t.remove = append(t.remove, c.name)
	}
	text, err := insertEntry(f.source.text, i.entry)
	if err == nil && !bytes.Equal(text, f.source.text) {
		t.write, t.old, t.text = f.source.name, f.source.text, text
	}
	return t, err
}

// planOwnedList returns the changes that keep a current copy of the source under this name. Another program may have added its
// own entry to the copy, so the copy is replaced only if its source or our entry has changed.
func (i *Installer) planOwnedList(name string, f dirContents) (t changeSet, err error) {
	src := *f.source
	origin := ownedlist.NewOrigin(filepath.Join(i.cfg.ConfDir, name), filepath.Join(i.cfg.ConfDir, src.name), src.text)
	entry, err := origin.Annotate(i.entry)
	if err != nil {
		return t, err
	}
	t.write = name
	if t.text, err = origin.Build(src.text, entry); err != nil {
		return t, err
	}
	for _, c := range f.files {
		if src.isMultus() && c.name != src.name && c.isChained() {
			t.unchain = append(t.unchain, c.name)
		}
	}
	for _, c := range f.own {
		switch text, _ := insertEntry(c.text, entry); {
		case c.name != name:
			t.remove = append(t.remove, c.name)
		case bytes.Equal(text, c.text):
			t.write = ""
		default:
			t.old, t.followsSource = c.text, c.isChained()
		}
	}
	return t, nil
}

// chooseOwnedName returns a name that sorts before every foreign file.
func chooseOwnedName(name string, f dirContents) (string, error) {
	candidates := []string{name, "00-" + name}
	// Keep the prefix while Multus restarts, during which it removes its file.
	hidden := multusPrefix + strings.TrimPrefix(name, multusPrefix)
	if f.source.isMultus() || slices.ContainsFunc(f.own, func(c confFile) bool { return c.name == hidden }) {
		candidates = slices.Insert(candidates, 0, hidden)
	}
	for _, candidate := range candidates {
		if len(f.files) == 0 || candidate < f.files[0].name {
			return candidate, nil
		}
	}
	return "", fmt.Errorf("%s would be loaded before the owned list %s: %w", f.files[0].name, name, model.Fix("rename the owned list so that it sorts first"))
}

// writeConf replaces one configuration.
func (i *Installer) writeConf(t changeSet) error {
	path := filepath.Join(i.cfg.ConfDir, t.write)
	var before *replaced
	if t.write == t.source {
		var err error
		if before, err = keepReplaced(path, t, i.cfg.Now()); err != nil {
			return err
		}
	}
	if err := replaceConf(path, filepath.Join(i.cfg.ConfDir, t.source), t.old, t.text); err != nil {
		before.close()
		return fmt.Errorf("write %s: %w", path, err)
	}
	i.replaced.close()
	i.replaced = before
	i.metrics.confWrites.Inc()
	i.log.Info("plugin added to the CNI chain", "file", path)
	return nil
}
