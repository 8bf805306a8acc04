package daemon

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/host/atomicfile"
)

// pluginList is the content of a pluginFile.
type pluginList interface{ Encode() ([]byte, error) }

// pluginFile keeps a file up to date that the plugin reads while no registrar runs.
type pluginFile[L pluginList] struct {
	path string
	// isEmpty selects the lists for which the file is removed.
	isEmpty       func(L) bool
	retryInterval time.Duration
	log           *slog.Logger
	// current is nil until the Kubernetes API has listed the namespaces and this node's pods.
	current atomic.Pointer[L]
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
