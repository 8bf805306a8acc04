package collect

import (
	"context"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
)

// callFactsTimeout keeps an Envoy that hangs from delaying the other checks past the kubectl plugin's timeout.
const callFactsTimeout = 5 * time.Second

func (c *Check) collectCallFacts(ctx context.Context) check.CallFacts {
	ctx, cancel := context.WithTimeout(ctx, callFactsTimeout)
	defer cancel()
	f := check.CallFacts{Callers: map[string]bool{}}
	f.Recent, f.Err = c.src.Counters.recent.List(ctx)
	for _, p := range c.src.Pods.Pods() {
		f.Callers[p.Namespace+"/"+p.Service.Name], f.Callers[p.Namespace+"/"+p.Services.Name] = true, true
	}
	return f
}
