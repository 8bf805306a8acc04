package daemon

import (
	"context"

	kubeclient "github.com/portolan-mesh/portolan/registrar/internal/kube/client"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/registry"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/registry/embedded"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/registry/kubernetes"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// The backends of --registry.
const (
	backendEmbedded   = "embedded"
	backendKubernetes = "kubernetes"
)

// backend is the part of a registry that the daemon uses.
type backend interface {
	registry.Backend
	// AwaitStored waits until other nodes can read a record that was published.
	AwaitStored(ctx context.Context, uid string) error
	// Health returns the registry's current problem and its fix, or nil if the registry is healthy.
	Health() error
	Stats() embedded.Stats
	// Snapshot returns copies of all records.
	Snapshot() []model.Endpoint
	Close() error
}

// openRegistry opens the backend that --registry selects.
func (d *daemon) openRegistry() (backend, error) {
	log := d.componentLogger("registry")
	if d.cfg.Registry == backendEmbedded {
		return embedded.Open(embedded.Options{DB: d.db, TrustDomain: d.cfg.Mesh.TrustDomain, MeshName: d.meshName, Log: log})
	}
	config, err := kubeclient.LoadConfig(d.cfg.Cluster.Kubeconfig)
	if err != nil {
		return nil, err
	}
	return kubernetes.Open(kubernetes.Options{
		Config: config, Node: d.cfg.Mesh.Node, TrustDomain: d.cfg.Mesh.TrustDomain, DB: d.db, MeshName: d.meshName,
		ServiceRanges: d.capture.VIPRanges, Leaving: d.isUninstalling, Log: log, Metrics: d.metrics,
	})
}
