package main

import (
	"os"
	"testing"

	"github.com/containernetworking/cni/pkg/types"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/cni/protected"
	"github.com/portolan-mesh/portolan/api/cni/v1/cnitest"
)

func (n *node) writeProtected(text string) {
	n.t.Helper()
	if err := os.WriteFile(protected.Path(n.stateDir), []byte(text), 0o600); err != nil {
		n.t.Fatal(err)
	}
}

// Without a registrar, a pod that may have an access rule fails with code 11 and leaves nothing. Other pods start.
func TestProtectedPodWithoutRegistrar(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		file            string
		annotations     map[string]string
		bypassed, waits bool
	}{
		"its namespace has a rule":  {file: `["shop"]`, annotations: plain, waits: true},
		"it has a rule":             {file: `[]`, annotations: map[string]string{annotation.KeyStrict: "true"}, waits: true},
		"no annotations are passed": {file: `["shop/web-0"]`, waits: true},
		"the file is damaged":       {file: `["sh`, annotations: plain, waits: true},
		"another namespace":         {file: `["vault"]`, annotations: plain},
		"it opts out":               {file: `["shop"]`, annotations: out},
		"it is bypassed":            {file: `["sh`, annotations: plain, bypassed: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := newNodeWithout(t)
			n.shortenTimeout()
			n.writeProtected(tt.file)
			if tt.bypassed {
				n.conf["bypassNamespaces"] = []string{"shop"}
			}
			if !tt.waits {
				n.mustAdd("c1", tt.annotations)
				return
			}
			pod := newPod(t)
			_, err := n.add(sandboxOf("c1", pod.Path, tt.annotations))
			wantCode(t, err, types.ErrTryAgainLater, "registrar")
			n.wantNothing(pod)
		})
	}
}

// The registrar has the last word: it can let a pod of a protected namespace start outside the mesh, and hold back a pod
// that the file does not list yet.
func TestProtectedPodWithRegistrar(t *testing.T) {
	t.Parallel()
	n := newNode(t, cnitest.Behavior{})
	n.writeProtected(`["shop"]`)
	n.mustAdd("c1", plain)

	n = newNode(t, failEveryAdd(status.Error(codes.Aborted, "Envoy is not connected")))
	pod := newPod(t)
	_, err := n.add(sandboxOf("c1", pod.Path, plain))
	wantCode(t, err, types.ErrTryAgainLater, "Envoy is not connected")
	n.wantNothing(pod)
}

// A pod of a protected namespace that stays outside the mesh starts even if its addresses are not in its network namespace.
func TestProtectedPodWithAddressOfAnother(t *testing.T) {
	t.Parallel()
	n := newNode(t, cnitest.Behavior{})
	n.writeProtected(`["shop"]`)
	env := commandEnv("ADD", "c1", newPod(t).Path)
	env["CNI_ARGS"] = "IgnoreUnknown=1;K8S_POD_NAMESPACE=shop;K8S_POD_NAME=web-0"
	if stdout, code := n.runPlugin(env, n.buildStdin(foreignResultFields(plain))); code != 0 {
		t.Errorf("exit code %d: %s", code, stdout)
	}
}
