package cli

import (
	"context"
	"fmt"
	"io"
	"sync"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/descriptors"
)

// shareSockets lets the registrar find the connections of the Envoy with this admin socket, until stop is called. The drain
// does not depend on that, so a failure is only printed.
func shareSockets(ctx context.Context, admin string, errOut io.Writer) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var sharing sync.WaitGroup
	sharing.Go(func() {
		if err := descriptors.Share(ctx, admin); err != nil {
			fmt.Fprintf(errOut, "the registrar may not find this Envoy's connections: %v\n", err)
		}
	})
	return func() {
		cancel()
		sharing.Wait()
	}
}
