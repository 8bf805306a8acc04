package multicluster

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/peer/v1alpha1"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/lab"
)

const (
	// waitTimeout limits every wait. A passing test never reaches it.
	waitTimeout = 90 * time.Second
)

// cluster is a lab with a mesh.
type cluster struct {
	lab.Lab
	// name is the mesh's peer name in the other mesh. Its domain is name.example.
	name string
}

// startClusters starts mesh-a and mesh-b, and connects their nodes. With keep, it uses clusters that already run, and leaves
// them running.
func startClusters(t *testing.T, keep bool) (a, b cluster) {
	t.Helper()
	a, b = newCluster("mesh-a", "10.200.0"), newCluster("mesh-b", "10.210.0")
	if keep && a.isRunning() && b.isRunning() {
		return a, b
	}
	a.start(t, keep)
	b.start(t, keep)
	if err := a.Run(t.Context(), a.Script(), "join", b.Dir); err != nil {
		t.Fatal(err)
	}
	a.kubectl(t, "", "-n", lab.MeshNamespace, "expose", "deployment", "portolan-federation", "--type=NodePort", "--port=15444")
	return a, b
}

// newCluster returns the cluster with the manifests in the directory of the same name.
func newCluster(name, net string) cluster {
	return cluster{
		name: name,
		Dir:  "/tmp/portolan-" + name, Root: repo.Path("."), Nodes: 1, Log: os.Stdout, Net: net, Manifests: "scripts/test/multicluster/" + name,
	}
}

func (c cluster) isRunning() bool {
	_, err := os.Stat(filepath.Join(c.Dir, "pid"))
	return err == nil
}

// start starts the cluster. Unless keep is set, the cluster is stopped when the test ends, after a state dump if the test
// has failed.
func (c cluster) start(t *testing.T, keep bool) {
	t.Helper()
	if c.isRunning() {
		t.Fatalf("a lab runs in %s: stop it (LAB=%[1]s scripts/lab/lab.sh down)", c.Dir)
	}
	t.Cleanup(func() {
		if keep {
			return
		}
		if t.Failed() {
			c.Dump(t.Context(), "clusters", c.name)
		}
		if err := c.Down(t.Context()); err != nil {
			t.Error(err)
		}
	})
	if err := c.Up(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := c.InstallGatewayAPI(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := c.Install(t.Context()); err != nil {
		t.Fatal(err)
	}
	c.kubectl(t, "", "-n", lab.MeshNamespace, "rollout", "status", "--timeout=120s", "deployment/portolan-federation")
}

// readSessionAddress returns the address at which mesh-a accepts sessions.
func (c cluster) readSessionAddress(t *testing.T) string {
	t.Helper()
	return c.nodeAddress() + ":" + c.kubectl(t, "", "-n", lab.MeshNamespace, "get", "service", "portolan-federation", "-o", "jsonpath={.spec.ports[0].nodePort}")
}

// nodeAddress returns the address of the cluster's node.
func (c cluster) nodeAddress() string { return c.Net + ".1" }

// tryKubectl runs kubectl as administrator with this standard input, and returns its output, even after an error.
func (c cluster) tryKubectl(ctx context.Context, input string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*waitTimeout)
	defer cancel()
	cmd := c.Command(ctx, append([]string{c.Script(), "kubectl"}, args...)...)
	var stdout, stderr bytes.Buffer
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(input), &stdout, &stderr
	if err := cmd.Run(); err != nil {
		return stdout.String(), fmt.Errorf("%s: kubectl %s: %w: %s%s", c.name, strings.Join(args, " "), err, stdout.String(), stderr.String())
	}
	return strings.TrimSpace(stdout.String()), nil
}

// kubectl is tryKubectl for commands that must succeed.
func (c cluster) kubectl(t *testing.T, input string, args ...string) string {
	t.Helper()
	out, err := c.tryKubectl(t.Context(), input, args...)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// readRoots returns the root certificates with which other meshes verify this mesh.
func (c cluster) readRoots(t *testing.T) string {
	t.Helper()
	return c.kubectl(t, "", "-n", lab.MeshNamespace, "get", "configmap", "portolan-roots", "-o", `jsonpath={.data.roots\.pem}`)
}

// peerWith creates or replaces the FederationPeer for another cluster. It fills in that cluster's identity and
// addresses.
func (c cluster) peerWith(t *testing.T, other cluster, spec v1alpha1.FederationPeerSpec) {
	t.Helper()
	spec.TrustDomain, spec.Roots = other.name+".example", other.readRoots(t)
	spec.Addresses = []v1alpha1.Text{v1alpha1.Text(other.nodeAddress())}
	c.applyPeer(t, other.name, spec)
}

// applyPeer creates or replaces a FederationPeer.
func (c cluster) applyPeer(t *testing.T, name string, spec v1alpha1.FederationPeerSpec) {
	t.Helper()
	object, err := json.Marshal(map[string]any{
		"apiVersion": v1alpha1.GroupVersion().String(), "kind": v1alpha1.PeerKind,
		"metadata": map[string]any{"name": name, "namespace": lab.MeshNamespace}, "spec": spec,
	})
	if err != nil {
		t.Fatal(err)
	}
	c.kubectl(t, string(object), "apply", "--server-side", "--force-conflicts", "-f", "-")
}

// runPodserver runs a podserver command in the cluster's client, and decodes its output into the value into.
func (c cluster) runPodserver(ctx context.Context, into any, args ...string) error {
	out, err := c.tryKubectl(ctx, "", append([]string{"-n", "shop", "exec", "daemonset/client", "--", "/usr/local/bin/podserver"}, args...)...)
	if json.Unmarshal([]byte(out), into) != nil {
		return fmt.Errorf("podserver printed %q: %w", out, err)
	}
	return nil
}
