package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/node"
)

// logDir is in the sandbox and is removed with it.
const logDir = "/run/bench"

// closeTimeout limits the deletion of a node.
const closeTimeout = 20 * time.Second

// rig holds the state that the measurements share.
type rig struct {
	bin, envoy string
	// release is the directory with the programs of the latest release, or empty.
	release string
	// earlier are the directories of further releases.
	earlier []string
	// window is the length of each measurement of the row idle.
	window  time.Duration
	running *node.Node // nil until a measurement needs it
}

// sharedNode returns the running node that the measurements share, and starts it at the first
// call. At DEL, this node does not wait until connections are drained.
func (r *rig) sharedNode(ctx context.Context) (*node.Node, error) {
	if r.running != nil {
		return r.running, nil
	}
	n, err := node.Start(ctx, r.nodeOptions())
	if err != nil {
		return nil, err
	}
	r.running = n
	return n, nil
}

// nodeOptions returns the options of a node whose processes log as much as in a cluster.
func (r *rig) nodeOptions() node.Options {
	return node.Options{
		Bin: r.bin, Envoy: r.envoy, LogDir: logDir,
		RegistrarFlags: []string{"--drain-wait=0s", "--log-level=info"},
		EnvoyFlags:     []string{"--log-level", "warning"},
	}
}

// envoyPath returns the path of the nodes' Envoy.
func (r *rig) envoyPath() string { return cmp.Or(r.envoy, filepath.Join(r.bin, "envoy")) }

// stopNode stops the shared node, so that another one can be started.
func (r *rig) stopNode(ctx context.Context) error {
	if r.running == nil {
		return nil
	}
	n := r.running
	r.running = nil
	return closeNode(ctx, n)
}

func closeNode(ctx context.Context, n *node.Node) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancel()
	if err := n.Close(ctx); err != nil {
		return fmt.Errorf("end the node: %w", err)
	}
	return nil
}

// deletePods deletes pods and adds its errors to *err.
func deletePods(ctx context.Context, err *error, pods ...*node.Pod) {
	for _, p := range pods {
		if p != nil {
			*err = errors.Join(*err, p.Delete(context.WithoutCancel(ctx)))
		}
	}
}
