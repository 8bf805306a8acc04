package node

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/portolan-mesh/portolan/scripts/harness/sandbox"
)

// Default paths that the harness itself uses.
const (
	runDir       = "/run/portolan"
	pinDir       = runDir + "/netns"
	bpfDir       = runDir + "/bpf"
	stateDir     = "/var/lib/portolan"
	envoyDir     = runDir + "/envoy"
	adminPath    = envoyDir + "/admin.sock"
	runURL       = "http://127.0.0.1:15070"
	dnsURL       = "http://127.0.0.1:15071"
	startTimeout = time.Minute
	stopTimeout  = 2 * time.Minute // includes the DELs of all pods
)

// Options configures a Node.
type Options struct {
	// Bin is the directory with registrar, portolan, podserver, envoy and cni/, which `make` builds. Required.
	Bin string
	// Envoy is the path of another Envoy; empty means Bin/envoy.
	Envoy string
	// LogDir is the log directory, which must exist. Required.
	LogDir string
	// RegistrarFlags are added to `registrar run`.
	RegistrarFlags []string
	// BootstrapFlags are added to `registrar bootstrap`.
	BootstrapFlags []string
	// EnvoyFlags are added to Envoy's command line.
	EnvoyFlags []string
	// Workers is Envoy's --concurrency; 2 when zero.
	Workers int
	// DrainTime is Envoy's --drain-time-s; 2 s if zero. For this time a removed
	// listener keeps its pod's network namespace alive.
	DrainTime time.Duration
	// CNIVersion of the conflist; "1.1.0" when empty.
	CNIVersion string
	// Plugin are additional keys for portolan's entry in the conflist.
	Plugin map[string]any
	// Relay puts a Relay between Envoy and the registrar.
	Relay bool
}

// Node is a running node. Safe for concurrent use.
type Node struct {
	// Registrar is `registrar run`.
	Registrar *Process
	// DNS is `registrar dns`.
	DNS *Process
	// Envoy is the node's Envoy.
	Envoy *Process
	// Outside simulates the world outside the mesh.
	Outside *Outside
	// Relay is nil unless Options asked for one.
	Relay *Relay

	options Options
	chain   *chain // for pods of both address families
	chain6  *chain // for pods without IPv4

	mu        sync.Mutex
	pods      []*Pod     // guarded by mu; the attached pods
	processes []*Process // guarded by mu; all that were ever created, for their logs
}

// Start starts a node and returns when pods can be added. It fails and names the process if a process is not ready
// within a minute, and fails immediately if a process exits. On failure it stops everything that it started.
func Start(ctx context.Context, options Options) (*Node, error) {
	if err := options.setDefaultsAndValidate(); err != nil {
		return nil, err
	}
	if err := checkEnvoy(ctx, options.Envoy); err != nil {
		return nil, err
	}
	n := &Node{options: options}
	n.Registrar = n.newProcess("registrar-run", append([]string{n.Binary("registrar"), "run", "--log-level", "debug"}, options.RegistrarFlags...), nil)
	n.DNS = n.newProcess("registrar-dns", []string{n.Binary("registrar"), "dns", "--log-level", "debug"}, nil)
	n.Envoy = n.newProcess("envoy", n.envoyArgs("envoy"), nil)
	if err := n.startComponents(ctx); err != nil {
		return nil, errors.Join(err, n.Close(context.WithoutCancel(ctx)))
	}
	return n, nil
}

// setDefaultsAndValidate sets the defaults and checks that all files exist.
func (o *Options) setDefaultsAndValidate() error {
	if host, err := os.Hostname(); err != nil || host != sandbox.Hostname {
		return fmt.Errorf("start a node: not in a sandbox (host name %q): call it inside sandbox.Run", host)
	}
	if o.Envoy != "" {
		if info, err := os.Stat(o.Envoy); err != nil || info.IsDir() {
			return fmt.Errorf("start a node: Envoy at %s: no such file", o.Envoy)
		}
	}
	o.Envoy = cmp.Or(o.Envoy, filepath.Join(o.Bin, "envoy"))
	o.Workers = cmp.Or(o.Workers, 2)
	o.DrainTime = cmp.Or(o.DrainTime, 2*time.Second)
	o.CNIVersion = cmp.Or(o.CNIVersion, "1.1.0")
	var missing []string
	for _, path := range []string{
		o.Envoy, o.LogDir, filepath.Join(o.Bin, "registrar"), filepath.Join(o.Bin, "portolan"), filepath.Join(o.Bin, "podserver"),
		filepath.Join(o.Bin, "cni/bridge"), filepath.Join(o.Bin, "cni/host-local"),
	} {
		if _, err := os.Stat(path); err != nil {
			missing = append(missing, path)
		}
	}
	if len(missing) > 0 {
		return fmt.Errorf("start a node: %s missing: run `make build tools`", strings.Join(missing, ", "))
	}
	return nil
}

// Binary returns the path of a program that the node runs, such as "registrar".
func (n *Node) Binary(name string) string { return filepath.Join(n.options.Bin, name) }

// envoyArgs returns the command line of the Envoy whose process has this name.
func (n *Node) envoyArgs(name string) []string {
	return append([]string{
		n.options.Envoy, "-c", bootstrapPath(name), "--concurrency", strconv.Itoa(n.options.Workers), "--disable-hot-restart",
		"--drain-strategy", "immediate", "--drain-time-s", strconv.Itoa(int(n.options.DrainTime.Seconds())),
		"--ignore-unknown-dynamic-fields",
	}, n.options.EnvoyFlags...)
}

// bootstrapPath returns a path in the sandbox, because the module is written next to it, and the machine's /tmp may be noexec.
func bootstrapPath(name string) string {
	return filepath.Join("/run/envoy", name+".yaml")
}

// newProcess registers a process with its own log file, without starting it.
func (n *Node) newProcess(name string, argv, env []string) *Process {
	n.mu.Lock()
	defer n.mu.Unlock()
	p := &Process{Name: name, LogPath: filepath.Join(n.options.LogDir, name+".log"), argv: argv, env: env}
	n.processes = append(n.processes, p)
	return p
}

func (n *Node) startComponents(ctx context.Context) error {
	var err error
	if n.chain, err = newChain(n.options, podSubnet4, podSubnet6); err != nil {
		return err
	}
	if n.chain6, err = newChain(n.options, podSubnet6); err != nil {
		return err
	}
	if err := os.WriteFile(sandbox.ResolvConf, []byte("nameserver "+ResolverIP+"\n"), 0o644); err != nil {
		return fmt.Errorf("write the node's resolver: %w", err)
	}
	if n.Outside, err = startOutside(ctx); err != nil {
		return err
	}
	if n.options.Relay {
		if n.Relay, err = startRelay(); err != nil {
			return err
		}
	}
	if err := n.StartRegistrar(ctx); err != nil {
		return err
	}
	if err := n.StartDNS(ctx); err != nil {
		return err
	}
	if err := n.StartEnvoy(ctx); err != nil {
		return err
	}
	return n.WaitReady(ctx)
}

// StartRegistrar starts `registrar run` and waits until it is alive. It becomes
// ready only when its Envoy is connected.
func (n *Node) StartRegistrar(ctx context.Context) error {
	if err := n.Registrar.Start(); err != nil {
		return err
	}
	return awaitStartup(ctx, "the registrar's /healthz", func(ctx context.Context) error { return getOK(ctx, runURL+"/healthz") }, n.Registrar)
}

// StartDNS starts `registrar dns` and waits until it is alive.
func (n *Node) StartDNS(ctx context.Context) error {
	if err := n.DNS.Start(); err != nil {
		return err
	}
	return awaitStartup(ctx, "the mesh DNS's /healthz", func(ctx context.Context) error { return getOK(ctx, dnsURL+"/healthz") }, n.DNS)
}

// StartEnvoy gets Envoy's configuration from the registrar, starts Envoy and
// waits until it serves.
func (n *Node) StartEnvoy(ctx context.Context) error {
	if err := n.startEnvoy(ctx, n.Envoy, n.AdminPath(n.Envoy)); err != nil {
		return err
	}
	return awaitStartup(ctx, "Envoy's /ready", func(ctx context.Context) error {
		_, err := n.EnvoyAdmin(ctx, "/ready")
		return err
	}, n.Envoy)
}

// AdminPath returns the path of an Envoy's admin socket. The first Envoy's path also serves as the link to the
// newest Envoy.
func (n *Node) AdminPath(envoy *Process) string {
	if envoy.Name == "envoy" {
		return adminPath
	}
	return filepath.Join(envoyDir, envoy.Name+".sock")
}

func (n *Node) startEnvoy(ctx context.Context, envoy *Process, admin string) error {
	if err := os.MkdirAll(envoyDir, 0o755); err != nil {
		return fmt.Errorf("create %s: %w", envoyDir, err)
	}
	socket := xdsPath
	if n.Relay != nil {
		socket = relayPath
	}
	args := []string{n.Binary("registrar"), "bootstrap", "--admin-path", admin, "--xds-socket", socket, "--output", bootstrapPath(envoy.Name)}
	if _, err := runCommand(ctx, append(args, n.options.BootstrapFlags...)...); err != nil {
		return err
	}
	return envoy.Start()
}

// ReplaceDNS starts a second `registrar dns`, and stops the old process once the new process is waiting to take
// over.
func (n *Node) ReplaceDNS(ctx context.Context) error {
	old := n.DNS
	next := n.newProcess(n.nextName("registrar-dns"), old.argv, nil)
	if err := next.Start(); err != nil {
		return err
	}
	err := awaitStartup(ctx, "the new mesh DNS", func(context.Context) error {
		if !strings.Contains(next.Log(), "waiting for it to ") { // the last word differs between releases
			return errors.New("it does not wait for the old one")
		}
		return nil
	}, next)
	if err != nil {
		return errors.Join(err, next.Stop(ctx))
	}
	n.DNS = next
	return old.Stop(ctx)
}

// nextName returns a name that no process has yet.
func (n *Node) nextName(name string) string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return fmt.Sprintf("%s-%d", name, len(n.processes))
}

// SetWorkers sets the number of workers for later calls of SurgeEnvoy. Do not call the two methods concurrently.
func (n *Node) SetWorkers(workers int) { n.options.Workers = workers }

// SurgeEnvoy starts a second Envoy, and returns when it serves every pod. From then on n.Envoy is the new Envoy.
// The returned function drains and stops the old Envoy.
func (n *Node) SurgeEnvoy(ctx context.Context) (retire func(context.Context) error, err error) {
	old := n.Envoy
	next, err := n.StartNextEnvoy(ctx)
	if err != nil {
		return nil, err
	}
	err = awaitStartup(ctx, "the new Envoy", func(ctx context.Context) error { return n.CheckEnvoyReady(ctx, next) }, next)
	if err != nil {
		return nil, errors.Join(err, next.Stop(ctx))
	}
	n.Envoy = next
	return func(ctx context.Context) error {
		_, err := n.DrainEnvoy(ctx, old)
		return errors.Join(err, old.Stop(ctx))
	}, nil
}

// StartNextEnvoy starts another Envoy beside Node.Envoy, and does not wait for it.
func (n *Node) StartNextEnvoy(ctx context.Context) (*Process, error) {
	name := n.nextName("envoy")
	next := n.newProcess(name, n.envoyArgs(name), nil)
	return next, n.startEnvoy(ctx, next, n.AdminPath(next))
}

// CheckEnvoyReady runs `registrar envoy ready` once. The error contains the reason why the Envoy is not ready.
func (n *Node) CheckEnvoyReady(ctx context.Context, envoy *Process) error {
	_, err := runCommand(ctx, n.Binary("registrar"), "envoy", "ready", "--admin-path", n.AdminPath(envoy))
	return err
}

// DrainEnvoy runs `registrar envoy drain` for an Envoy that is being replaced, and returns its output.
func (n *Node) DrainEnvoy(ctx context.Context, envoy *Process, args ...string) (string, error) {
	return runCommand(ctx, append([]string{n.Binary("registrar"), "envoy", "drain", "--admin-path", n.AdminPath(envoy), "--idle-time", "2s"}, args...)...)
}

// WaitReady waits until the registrar is ready.
func (n *Node) WaitReady(ctx context.Context) error {
	return awaitStartup(ctx, "the registrar's /readyz", n.CheckReady, n.Registrar)
}

// CheckReady requests the registrar's /readyz once. The error contains the reason why it is not ready.
func (n *Node) CheckReady(ctx context.Context) error { return getOK(ctx, runURL+"/readyz") }

// awaitStartup waits for one step of Start.
func awaitStartup(ctx context.Context, what string, check func(context.Context) error, needs ...*Process) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	return pollUntil(ctx, what, check, needs...)
}

// Pods returns the attached pods, in the order of their ADD.
func (n *Node) Pods() []*Pod {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Clone(n.pods)
}

func (n *Node) removePod(p *Pod) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.pods = slices.DeleteFunc(n.pods, func(other *Pod) bool { return other == p })
}

// Close deletes the pods, stops the processes and removes everything that the
// node created, so that another node can be started in the same sandbox.
func (n *Node) Close(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, stopTimeout)
	defer cancel()
	var errs []error
	for _, p := range n.Pods() {
		errs = append(errs, p.Delete(ctx))
	}
	errs = append(errs, n.Envoy.Stop(ctx))
	if n.Relay != nil {
		errs = append(errs, n.Relay.close())
	}
	errs = append(errs, n.DNS.Stop(ctx), n.Registrar.Stop(ctx))
	if n.Outside != nil {
		errs = append(errs, n.Outside.close())
	}
	if link, err := netlink.LinkByName(Bridge); err == nil {
		errs = append(errs, netlink.LinkDel(link))
	}
	errs = append(errs, emptyNetnsDir(netnsDir), emptyNetnsDir(pinDir), removeMount(bpfDir), emptyDir(runDir), emptyDir(stateDir), emptyDir(cniStateDir))
	return errors.Join(errs...)
}

// Pins returns the file names of the network namespaces that the plugin has pinned, and of its notes about them.
// The list eventually becomes empty after all pods are deleted. It omits the registrar's own files, whose names
// begin with a dot.
func (n *Node) Pins() ([]string, error) {
	found, err := listFileNames(pinDir)
	return slices.DeleteFunc(found, func(name string) bool { return strings.HasPrefix(name, ".") }), err
}

// listFileNames returns the names of the files in dir. The directory may be missing, as it is after an uninstall.
func listFileNames(dir string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("list: %w", err)
	}
	found := make([]string, 0, len(entries))
	for _, entry := range entries {
		found = append(found, entry.Name())
	}
	return found, nil
}

func emptyNetnsDir(dir string) error {
	found, err := listFileNames(dir)
	errs := []error{err}
	for _, name := range found {
		errs = append(errs, removeMount(filepath.Join(dir, name)))
	}
	return errors.Join(errs...)
}

// emptyDir removes the content of dir, except the mount at pinDir.
func emptyDir(dir string) error {
	found, err := listFileNames(dir)
	errs := []error{err}
	for _, name := range found {
		if path := filepath.Join(dir, name); path != pinDir {
			errs = append(errs, os.RemoveAll(path))
		}
	}
	return errors.Join(errs...)
}

// DumpLogs writes the last lines of every log.
func (n *Node) DumpLogs(w io.Writer, lines int) {
	n.mu.Lock()
	processes := slices.Clone(n.processes)
	n.mu.Unlock()
	processes = append(processes, &Process{Name: "CNI plugins", LogPath: filepath.Join(n.options.LogDir, pluginLog)})
	var b bytes.Buffer
	for _, p := range processes {
		if _, err := os.Stat(p.LogPath); err == nil {
			fmt.Fprintf(&b, "--- %s (%s)\n%s\n", p.Name, p.LogPath, p.LogTail(lines))
		}
	}
	_, _ = w.Write(b.Bytes())
}
