package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/scripts/bench/internal/handwritten"
	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
	"github.com/portolan-mesh/portolan/scripts/lab"
)

// handwrittenEnvoys are two Envoys with a hand-written configuration, one on each node.
type handwrittenEnvoys struct {
	dir  string
	cmds []*exec.Cmd // lab.sh; the Envoys are its children
	pids []int       // of the Envoys
}

// startHandwrittenEnvoys starts the Envoys. It does not wait until they serve.
func (r *rig) startHandwrittenEnvoys(ctx context.Context, client, server *corev1.Pod, workers int) (_ *handwrittenEnvoys, err error) {
	h := &handwrittenEnvoys{}
	defer func() {
		if err != nil {
			err = errors.Join(err, h.stop())
		}
	}()
	if h.dir, err = os.MkdirTemp("", "portolan-handwritten-"); err != nil { // both nodes share the machine's /tmp
		return h, err
	}
	if err := handwritten.WriteCertificates(h.dir); err != nil {
		return h, err
	}
	clientNetns, _, err := r.findPod(ctx, readerNode, client)
	if err != nil {
		return h, err
	}
	serverNetns, ip, err := r.findPod(ctx, writerNode, server)
	if err != nil {
		return h, err
	}
	for node, config := range map[int]handwritten.Config{
		readerNode: {Dir: h.dir, ClientNetns: clientNetns, ServerIP: ip},
		writerNode: {Dir: h.dir, ServerNetns: serverNetns},
	} {
		if err := h.start(ctx, r, node, workers, config); err != nil {
			return h, err
		}
	}
	return h, nil
}

// start starts an Envoy in the CPU cgroup of the mesh's Envoy. Elsewhere, it would have another weight against the
// clients and servers with which it shares the cores.
func (h *handwrittenEnvoys) start(ctx context.Context, r *rig, node, workers int, config handwritten.Config) error {
	mesh, err := r.lab.Process(node, meshContainers()["envoy"]...)
	if err != nil {
		return err
	}
	path := filepath.Join(h.dir, fmt.Sprintf("node%d.yaml", node))
	if err := config.Write(path); err != nil {
		return err
	}
	program := append([]string{cmp.Or(os.Getenv("ENVOY"), filepath.Join(r.lab.Root, "bin/envoy"))}, handwritten.Arguments(path, workers)...)
	cmd := r.lab.Command(context.WithoutCancel(ctx), append([]string{r.lab.Script(), "node", fmt.Sprint(node)}, program...)...)
	if err := cmd.Start(); err != nil {
		return err
	}
	h.cmds = append(h.cmds, cmd)
	err = pollUntil(ctx, 20*time.Millisecond, fmt.Sprintf("the hand-written Envoy of node%d", node), func() (bool, error) {
		pid, err := r.lab.Process(node, program...)
		if err == nil {
			h.pids = append(h.pids, pid)
		}
		return err == nil, err
	})
	if err != nil {
		return err
	}
	return measure.JoinCPUCgroup(h.pids[len(h.pids)-1], mesh)
}

// stop terminates the Envoys. Stopping the lab would also terminate them.
func (h *handwrittenEnvoys) stop() error {
	errs := []error{os.RemoveAll(h.dir)}
	for _, pid := range h.pids {
		errs = append(errs, syscall.Kill(pid, syscall.SIGKILL))
	}
	for i, cmd := range h.cmds {
		if i < len(h.pids) {
			_ = cmd.Wait() // the error only reports the signal
		}
	}
	return errors.Join(errs...)
}

// countWorkers returns the number of workers of the mesh's Envoy on a node.
func (r *rig) countWorkers(ctx context.Context, node int) (int, error) {
	text, err := r.lab.Get(ctx, node, lab.EnvoySocket, "/server_info")
	if err != nil {
		return 0, err
	}
	var info struct {
		Options struct{ Concurrency int } `json:"command_line_options"`
	}
	err = json.Unmarshal(text, &info)
	return info.Options.Concurrency, err
}
