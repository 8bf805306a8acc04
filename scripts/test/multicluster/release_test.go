package multicluster

import (
	"path/filepath"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/lab"
)

// checkRollback rolls the cluster's registrar back to the latest release and upgrades it again. Calls in both directions work
// after each step, and no import changes.
func (c cluster) checkRollback(t *testing.T, peer cluster) {
	t.Helper()
	before := c.listImports(t)
	c.installLatestRegistrar(t)
	c.callByPort(t, peer)
	peer.callByPort(t, c)
	c.runRollout(t, "undo", "daemonset/portolan-registrar")
	c.callByPort(t, peer)
	peer.callByPort(t, c)
	if after := c.listImports(t); after != before {
		t.Errorf("the imports changed from %s to %s", before, after)
	}
}

// installLatestRegistrar replaces the cluster's registrar with the latest release's registrar.
func (c cluster) installLatestRegistrar(t *testing.T) {
	t.Helper()
	image, release := "portolan/registrar:previous", filepath.Join(c.Root, "bin", repo.LatestRelease())
	if err := c.Run(t.Context(), c.Script(), "load", image, filepath.Join(release, "registrar"), filepath.Join(release, "portolan")); err != nil {
		t.Fatal(err)
	}
	c.kubectl(t, "", "-n", lab.MeshNamespace, "set", "image", "daemonset/portolan-registrar", "registrar="+image)
	c.runRollout(t, "status", "daemonset/portolan-registrar")
}

// runRollout runs a `kubectl rollout` command and waits until the rollout is complete.
func (c cluster) runRollout(t *testing.T, command string, objects ...string) {
	t.Helper()
	if command != "status" {
		c.kubectl(t, "", append([]string{"-n", lab.MeshNamespace, "rollout", command}, objects...)...)
	}
	for _, o := range objects {
		c.kubectl(t, "", "-n", lab.MeshNamespace, "rollout", "status", "--timeout=120s", o)
	}
}
