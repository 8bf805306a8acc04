package meshes

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/rpc"
	"net/rpc/jsonrpc"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/sandbox"
)

// LogDir is the log directory in the file system of each mesh.
const LogDir = "/run/mesh"

// FederationFile is the path of the federation configuration in the file system of each mesh. Federate writes it,
// and the registrar reads it if it is passed in --federation.
const FederationFile = "/run/federation/federation.yaml"

// exitTimeout is how long the agent may take to exit after its standard input is closed.
const exitTimeout = 5 * time.Second

// Mesh is a node in its own sandbox. It is safe for concurrent use.
type Mesh struct {
	// Domain is the mesh domain and the trust domain.
	Domain string

	bin   string
	pid   string // the sandbox's process 1
	cmd   *exec.Cmd
	agent *rpc.Client
}

// Start starts a mesh and returns when its node can add pods. The options need no LogDir.
func Start(ctx context.Context, domain string, options node.Options) (*Mesh, error) {
	return StartPrepared(ctx, domain, options, func(*Mesh) error { return nil })
}

// StartPrepared is like Start, but calls prepare when the node's namespaces exist and its processes have not started.
func StartPrepared(ctx context.Context, domain string, options node.Options, prepare func(*Mesh) error) (*Mesh, error) {
	m := &Mesh{Domain: domain, bin: options.Bin}
	if err := m.startAgent(ctx); err != nil {
		return nil, fmt.Errorf("start %s: %w", domain, err)
	}
	options.LogDir = LogDir
	options.RegistrarFlags = append([]string{"--mesh-domain", domain}, options.RegistrarFlags...)
	err := prepare(m)
	if err == nil {
		err = m.callAgent(ctx, "Start", options, &None{})
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("start %s: %w", domain, err), m.Close(context.WithoutCancel(ctx)))
	}
	return m, nil
}

// startAgent re-executes the current binary as the mesh's agent.
func (m *Mesh) startAgent(ctx context.Context) error {
	m.cmd = exec.Command("/proc/self/exe") //nolint:noctx // lives until Close
	m.cmd.Env = append(os.Environ(), agentEnv+"=1")
	m.cmd.Stderr = os.Stderr
	in, err := m.cmd.StdinPipe()
	if err != nil {
		return err
	}
	out, err := m.cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := m.cmd.Start(); err != nil {
		return err
	}
	m.agent = jsonrpc.NewClient(struct {
		io.Reader
		io.WriteCloser
	}{out, in})
	if err := m.callAgent(ctx, "InitPID", None{}, &m.pid); err != nil {
		return errors.Join(err, m.stopAgent())
	}
	return nil
}

// callAgent calls one method of the agent.
func (m *Mesh) callAgent(ctx context.Context, step string, args, reply any) error {
	call := m.agent.Go("Agent."+step, args, reply, make(chan *rpc.Call, 1))
	select {
	case <-call.Done:
		return call.Error
	case <-ctx.Done():
		return fmt.Errorf("%s: %w", step, context.Cause(ctx))
	}
}

// Close removes the mesh with everything in it.
func (m *Mesh) Close(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return errors.Join(m.callAgent(ctx, "Close", None{}, &None{}), m.stopAgent())
}

// stopAgent stops the agent, which also removes the sandbox.
func (m *Mesh) stopAgent() error {
	_ = m.agent.Close() // closes the agent's input; only the exit status matters
	late := time.AfterFunc(exitTimeout, func() { _ = m.cmd.Process.Kill() })
	defer late.Stop()
	if err := m.cmd.Wait(); err != nil {
		return fmt.Errorf("stop %s: %w", m.Domain, err)
	}
	return nil
}

// Path returns the path at which the caller can open a file of the mesh.
func (m *Mesh) Path(name string) string { return filepath.Join("/proc", m.pid, "root", name) }

// Netns returns the path of the node's network namespace.
func (m *Mesh) Netns() string { return filepath.Join("/proc", m.pid, "ns/net") }

// Dial connects to an address from the node.
func (m *Mesh) Dial(ctx context.Context, address string) (net.Conn, error) {
	return node.Dial(ctx, m.Netns(), "tcp", address)
}

// Registrar runs a command of the registrar on the node and returns its standard output.
func (m *Mesh) Registrar(ctx context.Context, args ...string) (string, error) {
	return m.Exec(ctx, append([]string{filepath.Join(m.bin, "registrar")}, args...)...)
}

// Exec runs a command on the node and returns its standard output.
func (m *Mesh) Exec(ctx context.Context, argv ...string) (string, error) {
	return runCommand(m.newCommand(ctx, argv...))
}

// Enter returns a command prefix that runs a program on the node from the host.
func (m *Mesh) Enter() string {
	return fmt.Sprintf("nsenter -t %s -m -n -p -u --wd=/ nsenter -t %s -m -n -p -u --wd=/", sandbox.InitPID(), m.pid)
}

// newCommand returns a command that runs on the node.
func (m *Mesh) newCommand(ctx context.Context, argv ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "nsenter", append([]string{"-t", m.pid, "-m", "-n", "-p", "-u", "--wd=/", "--"}, argv...)...)
	cmd.Env = []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/"}
	return cmd
}

// runCommand returns the command's standard output. An error includes its standard error.
func runCommand(cmd *exec.Cmd) (string, error) {
	var out, errOut bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errOut
	if err := cmd.Run(); err != nil {
		return out.String(), fmt.Errorf("%s: %w: %s", strings.Join(cmd.Args, " "), err, strings.TrimSpace(errOut.String()))
	}
	return out.String(), nil
}

// WaitHealthy waits until exactly this number of pods of a service (namespace/name) are healthy on
// a port.
func (m *Mesh) WaitHealthy(ctx context.Context, service string, port uint16, pods int) error {
	return m.callAgent(ctx, "WaitHealthy", Healthy{Service: service, Port: port, Pods: pods}, &None{})
}

// Processes returns the node's process IDs.
func (m *Mesh) Processes(ctx context.Context) (Processes, error) {
	var p Processes
	return p, m.callAgent(ctx, "Processes", None{}, &p)
}

// StopRegistrar stops `registrar run`.
func (m *Mesh) StopRegistrar(ctx context.Context) error {
	return m.callAgent(ctx, "StopRegistrar", None{}, &None{})
}

// StartRegistrar starts `registrar run` again and waits until it is ready.
func (m *Mesh) StartRegistrar(ctx context.Context) error {
	return m.callAgent(ctx, "StartRegistrar", None{}, &None{})
}

// ReplaceEnvoy starts a new Envoy, and then drains and stops the old Envoy.
func (m *Mesh) ReplaceEnvoy(ctx context.Context) error {
	return m.callAgent(ctx, "ReplaceEnvoy", None{}, &None{})
}

// DumpLogs writes the last lines of every log to standard error.
func (m *Mesh) DumpLogs(ctx context.Context, lines int) error {
	fmt.Fprintln(os.Stderr, "=== the logs of", m.Domain)
	return m.callAgent(ctx, "DumpLogs", lines, &None{})
}

// Pod is a pod of a mesh.
type Pod struct {
	// Client sends requests from inside the pod.
	node.Client
	// Added holds the pod's address.
	Added

	name string
	mesh *Mesh
}

// AddPod adds a pod.
func (m *Mesh) AddPod(ctx context.Context, spec node.PodSpec) (*Pod, error) {
	p := &Pod{name: spec.Name, mesh: m}
	p.Client = node.NewClient(filepath.Join(m.bin, "podserver"), func(ctx context.Context, argv ...string) (string, error) {
		return runCommand(p.Command(ctx, argv...))
	})
	return p, m.callAgent(ctx, "AddPod", spec, &p.Added)
}

// Command returns a command that runs a program inside the pod.
func (p *Pod) Command(ctx context.Context, argv ...string) *exec.Cmd {
	return p.mesh.newCommand(ctx, append([]string{"nsenter", "-t", strconv.Itoa(p.PID), "-n", "-m", "--"}, argv...)...)
}

// PodName returns the pod's name.
func (p *Pod) PodName() string { return p.name }

// PodserverCommand returns a command that runs podserver inside the pod.
func (p *Pod) PodserverCommand(ctx context.Context, args ...string) *exec.Cmd {
	return p.Command(ctx, append([]string{filepath.Join(p.mesh.bin, "podserver")}, args...)...)
}

// Delete deletes the pod.
func (p *Pod) Delete(ctx context.Context) error {
	return p.mesh.callAgent(ctx, "DeletePod", p.name, &None{})
}

// StopContainer stops the server at this position in the pod's Servers.
func (p *Pod) StopContainer(ctx context.Context, index int) error {
	return p.mesh.callAgent(ctx, "StopContainer", Container{Pod: p.name, Index: index}, &None{})
}
