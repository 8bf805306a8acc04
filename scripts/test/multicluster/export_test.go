package multicluster

import (
	"strings"
	"syscall"
	"testing"

	"github.com/portolan-mesh/portolan/api/peer/v1alpha1"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
	"github.com/portolan-mesh/portolan/scripts/lab"
)

// checkExportWaitsForNode exports the withdrawn port 9090 of payments again while the node's registrar is stopped. The peer
// learns of the port only after the node has opened it.
func (c cluster) checkExportWaitsForNode(t *testing.T, peer cluster) {
	t.Helper()
	listPorts := func() string {
		return peer.kubectl(t, "", "-n", lab.MeshNamespace, "get", "importedservice", c.name+".payments.shop", "-o", "jsonpath={.spec.ports}")
	}
	// The ingress closes the port before the peer learns of the withdrawal, so a failed call does not show that it has.
	wait.Until(t, "the peer's import lacks the withdrawn port", func() bool { return !strings.Contains(listPorts(), "9090") })
	pid, err := findProcess(func(args string) bool {
		return strings.HasPrefix(args, "/usr/local/bin/registrar run ") && strings.Contains(args, " --mesh-domain="+c.name+".example ")
	})
	if err == nil {
		err = syscall.Kill(pid, syscall.SIGSTOP)
	}
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = syscall.Kill(pid, syscall.SIGCONT) }()
	c.peerWith(t, peer, v1alpha1.FederationPeerSpec{Session: &v1alpha1.Session{}, Exports: []v1alpha1.Export{{Service: "payments.shop"}}})
	wait.For(t, func() string {
		problems := c.kubectl(t, "", "-n", lab.MeshNamespace, "get", "federationpeer", peer.name, "-o", "jsonpath={.status.services[*].problems}")
		if strings.Contains(problems, "no response from the registrar's metrics port on "+c.nodeAddress()) {
			return ""
		}
		if ports := listPorts(); strings.Contains(ports, "9090") {
			t.Fatalf("the ports %s were offered although the node had not opened them", ports)
		}
		return "the status does not name the node: " + problems
	})
	if err := syscall.Kill(pid, syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	peer.awaitResponse(t, c.name, 9090, "200 "+c.name+":9090")
	if log := c.kubectl(t, "", "-n", lab.MeshNamespace, "logs", c.leaseHolder(t)); strings.Contains(log, "a port is not open") {
		t.Errorf("the node never confirmed a port:\n%s", log)
	}
}
