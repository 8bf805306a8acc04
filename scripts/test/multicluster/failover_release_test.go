package multicluster

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	"github.com/portolan-mesh/portolan/api/peer/v1alpha1"
	"github.com/portolan-mesh/portolan/scripts/harness/meshes"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
	"github.com/portolan-mesh/portolan/scripts/lab"
)

// A machine with the latest release imports a Kubernetes Service, and calls it. Its session survives the offer,
// and the changes of READY when the Service loses its pods and gets new ones.
func (s stores) checkLatestReleaseAsPeer(t *testing.T) {
	a, bin := s.a, t.TempDir()
	release := filepath.Join(a.Root, "bin", repo.LatestRelease())
	nodetest.LinkBin(t, bin, map[string]string{"registrar": filepath.Join(release, "registrar"), "portolan": filepath.Join(release, "portolan")})
	m := a.startMachine(t, "mesh-c.example", bin)
	client, err := m.AddPod(t.Context(), node.PodSpec{Name: "client", Annotations: map[string]string{"endpoint.aether.io/ports": "none"}})
	if err != nil {
		t.Fatal(err)
	}
	roots, err := m.Registrar(t.Context(), "federation", "roots")
	if err != nil {
		t.Fatal(err)
	}
	spec := v1alpha1.FederationPeerSpec{TrustDomain: "mesh-c.example", Roots: roots, Session: &v1alpha1.Session{}}
	a.applyPeer(t, "mesh-c", spec)
	if err := m.Federate(federationv1alpha1.Config{Peers: []federationv1alpha1.Peer{{
		Name: a.name, TrustDomain: a.name + ".example", Roots: a.readRoots(t), Addresses: []string{a.nodeAddress()},
		Session: &federationv1alpha1.Session{Address: a.readSessionAddress(t)},
	}}}); err != nil {
		t.Fatal(err)
	}
	session := wait.Output(t, waitTimeout, func() string { return describeSession(t, m) }, `^synced since .*`)

	// await waits until mesh-a has an accepted offer with the wanted readiness, and a request gets the wanted response.
	await := func(wantReady bool, want string) {
		t.Helper()
		wait.Within(t, waitTimeout, func() string {
			status := a.kubectl(t, "", "-n", lab.MeshNamespace, "get", "federationpeer", "mesh-c", "-o", "jsonpath={.status.services}")
			if !strings.Contains(status, "accepted") || strings.Contains(status, "no ready pod") == wantReady {
				return fmt.Sprintf("mesh-a reports %s, want an accepted offer that is ready: %t", status, wantReady)
			}
			if got, err := client.Curl(t.Context(), "http://payments.store.svc.mesh-a.example/"); err != nil || !strings.HasPrefix(got.String(), want) {
				return fmt.Sprintf("the machine got %s (%v), want %s", got, err, want)
			}
			return ""
		})
	}
	spec.Exports = []v1alpha1.Export{{Service: "payments.store.svc"}}
	a.applyPeer(t, "mesh-c", spec)
	await(true, remoteHTTP)
	a.scalePayments(t, 0)
	await(false, "503")
	a.scalePayments(t, 2)
	await(true, remoteHTTP)
	if got := describeSession(t, m); got != session {
		t.Errorf("the session was %s, and is now %s", session, got)
	}
}

// describeSession returns the state of a machine's only session, and when it entered that state.
func describeSession(t *testing.T, m *meshes.Mesh) string {
	t.Helper()
	var status struct {
		Federation struct {
			Peers []struct{ Session struct{ State, Since string } }
		}
	}
	out, err := m.Registrar(t.Context(), "status", "-o", "json")
	if err == nil {
		err = json.Unmarshal([]byte(out), &status)
	}
	if err != nil || len(status.Federation.Peers) != 1 {
		return fmt.Sprintf("unknown (%v): %s", err, out)
	}
	session := status.Federation.Peers[0].Session
	return session.State + " since " + session.Since
}
