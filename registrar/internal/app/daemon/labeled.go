package daemon

import (
	"context"
	"log/slog"
	"time"

	"github.com/portolan-mesh/portolan/api/cni/labeled"
)

// maintainLabeled is like maintainProtected for the list of labeled namespaces.
func maintainLabeled(ctx context.Context, d *daemon) {
	watch := func(_ context.Context, fn func(labeled.List)) { fn(nil) }
	if d.cluster != nil {
		watch = d.cluster.source.WatchLabeled
	}
	d.labeled.run(ctx, watch)
}

// labeledFile is the plugin's list of the namespaces and pods whose labels ask for the mesh.
type labeledFile struct {
	pluginFile[labeled.List]

	// previous is the list that the previous process left.
	previous labeled.List
}

func newLabeledFile(stateDir string, retryInterval time.Duration, log *slog.Logger) *labeledFile {
	previous, err := labeled.Read(stateDir)
	if err != nil {
		log.Warn("cannot read the list of labeled namespaces", "error", err,
			"hint", "after a reboot, run `kubectl portolan check` to find plaintext connections")
	}
	return &labeledFile{
		previous: previous,
		path:     labeled.Path(stateDir), isEmpty: func(l labeled.List) bool { return len(l) == 0 }, retryInterval: retryInterval, log: log,
	}
}

// getList implements attach.Config.Labeled.
func (f *labeledFile) getList() labeled.List {
	if list := f.current.Load(); list != nil {
		return *list
	}
	return f.previous
}
