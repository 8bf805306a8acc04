package node

import (
	"bufio"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"github.com/containernetworking/cni/libcni"
	"github.com/containernetworking/cni/pkg/types"
	types100 "github.com/containernetworking/cni/pkg/types/100"

	"github.com/portolan-mesh/portolan/scripts/harness/sandbox"
)

// PodSpec describes a pod to create.
type PodSpec struct {
	// Name of the pod, and of its service unless an annotation names another.
	Name string
	// Namespace is "default" when empty.
	Namespace string
	// UID is the UID of the Pod object, if there is one; random when empty.
	UID string
	// IP is the IPv4 address to request from the chain, for example to reuse the IP of a deleted pod. If it is
	// zero, the pod gets the next free address.
	IP netip.Addr
	// WithoutIPv4 creates a pod with an IPv6 address only.
	WithoutIPv4 bool
	// Annotations are passed by the runtime capability.
	Annotations map[string]string
	// HideAnnotations simulates a runtime that passes no annotations.
	HideAnnotations bool
	// ResolvConf is the content of the pod's /etc/resolv.conf; if empty, it names
	// the upstream resolver.
	ResolvConf string
	// Image is a directory whose usr and etc are mounted read-only over the node's /usr and /etc in the pod.
	Image string
	// Servers are started once the pod is attached: one for each container.
	Servers []Server
}

// Server is one container of a pod: the arguments of `podserver serve`, such as
// "http:8080" and "h2:9090,delay=3s".
type Server struct {
	// Container is the container's name.
	Container string
	// Listen are the servers in it.
	Listen []string
}

// Pod is an attached pod.
type Pod struct {
	// Client sends requests from inside the pod.
	Client

	// Spec is the pod's description.
	Spec PodSpec
	// ContainerID is CNI_CONTAINERID.
	ContainerID string
	// Netns is the path of the network namespace that the runtime created.
	Netns string
	// Result is the chain's result.
	Result *types100.Result

	node    *Node
	chain   *chain
	runtime *libcni.RuntimeConf
	env     []string
	pause   *exec.Cmd

	mu      sync.Mutex
	servers []*Process // guarded by mu
}

// AddPod creates a pod: its network namespace, ADD, the pause process, the
// servers. If ADD fails, it runs DEL and removes the namespace, as runtimes do,
// and returns ADD's error, with libcni's *types.Error in its tree.
func (n *Node) AddPod(ctx context.Context, spec PodSpec) (*Pod, error) {
	p, err := n.NewPod(ctx, spec)
	if err != nil {
		return nil, err
	}
	if err := p.Add(ctx); err != nil {
		return nil, errors.Join(err, p.Delete(context.WithoutCancel(ctx)))
	}
	if err := p.startProcesses(ctx); err != nil {
		return nil, errors.Join(fmt.Errorf("add pod %s: %w", spec.Name, err), p.Delete(context.WithoutCancel(ctx)))
	}
	return p, nil
}

// NewPod creates only a pod's network namespace. The caller must call Add and then, regardless of its result,
// Delete. Such a pod has no processes, and commands run in its network namespace with the node's files.
func (n *Node) NewPod(_ context.Context, spec PodSpec) (*Pod, error) {
	spec.Namespace = cmp.Or(spec.Namespace, "default")
	spec.ResolvConf = cmp.Or(spec.ResolvConf, "nameserver "+ResolverIP+"\n")
	p := &Pod{
		Spec:        spec,
		ContainerID: randomHex(16),
		Netns:       filepath.Join(netnsDir, "cni-"+randomHex(16)),
		node:        n,
		chain:       n.chain,
		// The harness's environment, such as proxy settings, must not leak into the pod.
		env: []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/", "POD_NAME=" + spec.Name},
	}
	if spec.WithoutIPv4 {
		p.chain = n.chain6
	}
	p.Client = NewClient(n.Binary("podserver"), p.Exec)
	p.runtime = p.newRuntimeConf()
	return p, newNetns(p.Netns)
}

// Add runs only ADD; if it fails, nothing is undone. The error has libcni's
// *types.Error in its tree if the plugin returned one.
func (p *Pod) Add(ctx context.Context) error {
	result, err := p.chain.add(ctx, p.runtime)
	if err == nil {
		p.Result, err = types100.NewResultFromResult(result)
	}
	if err != nil {
		return fmt.Errorf("add pod %s: %w", p.Spec.Name, err)
	}
	p.node.mu.Lock()
	defer p.node.mu.Unlock()
	p.node.pods = append(p.node.pods, p)
	return nil
}

func (p *Pod) newRuntimeConf() *libcni.RuntimeConf {
	rt := &libcni.RuntimeConf{
		ContainerID: p.ContainerID,
		NetNS:       p.Netns,
		IfName:      podInterface,
		Args: [][2]string{
			{"IgnoreUnknown", "1"},
			{"K8S_POD_NAMESPACE", p.Spec.Namespace},
			{"K8S_POD_NAME", p.Spec.Name},
			{"K8S_POD_INFRA_CONTAINER_ID", p.ContainerID},
			{"K8S_POD_UID", cmp.Or(p.Spec.UID, randomHex(16))},
		},
	}
	if p.Spec.IP.IsValid() {
		// With a new MAC address, other pods' ARP entries would hide a reused IP for most of a minute.
		mac := append(net.HardwareAddr{2, 0}, p.Spec.IP.AsSlice()...)
		rt.Args = append(rt.Args, [2]string{"IP", p.Spec.IP.String()}, [2]string{"MAC", mac.String()})
	}
	if !p.Spec.HideAnnotations {
		annotations := p.Spec.Annotations
		if annotations == nil {
			annotations = map[string]string{}
		}
		rt.CapabilityArgs = map[string]any{annotationsCapability: annotations, dnsCapability: parseResolvConf(p.Spec.ResolvConf)}
	}
	return rt
}

// parseResolvConf returns the parts of a resolv.conf that containerd passes to plugins.
func parseResolvConf(resolvConf string) any {
	var out struct{ Servers, Searches, Options []string }
	for line := range strings.Lines(resolvConf) {
		switch fields := strings.Fields(line); {
		case len(fields) < 2:
		case fields[0] == "nameserver":
			out.Servers = append(out.Servers, fields[1])
		case fields[0] == "search":
			out.Searches = fields[1:]
		case fields[0] == "options":
			out.Options = fields[1:]
		}
	}
	return out
}

// startProcesses starts the pause process and the servers, and waits until the servers without a delay are
// listening.
func (p *Pod) startProcesses(ctx context.Context) error {
	if err := p.startPause(ctx); err != nil {
		return err
	}
	for _, server := range p.Spec.Servers {
		if _, err := p.Serve(ctx, server); err != nil {
			return err
		}
	}
	return nil
}

// Serve starts another container in the pod, and waits until its servers without a delay are listening.
func (p *Pod) Serve(ctx context.Context, server Server) (*Process, error) {
	argv := append([]string{p.node.Binary("podserver"), "serve", "--name", p.Spec.Name, "--container", server.Container}, server.Listen...)
	process, err := p.Start(cmp.Or(server.Container, "server"), argv...)
	if err != nil {
		return nil, err
	}
	immediate := 0
	for _, listen := range server.Listen {
		if !strings.Contains(listen, "delay=") {
			immediate++
		}
	}
	return process, pollUntil(ctx, "the servers of "+process.Name, func(context.Context) error {
		if got := strings.Count(process.Log(), "msg=listening"); got < immediate {
			return fmt.Errorf("%d of %d listen", got, immediate)
		}
		return nil
	}, process)
}

// pauseScript is the pause process: $0 is the pod's resolv.conf, $1 its image
// or empty. /usr is replaced last, because the script needs the node's
// commands until then.
const pauseScript = `set -e
[ -z "$1" ] || mount -o bind,ro "$1/etc" /etc
mount --bind "$0" ` + sandbox.ResolvConf + `
[ -z "$1" ] || mount -o bind,ro "$1/usr" /usr
echo up
exec sleep infinity`

// startPause starts the process that holds the pod's mount namespace: a copy of
// the node's, with the pod's resolv.conf and image. Mount events of the node
// propagate to it, so that it does not keep alive what the node unmounts.
func (p *Pod) startPause(ctx context.Context) error {
	resolvConf := filepath.Join(p.node.options.LogDir, p.Spec.Name+"-"+p.ContainerID+".resolv.conf")
	if err := os.WriteFile(resolvConf, []byte(p.Spec.ResolvConf), 0o644); err != nil {
		return fmt.Errorf("write the pod's resolv.conf: %w", err)
	}
	cmd := exec.Command("nsenter", "--net="+p.Netns, "--", //nolint:noctx // lives until Delete
		"unshare", "--mount", "--propagation", "slave", "--",
		"sh", "-c", pauseScript, resolvConf, p.Spec.Image)
	cmd.Env = p.env
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Stderr = os.Stderr
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return fmt.Errorf("start the pause process: %w", err)
	}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start the pause process: %w", err)
	}
	p.pause = cmd
	if line, err := bufio.NewReader(stdout).ReadString('\n'); err != nil {
		return fmt.Errorf("start the pause process: it printed %q: %w", line, err)
	}
	return ctx.Err()
}

// PID returns the process ID of the pause process: nsenter -t PID -n -m
// enters the pod.
func (p *Pod) PID() int { return p.pause.Process.Pid }

// IP returns the pod's first address.
func (p *Pod) IP() netip.Addr { return p.IPs()[0] }

// IPs returns the pod's addresses, IPv4 first.
func (p *Pod) IPs() []netip.Addr {
	var addrs []netip.Addr
	for _, ip := range p.Result.IPs {
		addr, _ := netip.AddrFromSlice(ip.Address.IP)
		addrs = append(addrs, addr.Unmap())
	}
	return addrs
}

// wrapInNsenter returns the command that runs argv inside the pod.
func (p *Pod) wrapInNsenter(argv []string) []string {
	if p.pause == nil {
		return append([]string{"nsenter", "--net=" + p.Netns, "--"}, argv...)
	}
	return append([]string{"nsenter", "-t", strconv.Itoa(p.PID()), "-n", "-m", "--"}, argv...)
}

// Exec runs a program inside the pod and returns its standard output. The error
// has the exit status (an *exec.ExitError) and standard error.
func (p *Pod) Exec(ctx context.Context, argv ...string) (string, error) {
	stdout, stderr, err := captureOutput(ctx, p.env, p.wrapInNsenter(argv))
	if err != nil {
		return stdout, fmt.Errorf("%s in pod %s: %w: %s", filepath.Base(argv[0]), p.Spec.Name, err, stderr)
	}
	return stdout, nil
}

// PodName returns the pod's name.
func (p *Pod) PodName() string { return p.Spec.Name }

// PodserverCommand returns a command that runs podserver inside the pod. Unlike a process of Start, it is not stopped
// when the pod is deleted.
func (p *Pod) PodserverCommand(ctx context.Context, args ...string) *exec.Cmd {
	argv := p.wrapInNsenter(append([]string{p.podserver}, args...))
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Env = p.env
	return cmd
}

// Start starts a process in the pod, which is stopped when the pod is deleted. The log file is named after the pod
// and name.
func (p *Pod) Start(name string, argv ...string) (*Process, error) {
	process := p.node.newProcess(p.Spec.Name+"-"+name, p.wrapInNsenter(argv), p.env)
	if err := process.Start(); err != nil {
		return nil, err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.servers = append(p.servers, process)
	return process, nil
}

// Servers returns the programs started inside, in order.
func (p *Pod) Servers() []*Process {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.servers)
}

// Del runs only DEL; it may be called again.
func (p *Pod) Del(ctx context.Context) error {
	if err := p.chain.del(ctx, p.runtime); err != nil {
		return fmt.Errorf("delete pod %s: %w", p.Spec.Name, err)
	}
	return nil
}

// Delete stops the pod's processes, runs DEL and removes the network namespace. It runs every step even if an
// earlier step fails.
func (p *Pod) Delete(ctx context.Context) error {
	var errs []error
	for _, process := range p.Servers() {
		errs = append(errs, process.Stop(ctx))
	}
	errs = append(errs, p.killPause(), p.Del(ctx), removeMount(p.Netns))
	p.node.removePod(p)
	return errors.Join(errs...)
}

// Vanish simulates a runtime crash. It kills the pod's processes and removes its network namespace without running
// DEL.
func (p *Pod) Vanish() error {
	var errs []error
	for _, process := range p.Servers() {
		errs = append(errs, process.Kill())
	}
	errs = append(errs, p.killPause(), removeMount(p.Netns))
	p.node.removePod(p)
	return errors.Join(errs...)
}

func (p *Pod) killPause() error {
	if p.pause == nil {
		return nil
	}
	if err := p.pause.Process.Kill(); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("kill the pause process of %s: %w", p.Spec.Name, err)
	}
	_ = p.pause.Wait() // its error is the signal
	return nil
}

// CNIError returns the code and the text of the CNI error in err's tree; 0 and ""
// if there is none.
func CNIError(err error) (code uint, text string) {
	if cniErr, ok := errors.AsType[*types.Error](err); ok {
		return cniErr.Code, cniErr.Error()
	}
	return 0, ""
}

func randomHex(n int) string {
	b := make([]byte, n)
	_, _ = rand.Read(b) // never fails
	return fmt.Sprintf("%x", b)
}
