package federator

import (
	"context"
	"fmt"
	"net"
	"net/netip"

	"github.com/portolan-mesh/portolan/registrar/internal/federation"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/registry"
)

// NoCleartext explains why a configuration cannot allow cleartext callers if the cluster's signer issues the
// certificates. It does not suggest SPIRE, with which FederationPeers do not work.
const NoCleartext = "the cluster's signer issues certificates only for pods, and the ingress is not a pod; remove the field, so that the peer calls with TLS"

// ResolveHost resolves the hostname of a peer's ingress or of the cluster's nodes.
func ResolveHost(ctx context.Context, host string) ([]netip.Addr, error) {
	return net.DefaultResolver.LookupNetIP(ctx, "ip", host)
}

// NewSessionListener returns a function that opens the port on which other meshes start sessions.
func NewSessionListener(address string) func(ctx context.Context) (net.Listener, error) {
	return func(ctx context.Context) (net.Listener, error) {
		l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", address)
		if err != nil {
			return nil, fmt.Errorf("--federation-address %s: %w; use a free address", address, err)
		}
		return l, nil
	}
}

// ForwardEvent passes a registry event to the federation, because pods can export their service by annotation.
func ForwardEvent(a *federation.Annotated, e registry.Event) {
	switch e.Kind {
	case registry.Upsert:
		a.PodChanged(e.Endpoint)
	case registry.Delete:
		a.PodGone(e.UID)
	case registry.Complete:
		a.PodsKnown()
	}
}
