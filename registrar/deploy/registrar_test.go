package deploy_test

import (
	"fmt"
	"log/slog"
	"net/netip"
	"path/filepath"
	"strings"
	"testing"

	"k8s.io/client-go/rest"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/host/state"
	registrykubernetes "github.com/portolan-mesh/portolan/registrar/internal/mesh/registry/kubernetes"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// openRegistry starts the part of a node's registrar that writes ServiceEndpoints.
func openRegistry(t *testing.T, config *rest.Config, node string) *registrykubernetes.Backend {
	t.Helper()
	log := slog.New(slog.DiscardHandler)
	db, _, err := state.Open(filepath.Join(t.TempDir(), "state.db"), log)
	if err != nil {
		t.Fatal(err)
	}
	b, err := registrykubernetes.Open(registrykubernetes.Options{
		Config: config, Node: node, TrustDomain: "aether.internal", DB: db, Log: log, MeshName: model.ServiceKey.String,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = b.Close(), db.Close() })
	return b
}

// healthyPod returns the record of a pod in the namespace shop. Each pod needs a unique number.
func healthyPod(node, service string, number int) model.Endpoint {
	uid := strings.Repeat(fmt.Sprintf("a%d", number), 32)
	return model.Endpoint{
		UID: uid + "-eth0", Generation: 1, Service: model.ServiceKey{Namespace: "shop", Name: service},
		Identity:  model.Identity{TrustDomain: "aether.internal", Namespace: "shop", Account: service},
		Addresses: []netip.Addr{netip.AddrFrom4([4]byte{10, 1, 0, byte(2 + number)})}, Default: 8080, Weight: 1,
		PodName: fmt.Sprintf("%s-%d", service, number), PodUID: fmt.Sprintf("4c0b6ad5-0000-4000-8000-%012d", number), Node: node, ContainerID: uid,
		Ports: []model.PortStatus{
			{Number: 5432, Protocol: port.TCP, Health: model.Healthy}, {Number: 8080, Protocol: port.HTTP, Health: model.Healthy},
		},
	}
}
