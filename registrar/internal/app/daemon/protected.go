package daemon

import (
	"context"
	"log/slog"
	"time"

	"github.com/portolan-mesh/portolan/api/cni/protected"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
)

// maintainProtected keeps the file up to date until ctx is canceled. Without Kubernetes there are no Namespaces, and
// the plugin sees each pod's annotations.
func (d *daemon) maintainProtected(ctx context.Context) {
	watch := func(_ context.Context, fn func(protected.List)) { fn(nil) }
	if d.cluster != nil {
		watch = d.cluster.source.WatchProtected
	}
	d.protected.run(ctx, watch)
}

// protectedFile is the plugin's list of the namespaces and pods with an access rule.
type protectedFile struct {
	pluginFile[protected.List]

	stateDir string
}

func newProtectedFile(stateDir string, retryInterval time.Duration, log *slog.Logger) *protectedFile {
	return &protectedFile{
		stateDir: stateDir,
		path:     protected.Path(stateDir), isEmpty: func(l protected.List) bool { return len(l) == 0 }, retryInterval: retryInterval, log: log,
	}
}

// covers implements attach.Config.IsProtected. Until the current list is known, it uses the previous process's file.
func (p *protectedFile) covers(req *cniv1.AddRequest) bool {
	if list := p.current.Load(); list != nil {
		return list.Covers(req)
	}
	list, err := protected.Read(p.stateDir)
	return err != nil || list.Covers(req)
}
