package collect

import (
	"net/netip"
	"os"
	"testing"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/sandbox"
)

func TestMain(m *testing.M) { os.Exit(sandbox.Run(m.Run)) }

// newPod returns a pod of the payments service.
func newPod(id, address string) model.Pod {
	return model.Pod{
		Key: model.AttachmentKey{ContainerID: id, IfName: "eth0"}, Addresses: []netip.Addr{netip.MustParseAddr(address)},
		Namespace: "default", Name: "payments-" + id, Service: model.ServiceKey{Namespace: "default", Name: "payments"},
	}
}

// newRecord returns a pod's record with one healthy port.
func newRecord(p model.Pod) model.Endpoint {
	return model.Endpoint{
		UID: p.Key.String(), Service: p.Service, Addresses: p.Addresses,
		Ports: []model.PortStatus{{Number: 8080, Protocol: port.HTTP, Health: model.Healthy}},
	}
}
