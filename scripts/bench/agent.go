package main

import (
	"context"
	"errors"
	"fmt"
	"net/rpc"
	"net/rpc/jsonrpc"
	"os"
	"path/filepath"
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/script"
	"github.com/portolan-mesh/portolan/scripts/harness/streamtest"
)

// agentEnv is set in the process of an Agent.
const agentEnv = "PORTOLAN_BENCH_AGENT"

// Agent runs and measures the cluster of one version. Package net/rpc calls its methods, one at a time.
type Agent struct {
	*cluster

	// isRelease is set if the node runs the programs of a release.
	isRelease bool
	// pods are the labeled pods, and connections are their open connections.
	pods        []*node.Pod
	connections []*openConnection
	// The paths are nil before StartRequests.
	requests, grpcCalls, tcpRequests, httpConnections, tcpConnections *requestPath
	// stream is set by StartStream.
	stream streamtest.Pair
}

// AgentOptions describes the cluster of an Agent.
type AgentOptions struct {
	// Bin and Envoy are those of the rig.
	Bin, Envoy string
	// Programs is the directory with the node's registrar and CNI plugin.
	Programs string
	// Workers is the number of Envoy's workers.
	Workers int
}

// None is the argument or reply of a method that has none.
type None struct{}

// serveAgent serves an Agent on the standard streams until standard input is closed.
func serveAgent() error {
	server := rpc.NewServer()
	if err := server.Register(&Agent{}); err != nil {
		return fmt.Errorf("register the agent: %w", err)
	}
	server.ServeCodec(jsonrpc.NewServerCodec(pipes{os.Stdin, os.Stdout}))
	return nil
}

// withoutCleanup keeps what a method of the Agent starts, until the agent's sandbox disappears.
type withoutCleanup struct{ testing.TB }

// Cleanup implements testing.TB.
func (withoutCleanup) Cleanup(func()) {}

// runStep runs a function that fails like a test, and returns its failure.
func (a *Agent) runStep(f func(testing.TB)) error {
	err := script.Run(context.Background(), logDir, func(tb testing.TB) error {
		tb.Helper()
		f(withoutCleanup{tb})
		return nil
	})
	if err != nil && a.cluster != nil && a.node != nil {
		a.node.DumpLogs(os.Stderr, 20)
	}
	return err
}

// Start starts the cluster. The control plane is this version's, as during an upgrade.
func (a *Agent) Start(o AgentOptions, _ *None) error {
	return a.runStep(func(tb testing.TB) {
		tb.Helper()
		r := &rig{bin: o.Bin, envoy: o.Envoy}
		a.cluster, a.isRelease = startControlPlane(tb, r), o.Programs != o.Bin
		a.CreateNamespace(tb, labeled, annotation.KeyServices)
		r.bin = tb.TempDir()
		link := func(dir, name string) error { return os.Symlink(filepath.Join(dir, name), filepath.Join(r.bin, name)) }
		must(tb, errors.Join(link(o.Programs, "registrar"), link(o.Programs, "portolan"), link(o.Bin, "podserver"), link(o.Bin, "cni")))
		a.startNode(tb, r, o.Workers)
	})
}
