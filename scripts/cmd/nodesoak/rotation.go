package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/portolan-mesh/portolan/scripts/harness/apiservertest"
	"github.com/portolan-mesh/portolan/scripts/harness/programtest"
	"github.com/portolan-mesh/portolan/scripts/harness/sandbox"
)

const (
	meshNamespace = "portolan-system"
	// rotationTimeout allows for restarts of the node's processes during a rotation.
	rotationTimeout = "5m"
)

// kubectlScript stands in for the kubelet, which would list the registrar's pod and run commands in it.
const kubectlScript = `#!/bin/sh
case "$*" in
*" get nodes "*) echo "$NODE True" ;;
*" get pods "*) echo "$NODE registrar" ;;
*" exec "*) while [ "$1" != -- ]; do shift; done; shift 2; exec "$REGISTRAR" "$@" --admin-socket=/run/portolan/admin.sock ;;
*) exec "$HYPERKUBE" kubectl "$@" ;;
esac
`

// rotator replaces the CA with `kubectl portolan ca rotate`.
type rotator struct {
	cluster            cluster
	plugin, kubeconfig string
	env                []string
}

func newRotator(c cluster, bin string) (rotator, error) {
	dir := c.tb.TempDir()
	return rotator{
		cluster: c, plugin: filepath.Join(bin, "kubectl-portolan"), kubeconfig: apiservertest.WriteKubeconfig(c.tb, c.Server.Admin(), meshNamespace),
		env: []string{
			"PATH=" + dir + ":" + os.Getenv("PATH"), "HOME=" + dir, "NODE=" + sandbox.Hostname,
			"REGISTRAR=" + filepath.Join(bin, "registrar"), "HYPERKUBE=" + programtest.Binary(c.tb, "HYPERKUBE", "hyperkube"),
		},
	}, os.WriteFile(filepath.Join(dir, "kubectl"), []byte(kubectlScript), 0o700)
}

// rotate returns an error unless the mesh ends up with only a new root.
func (r rotator) rotate(ctx context.Context) error {
	before, err := r.readRoots(ctx)
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, r.plugin, "--kubeconfig="+r.kubeconfig, "ca", "rotate", "--timeout="+rotationTimeout)
	cmd.Env = r.env
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("ca rotate: %w:\n%s", err, out)
	}
	after, err := r.readRoots(ctx)
	if err == nil && (after == "" || strings.Contains(after, before)) {
		err = fmt.Errorf("ca rotate has succeeded, but has not replaced the root:\n%s", after)
	}
	return err
}

func (r rotator) readRoots(ctx context.Context) (string, error) {
	published, err := r.cluster.Client.CoreV1().ConfigMaps(meshNamespace).Get(ctx, "portolan-roots", metav1.GetOptions{})
	if err != nil {
		return "", err
	}
	return published.Data["roots.pem"], nil
}
