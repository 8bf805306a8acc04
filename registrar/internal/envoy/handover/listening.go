package handover

import (
	"context"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/admin"
)

// IsListening reports whether the Envoy with this admin socket still accepts connections. It needs no registrar.
func IsListening(ctx context.Context, path string) (bool, error) {
	sockets, err := countSockets(ctx, admin.Socket(path))
	return sockets > 0, err
}
