package daemon

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/portolan-mesh/portolan/api/cni/labeled"
	"github.com/portolan-mesh/portolan/api/cni/protected"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/host/atomicfile"
)

// pluginLists are the files from which the plugin learns which pods must wait for the registrar.
type pluginLists struct {
	labeled   pluginFile[labeled.List]
	protected pluginFile[protected.List]
}

func newPluginLists(stateDir string, retryInterval time.Duration, log *slog.Logger) *pluginLists {
	return &pluginLists{
		labeled: pluginFile[labeled.List]{
			path: labeled.Path(stateDir), read: func() (labeled.List, error) { return labeled.Read(stateDir) },
			isEmpty: func(l labeled.List) bool { return len(l) == 0 }, retryInterval: retryInterval, log: log,
		},
		protected: pluginFile[protected.List]{
			path: protected.Path(stateDir), read: func() (protected.List, error) { return protected.Read(stateDir) },
			isEmpty: func(l protected.List) bool { return len(l) == 0 }, retryInterval: retryInterval, log: log,
		},
	}
}

// run keeps the files up to date until ctx is canceled. Without Kubernetes, c is nil, and the plugin sees everything in each
// pod's annotations.
func (l *pluginLists) run(ctx context.Context, c *cluster) {
	watchLabeled := func(_ context.Context, fn func(labeled.List)) { fn(nil) }
	watchProtected := func(_ context.Context, fn func(protected.List)) { fn(nil) }
	if c != nil {
		watchLabeled, watchProtected = c.source.WatchLabeled, c.source.WatchProtected
	}
	var running sync.WaitGroup
	running.Go(func() { l.labeled.run(ctx, watchLabeled) })
	running.Go(func() { l.protected.run(ctx, watchProtected) })
	running.Wait()
}

// covers implements attach.Config.IsListed.
func (l *pluginLists) covers(req *cniv1.AddRequest) bool {
	return l.labeled.covers(req) || l.protected.covers(req)
}

// pluginList is the content of a pluginFile.
type pluginList interface {
	Encode() ([]byte, error)
	Covers(*cniv1.AddRequest) bool
}

// pluginFile keeps a file up to date that the plugin reads while no registrar runs.
type pluginFile[L pluginList] struct {
	path string
	read func() (L, error)
	// isEmpty selects the lists for which the file is removed.
	isEmpty       func(L) bool
	retryInterval time.Duration
	log           *slog.Logger
	// current is nil until the Kubernetes API has listed the namespaces and this node's pods.
	current atomic.Pointer[L]
}

// covers uses the previous process's file until the current list is known.
func (p *pluginFile[L]) covers(req *cniv1.AddRequest) bool {
	if list := p.current.Load(); list != nil {
		return (*list).Covers(req)
	}
	list, err := p.read()
	return err != nil || list.Covers(req)
}

// run writes each list that watch delivers, until ctx is canceled. It repeats a failed write.
func (p *pluginFile[L]) run(ctx context.Context, watch func(context.Context, func(L))) {
	changed := make(chan struct{}, 1)
	var watching sync.WaitGroup
	defer watching.Wait()
	watching.Go(func() {
		watch(ctx, func(list L) {
			p.current.Store(&list)
			select {
			case changed <- struct{}{}:
			default: // a write is already pending
			}
		})
	})
	var retry <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-retry:
		}
		retry = nil
		if err := p.write(*p.current.Load()); err != nil {
			p.log.Error("cannot write a list of namespaces for the plugin", "file", p.path, "error", err,
				"hint", "until this succeeds, their pods may start outside the mesh while no registrar runs")
			retry = time.After(p.retryInterval)
		}
	}
}

func (p *pluginFile[L]) write(list L) error {
	if p.isEmpty(list) {
		return os.RemoveAll(p.path)
	}
	text, err := list.Encode()
	if err != nil {
		return err
	}
	return atomicfile.Write(p.path, bytes.NewReader(text), atomicfile.Options{})
}
