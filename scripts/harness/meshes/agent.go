package meshes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"net/rpc"
	"net/rpc/jsonrpc"
	"os"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/sandbox"
)

// agentEnv is set in the agent process of a mesh.
const agentEnv = "PORTOLAN_MESHES_AGENT"

const (
	// callTimeout limits one call to the agent.
	callTimeout = time.Minute
	// replaceTimeout limits ReplaceEnvoy, which waits for the old Envoy's connections.
	replaceTimeout = 3 * time.Minute
)

// Inside returns the function to run in a sandbox. That is inside in the caller's sandbox, and the agent in a
// mesh's sandbox.
func Inside(inside func() int) func() int {
	if os.Getenv(agentEnv) == "" {
		return inside
	}
	return serveAgent
}

// Host runs outside without a sandbox or, in the process of a mesh, runs the agent in a sandbox. Like sandbox.Run,
// it must be the first call in TestMain.
func Host(outside func() int) int {
	if os.Getenv(agentEnv) == "" {
		return outside()
	}
	return sandbox.Run(serveAgent)
}

// serveAgent serves RPCs on the standard streams until standard input is closed.
func serveAgent() int {
	streams := struct {
		io.Reader
		io.WriteCloser
	}{os.Stdin, os.Stdout}
	os.Stdout = os.Stderr // nothing else may be written between the replies
	a := &Agent{}
	server := rpc.NewServer()
	if err := server.Register(a); err != nil {
		fmt.Fprintln(os.Stderr, "meshes:", err)
		return 1
	}
	server.ServeCodec(jsonrpc.NewServerCodec(streams))
	return 0
}

// Agent runs the node of one mesh. Its methods are called by package net/rpc.
type Agent struct {
	node *node.Node
}

// None is the argument or reply type of an RPC that has none.
type None struct{}

// InitPID returns the process ID that the caller uses to enter the sandbox.
func (a *Agent) InitPID(_ None, pid *string) error {
	*pid = sandbox.InitPID()
	return nil
}

// Start starts the node.
func (a *Agent) Start(options node.Options, _ *None) error {
	return runWithTimeout(func(ctx context.Context) (err error) {
		if err := os.MkdirAll(options.LogDir, 0o755); err != nil {
			return err
		}
		a.node, err = node.Start(ctx, options)
		return err
	})
}

// Added is a new pod.
type Added struct {
	// IP is the first of IPs.
	IP  netip.Addr
	IPs []netip.Addr
	// PID is a process in the pod's namespaces; the ID is valid in the sandbox.
	PID int
}

// AddPod adds a pod.
func (a *Agent) AddPod(spec node.PodSpec, added *Added) error {
	return runWithTimeout(func(ctx context.Context) error {
		p, err := a.node.AddPod(ctx, spec)
		if err == nil {
			*added = Added{IP: p.IP(), IPs: p.IPs(), PID: p.PID()}
		}
		return err
	})
}

// DeletePod deletes the named pod. The pod leaves the mesh before its processes exit, as with an orchestrator that
// announces termination.
func (a *Agent) DeletePod(name string, _ *None) error {
	return runWithTimeout(func(ctx context.Context) error {
		for _, p := range a.node.Pods() {
			if p.Spec.Name == name {
				return errors.Join(p.Del(ctx), p.Delete(ctx))
			}
		}
		return fmt.Errorf("delete pod %s: there is none with this name", name)
	})
}

// Container is the argument of StopContainer.
type Container struct {
	Pod string
	// Index is the position in the pod's Servers.
	Index int
}

// StopContainer stops one of a pod's servers.
func (a *Agent) StopContainer(c Container, _ *None) error {
	for _, p := range a.node.Pods() {
		if p.Spec.Name == c.Pod {
			return runWithTimeout(p.Servers()[c.Index].Stop)
		}
	}
	return fmt.Errorf("stop a container of pod %s: there is none with this name", c.Pod)
}

// Healthy is the argument of WaitHealthy.
type Healthy struct {
	// Service is namespace/name.
	Service string
	Port    uint16
	Pods    int
}

// WaitHealthy waits until exactly this number of pods of a service are healthy on a port.
func (a *Agent) WaitHealthy(h Healthy, _ *None) error {
	return runWithTimeout(func(ctx context.Context) error { return a.node.WaitHealthy(ctx, h.Service, h.Port, h.Pods) })
}

// Processes are the IDs of processes of the node. They are valid in the sandbox.
type Processes struct{ Envoy int }

// Processes returns the current process IDs.
func (a *Agent) Processes(_ None, p *Processes) error {
	*p = Processes{Envoy: a.node.Envoy.Pid()}
	return nil
}

// StopRegistrar stops `registrar run`.
func (a *Agent) StopRegistrar(None, *None) error { return runWithTimeout(a.node.Registrar.Stop) }

// StartRegistrar starts `registrar run` again and waits until it is ready.
func (a *Agent) StartRegistrar(None, *None) error {
	return runWithTimeout(func(ctx context.Context) error {
		if err := a.node.StartRegistrar(ctx); err != nil {
			return err
		}
		return a.node.WaitReady(ctx)
	})
}

// ReplaceEnvoy starts a new Envoy, and then drains and stops the old Envoy.
func (a *Agent) ReplaceEnvoy(None, *None) error {
	ctx, cancel := context.WithTimeout(context.Background(), replaceTimeout)
	defer cancel()
	retire, err := a.node.SurgeEnvoy(ctx)
	if err != nil {
		return err
	}
	if err := retire(ctx); err != nil {
		return fmt.Errorf("drain the old Envoy within %s: %w", replaceTimeout, err)
	}
	return nil
}

// DumpLogs writes the last lines of every log to standard error.
func (a *Agent) DumpLogs(lines int, _ *None) error {
	if a.node == nil {
		return errors.New("the node has not started")
	}
	a.node.DumpLogs(os.Stderr, lines)
	return nil
}

// Close removes the node with its pods.
func (a *Agent) Close(None, *None) error {
	if a.node == nil {
		return nil
	}
	return runWithTimeout(a.node.Close)
}

func runWithTimeout(do func(ctx context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	return do(ctx)
}
