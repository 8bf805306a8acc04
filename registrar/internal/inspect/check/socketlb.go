package check

import (
	"fmt"
	"net/netip"
)

// SocketLBTest is the result of a connection to a Service's address from a network namespace like a pod's.
type SocketLBTest struct {
	// Service is the Service's namespace/name.
	Service string
	Address netip.AddrPort
	// Replaced is true if the kernel sent the connection to another address.
	Replaced bool
	// Err is why the test could not run.
	Err error
}

func checkSocketLB(f NodeFacts) *Result {
	switch t := f.SocketLB; {
	case t.Err != nil:
		return reportWarnings(Finding{Cause: "not tested", Detail: t.Err.Error()})
	case t.Replaced:
		return reportWarnings(Finding{
			Cause: fmt.Sprintf("outside the node's network namespace, the kernel replaces %s (Service %s) before the mesh sees the connection, "+
				"so calls to Services become raw TCP calls to pod IPs", t.Address, t.Service),
			Fix: "with Cilium, set socketLB.hostNamespaceOnly=true (bpf-lb-sock-hostns-only) and restart its agents; " +
				"with Calico's eBPF data plane, disable bpfConnectTimeLoadBalancing",
		})
	}
	return nil
}
