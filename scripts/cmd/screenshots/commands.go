package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/portolan-mesh/portolan/scripts/harness/apiservertest"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/programtest"
	"github.com/portolan-mesh/portolan/scripts/harness/sandbox"
)

const (
	adminSocketFlag = "--admin-socket=/run/portolan/admin.sock"
	tapDuration     = 4 * time.Second
)

// kubectlScript stands in for the kubelet and the mesh's own pods, and passes other requests to the API server.
const kubectlScript = `#!/bin/sh
case "$*" in
*" get nodes "*) echo "$NODE True" ;;
*name=portolan-registrar*) echo "$NODE portolan-registrar-m2v6c" ;;
*" get pods "*name=portolan-dataplane*) echo pod/portolan-dataplane-h5r8d ;;
*" logs "*) cat "$ENVOY_LOG" ;;
*" exec "*) while [ "$1" != -- ]; do shift; done; shift 2; exec "$REGISTRAR" "$@" ` + adminSocketFlag + ` ;;
*) exec "$HYPERKUBE" kubectl "$@" ;;
esac
`

// tools runs the kubectl plugin for the sandbox's cluster.
type tools struct {
	node       *node.Node
	kubeconfig string
	env        []string
}

func newTools(tb testing.TB, plane *controlplane.ControlPlane, n *node.Node) tools {
	tb.Helper()
	dir := tb.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "kubectl"), []byte(kubectlScript), 0o700); err != nil {
		tb.Fatal(err)
	}
	return tools{node: n, kubeconfig: apiservertest.WriteKubeconfig(tb, plane.Server.Admin(), "default"), env: []string{
		"PATH=" + dir + ":" + os.Getenv("PATH"), "HOME=" + dir, "NODE=" + sandbox.Hostname, "ENVOY_LOG=" + n.Envoy.LogPath,
		"REGISTRAR=" + n.Binary("registrar"), "HYPERKUBE=" + programtest.Binary(tb, "HYPERKUBE", "hyperkube"),
	}}
}

func (t tools) newCommand(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, t.node.Binary("kubectl-portolan"), append([]string{"--kubeconfig=" + t.kubeconfig}, args...)...)
	cmd.Env = t.env
	return cmd
}

// listCommands returns the commands by the name of their output. Every caller is explained, so that the names reveal nothing.
func listCommands(s *shop) map[string]string {
	commands := map[string]string{
		"check": "check", "top": "top -n shop --interval=15s", "top-edge": "top -n edge --interval=15s",
		"top-routes": "top -n shop --routes --interval=15s", "top-pods": "top -n shop --by pod --interval=15s",
		"tap": "tap -n shop --slower-than 500ms",
	}
	calls := listCalls()
	for _, w := range listWorkloads() {
		if w.needs != "" {
			calls = append(calls, call{from: w.name, to: w.needs})
		}
		for _, r := range s.deployments[w.name].replicas {
			if w.namespace == "shop" {
				commands["tap"] += " " + r.Spec.Name
			}
		}
	}
	for _, c := range calls {
		name, _, isHTTP := strings.Cut(c.to, "/")
		if from, to := s.deployments[c.from], s.deployments[name]; isHTTP {
			commands["explain-"+c.from+"-"+name] = fmt.Sprintf("explain -n %s %s %s.%s:%d", from.namespace, from.replicas[0].Spec.Name, name, to.namespace, servicePort)
		}
	}
	return commands
}

// writeOutputs writes each command with its output to a file in dir.
func (t tools) writeOutputs(ctx context.Context, commands map[string]string, dir string) error {
	var group errgroup.Group
	group.SetLimit(3)
	for name, line := range commands {
		group.Go(func() error {
			text, err := t.runCommand(ctx, line)
			return errors.Join(err, os.WriteFile(filepath.Join(dir, name+".txt"), []byte(text), 0o644))
		})
	}
	return group.Wait()
}

// lowerPriority keeps a command from delaying the shop's calls, which would look like another incident.
func lowerPriority(cmd *exec.Cmd) {
	cmd.Path, cmd.Args = "/usr/bin/nice", append([]string{"nice", cmd.Path}, cmd.Args[1:]...)
}

// runCommand returns what a terminal shows. An exit status is part of that, and no error.
func (t tools) runCommand(ctx context.Context, line string) (string, error) {
	args := strings.Fields(line)
	program, cmd := "kubectl portolan", t.newCommand(ctx, args...)
	if args[0] == "tap" { // the plugin needs a kubelet for port-forward
		ctx, cancel := context.WithTimeout(ctx, tapDuration)
		defer cancel()
		program, cmd = "registrar", exec.CommandContext(ctx, t.node.Binary("registrar"), append(args, adminSocketFlag)...)
		cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	}
	lowerPriority(cmd)
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		return "", fmt.Errorf("run %s: %w", line, err)
	}
	return fmt.Sprintf("$ %s %s\n%s(%s)\n", program, line, out, cmd.ProcessState), nil
}
