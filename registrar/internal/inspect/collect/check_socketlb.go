package collect

import (
	"context"
	"net/netip"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/host/socketlb"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
)

// socketLBTimeout limits a connection that normally fails immediately. With the other checks, it must stay below the
// kubectl plugin's timeout.
const socketLBTimeout = 2 * time.Second

// testSocketLB tests the first port with an endpoint among the Services that the mesh carries.
func testSocketLB(ctx context.Context, services []status.KubeService) check.SocketLBTest {
	ctx, cancel := context.WithTimeout(ctx, socketLBTimeout)
	defer cancel()
	for _, s := range services {
		for _, p := range s.Ports {
			if s.Carried && len(s.ClusterIPs) > 0 && p.Endpoints > 0 {
				test := check.SocketLBTest{Service: s.Service, Address: netip.AddrPortFrom(s.ClusterIPs[0], p.Port)}
				test.Replaced, test.Err = socketlb.Detect(ctx, test.Address)
				return test
			}
		}
	}
	return check.SocketLBTest{}
}
