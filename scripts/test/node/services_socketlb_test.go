package node

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/cgrouptest"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// checkSocketLoadBalancing checks that check warns of a socket load balancer that replaces a carried Service's address,
// and names Cilium's setting. It stops the registrar.
func (c *cluster) checkSocketLoadBalancing(t *testing.T) {
	t.Helper()
	server := c.addServer(t, "blog-1")
	address := netip.MustParseAddrPort(c.addService(t, "blog", server).Address(80)) // check tests the first Service by name
	listFindings := func() string {
		return fmt.Sprint(nodetest.QueryRegistrar[[]struct {
			Found    string
			Warnings []string
		}](t, c.node, "check"))
	}
	wait.Until(t, "the mesh carries the Service", func() bool { return strings.Contains(listFindings(), "2 of 2 carried") })
	if got := listFindings(); strings.Contains(got, "socketLB") || strings.Contains(got, "not tested: ") {
		t.Errorf("without a socket load balancer: %s", got)
	}

	cgroup := cgrouptest.Create(t, cgrouptest.Balancer{Service: address.Addr(), Endpoint: server.IP()})
	defer func() { must(t, c.node.Registrar.Stop(t.Context())) }() // so that the cgroup can be removed
	must(t, os.WriteFile(filepath.Join(cgroup, "cgroup.procs"), []byte(strconv.Itoa(c.node.Registrar.Pid())), 0))
	if got := listFindings(); !strings.Contains(got, address.String()+" (Service shop/blog)") || !strings.Contains(got, "socketLB.hostNamespaceOnly=true") {
		t.Errorf("with a socket load balancer: %s", got)
	}
}
