package kubectl_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
)

// newCluster returns a cluster with a shell script in place of kubectl.
func newCluster(t *testing.T, script string) *kubectl.Cluster {
	t.Helper()
	path := filepath.Join(t.TempDir(), "kubectl")
	if err := os.WriteFile(path, []byte("#!/bin/sh\n"+script), 0o700); err != nil {
		t.Fatal(err)
	}
	return &kubectl.Cluster{Program: path, Kubeconfig: "/the/config", Namespace: "mesh"}
}

// The output of a command that fails in a pod is kept, with its exit status and report.
func TestAsk(t *testing.T) {
	c := newCluster(t, `
case "$*" in
"--kubeconfig=/the/config get pods -n mesh "*) printf 'node1 registrar-a\n' ;;
"--kubeconfig=/the/config exec -n mesh registrar-a -c registrar -- registrar status") echo "not ready"; echo "registrar: no Envoy" >&2; echo "command terminated with exit code 2" >&2; exit 2 ;;
*) echo "unexpected: $*" >&2; exit 9 ;;
esac`)
	out, err := c.AskPod(t.Context(), "registrar-a", "status")
	exit, ok := errors.AsType[*kubectl.ExitError](err)
	if !ok || exit.Status != 2 || exit.Report != "no Envoy" || out != "not ready\n" {
		t.Errorf("got %q, %v", out, err)
	}
	if _, err := c.FindRegistrar(t.Context(), "node2"); err == nil || !strings.Contains(err.Error(), `no registrar runs on node2: kubectl -n mesh get pods -o wide --field-selector spec.nodeName=node2; registrars run on ["node1"]`) {
		t.Errorf("a node without a registrar: %v", err)
	}
}

// A node that is down is not queried, although its registrar counts as running. A node whose state the user may not
// read is queried.
func TestAskNodeDown(t *testing.T) {
	c := newCluster(t, `
case "$*" in
*" get node node1 "*) printf Unknown ;;
*" get node "*) echo "Error from server (Forbidden)" >&2; exit 1 ;;
*" get pods "*) printf 'node1 registrar-a\nnode2 registrar-b\n' ;;
esac`)
	if out, err := c.FindRegistrar(t.Context(), "node1"); out != "" || err == nil || err.Error() != "node1 or its kubelet is down: kubectl describe node node1" {
		t.Errorf("a node that is down: %q, %v", out, err)
	}
	if out, err := c.FindRegistrar(t.Context(), "node2"); out != "registrar-b" || err != nil {
		t.Errorf("a node that cannot be read: %q, %v", out, err)
	}
}

// A query to a registrar that does not respond times out.
func TestTimeout(t *testing.T) {
	c := newCluster(t, "exec sleep 1000")
	c.Timeout = time.Millisecond
	if _, err := c.AskPod(t.Context(), "registrar-a", "status"); err == nil || err.Error() != "no response within 1ms: raise --request-timeout, or see kubectl -n mesh describe pod registrar-a" {
		t.Errorf("got %v", err)
	}
}

// A node that is down has no registrar to query, although its pod counts as running.
func TestNodes(t *testing.T) {
	c := newCluster(t, `
case "$*" in
*" get nodes "*) printf 'node1 True\nnode2 Unknown\nnode3 False\nnode4 True\n' ;;
*" get pods "*) printf 'node1 registrar-a\nnode2 registrar-b\nnode3 registrar-c\n' ;;
esac`)
	nodes, err := c.Nodes(t.Context())
	want := []kubectl.Node{
		{Name: "node1", Registrar: "registrar-a"},
		{Name: "node2", Problem: "node2 or its kubelet is down: kubectl describe node node2", Fix: "kubectl describe node node2", IsDown: true},
		{Name: "node3", Registrar: "registrar-c"},
		{Name: "node4", Problem: "no registrar runs on node4: kubectl -n mesh get pods -o wide --field-selector spec.nodeName=node4", Fix: "kubectl -n mesh get pods -o wide --field-selector spec.nodeName=node4"},
	}
	if diff := cmp.Diff(want, nodes); err != nil || diff != "" {
		t.Errorf("%v, -want +got:\n%s", err, diff)
	}
}

// Without kubectl the error names the program.
func TestWithoutKubectl(t *testing.T) {
	c := &kubectl.Cluster{Program: filepath.Join(t.TempDir(), "kubectl")}
	if _, err := c.Nodes(t.Context()); err == nil || !strings.Contains(err.Error(), "run kubectl: ") || !strings.Contains(err.Error(), c.Program) {
		t.Errorf("got %v", err)
	}
}
