package installer

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/fsnotify/fsnotify"

	"github.com/portolan-mesh/portolan/api/cni/ownedlist"
	"github.com/portolan-mesh/portolan/registrar/internal/host/atomicfile"
)

const (
	// debounceDelay is how long events are collected, so that a file is read after it was
	// written completely.
	debounceDelay = 20 * time.Millisecond
	// takeoverDelay is how long our entry may be missing before a replaced instance takes over:
	// a running owner repairs it sooner.
	takeoverDelay = 2 * maxDelay
	// orphanGrace is how long an owned list stays without its source. It is longer than a primary plugin
	// needs to remove and recreate its file.
	orphanGrace = 10 * time.Second
	// removalTimeout limits the call to Removal.
	removalTimeout = 3 * time.Second
)

// Installer keeps the plugin installed on one node.
type Installer struct {
	cfg     Config
	entry   []byte
	log     *slog.Logger
	metrics metrics
	watch   watch

	// The fields below belong to the goroutine of Run, or to the caller of Install.

	claimed bool
	// chained is whether our entry has ever been in place. owned is the owned list as we
	// left it.
	chained bool
	owned   string
	backoff backoff
	// replaced is the foreign file that was replaced last; nil once late writes are no
	// longer expected.
	replaced *replaced
	// missing and orphaned are the times at which our entry and the owned list's source went missing; zero if
	// they are not missing.
	missing, orphaned time.Time
	// binary holds the file info of source and target from the last comparison that found them equal.
	binary [2]fs.FileInfo

	mu    sync.Mutex
	state State // guarded by mu
}

// New returns an Installer; it changes nothing yet.
func New(cfg Config) (*Installer, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	entry, err := cfg.Entry.JSON()
	if err != nil {
		return nil, err
	}
	cfg.ConfDir, cfg.BinDir = filepath.Clean(cfg.ConfDir), filepath.Clean(cfg.BinDir) // match the paths in events
	if cfg.NewWatcher == nil {
		cfg.NewWatcher = fsnotify.NewWatcher
	}
	notRun := errors.New("the installer has not run yet")
	i := &Installer{cfg: cfg, entry: entry, log: cfg.Log, state: State{Problem: notRun.Error(), Err: notRun}}
	if err := i.metrics.register(cfg.Metrics); err != nil {
		return nil, err
	}
	i.watch = watch{dirs: []string{cfg.ConfDir, cfg.BinDir}, open: cfg.NewWatcher, errs: i.metrics.watchErrors, log: cfg.Log}
	return i, nil
}

// State returns the state at the last check. It may be called from any goroutine.
func (i *Installer) State() State {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.state
}

// Install installs once and returns the state.
func (i *Installer) Install(ctx context.Context) State {
	i.reconcile(ctx)
	return i.State()
}

// Run installs and repairs until ctx is canceled. Then it uninstalls the plugin if the mesh is certainly
// removed from the node and no newer instance has taken over. In all other cases everything stays, so that
// pods still join when the registrar comes back. The caller keeps the plugin's socket open until Run has
// returned.
func (i *Installer) Run(ctx context.Context) error {
	defer func() {
		i.watch.close()
		i.replaced.close()
	}()
	t := time.NewTimer(0)
	defer t.Stop()
	pending := false // later events must not postpone the timer
	for {
		select {
		case <-ctx.Done():
			return i.uninstallIfRemoved(ctx)
		case e, ok := <-i.watch.events():
			if ok && !pending && i.isRelevant(e) {
				pending = true
				t.Reset(debounceDelay)
			}
			continue
		case err := <-i.watch.errors():
			i.watch.failedWith(i.cfg.Now(), err)
		case <-t.C:
		}
		pending = false
		_ = i.ensureDirs()          // reconcile reports the error
		i.watch.ensure(i.cfg.Now()) // before the check, so that later changes are events
		t.Reset(i.reconcile(ctx))
	}
}

// isRelevant reports whether an event concerns the directories themselves, our binary, or a configuration
// that a runtime loads.
func (i *Installer) isRelevant(e fsnotify.Event) bool {
	switch e.Name {
	case i.cfg.ConfDir, i.cfg.BinDir, i.binaryPath():
		return true
	}
	return filepath.Dir(e.Name) == i.cfg.ConfDir && isConf(e.Name)
}

func (i *Installer) binaryPath() string { return filepath.Join(i.cfg.BinDir, PluginType) }

// reconcile checks and repairs everything, and returns the delay until the next check.
func (i *Installer) reconcile(ctx context.Context) time.Duration {
	var p plan
	err := i.withMarker(ctx, func(m *marker) error {
		owner, err := i.claimOwnership(m)
		if err != nil {
			return err
		}
		// Install the binary first, because without it our entry would fail every ADD and DEL.
		var missing error
		if owner {
			missing = i.placeBinary()
		}
		p, err = i.updateChain(owner && missing == nil)
		return errors.Join(missing, err)
	})
	if ctx.Err() != nil {
		return i.cfg.Poll // any errors are caused by the cancellation
	}
	if err != nil {
		i.metrics.errors.Inc()
		if p.file == "" { // without write access the state can still be read
			p, _ = i.updateChain(false)
		}
		p.problem = errors.Join(err, p.problem)
	}
	i.publishState(p)
	if p.wait > 0 {
		return min(p.wait, i.cfg.Poll)
	}
	return i.cfg.Poll
}

// ensureDirs creates missing directories.
func (i *Installer) ensureDirs() error {
	for _, dir := range []string{i.cfg.ConfDir, i.cfg.BinDir} {
		if err := os.MkdirAll(dir, 0o755); err != nil { //nolint:gosec // G301: runtimes running as other users read them
			return err
		}
	}
	return nil
}

// withMarker creates the directories and runs fn with the locked marker.
func (i *Installer) withMarker(ctx context.Context, fn func(*marker) error) error {
	if err := i.ensureDirs(); err != nil {
		return err
	}
	m, err := lockMarker(ctx, i.cfg.ConfDir)
	if err != nil {
		return err
	}
	defer m.unlock()
	return fn(m)
}

// claimOwnership reports whether this instance may write. It claims the directory when the instance starts,
// when the directory has no owner, and when the owner appears to have exited.
func (i *Installer) claimOwnership(m *marker) (bool, error) {
	if !i.claimed {
		// We hold the lock, so no other instance is still writing these files.
		if err := errors.Join(atomicfile.RemoveTemporary(i.cfg.ConfDir, ownedlist.TempPattern), atomicfile.RemoveTemporary(i.cfg.BinDir, ownedlist.TempPattern)); err != nil {
			i.log.Warn("cannot remove temporary files of an earlier installer", "error", err)
		}
	}
	switch {
	case i.cfg.Instance == "": // a one-time installation
		return true, nil
	case m.owner == i.cfg.Instance:
		return true, nil
	case i.claimed && m.owner != "" && (i.missing.IsZero() || i.cfg.Now().Sub(i.missing) < takeoverDelay):
		return false, nil
	}
	if err := m.claim(i.cfg.Instance); err != nil {
		return false, fmt.Errorf("claim %s: %w", m.file.Name(), err)
	}
	i.claimed = true
	return true, nil
}

// placeBinary copies the plugin's binary if it differs. The check is cheap while both files
// are unchanged.
func (i *Installer) placeBinary() error {
	if i.binary[0] != nil && sameFile(i.cfg.Source, i.binary[0]) && sameFile(i.binaryPath(), i.binary[1]) {
		return nil
	}
	// File info from after the comparison could describe a later change, which would then never be repaired.
	source, errS := os.Stat(i.cfg.Source)
	target, errT := os.Lstat(i.binaryPath())
	i.binary = [2]fs.FileInfo{}
	copied, err := copyBinary(i.cfg.Source, i.binaryPath())
	if err != nil {
		return fmt.Errorf("install %s: %w", i.binaryPath(), err)
	}
	if copied {
		i.metrics.copies.Inc()
		i.log.Info("plugin installed", "path", i.binaryPath())
	} else if errS == nil && errT == nil {
		i.binary = [2]fs.FileInfo{source, target}
	}
	return nil
}

// sameFile reports whether the file at path is unchanged.
func sameFile(path string, was fs.FileInfo) bool {
	now, err := os.Stat(path)
	return err == nil && os.SameFile(was, now) && now.Size() == was.Size() && now.ModTime().Equal(was.ModTime()) && now.Mode() == was.Mode()
}

// publishState stores the state, and logs and reports changes of it.
func (i *Installer) publishState(p plan) {
	s := State{Chained: p.chained, File: p.file}
	if p.problem != nil {
		s.Problem, s.Err = p.problem.Error(), p.problem
	}
	if i.watch.lastErr != nil {
		s.Watch = i.watch.lastErr.Error()
	}
	i.mu.Lock()
	old := i.state
	i.state = s
	i.mu.Unlock()
	if s.Problem != old.Problem || s.Chained != old.Chained || s.File != old.File {
		if s.Problem != "" {
			i.log.Warn("CNI chain has a problem", "file", s.File, "chained", s.Chained, "problem", s.Problem)
			if i.cfg.Report != nil && !s.Chained {
				i.cfg.Report(s.Problem)
			}
		} else {
			i.log.Info("plugin is in the CNI chain", "file", s.File)
		}
	}
	i.metrics.chained.Set(0)
	if s.Chained {
		i.metrics.chained.Set(1)
	}
}
