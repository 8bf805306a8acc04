package lab

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// EnvoySocket is the socket of the admin interface of a node's Envoy.
const EnvoySocket = "/run/portolan/envoy/admin.sock"

// File returns a path by which a node's file can be opened from outside the node. The path leads through the node's
// process, so the caller need not enter the node's namespaces.
func (l Lab) File(node int, path string) (string, error) {
	pid, err := os.ReadFile(filepath.Join(l.Dir, "pid", fmt.Sprintf("node%d", node)))
	if err != nil {
		return "", err
	}
	return filepath.Join("/proc", strings.TrimSpace(string(pid)), "root", path), nil
}

// Get sends an HTTP GET for a path to a node's Unix socket.
func (l Lab) Get(ctx context.Context, node int, socket, path string) ([]byte, error) {
	file, err := l.File(node, socket)
	if err != nil {
		return nil, err
	}
	client := &http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			var dialer net.Dialer
			return dialer.DialContext(ctx, "unix", file)
		},
	}}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://node"+path, http.NoBody)
	if err != nil {
		return nil, err
	}
	resp, err := client.Do(req)
	if err != nil {
		return nil, fmt.Errorf("node%d: %w", node, err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("node%d: %s: %s: %s", node, path, resp.Status, body)
	}
	return body, err
}

// Dump writes the mesh's logs, status, configuration and events to a new directory, and prints its path. The
// directory's name begins with by (the calling program) and name.
func (l Lab) Dump(ctx context.Context, by, name string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*time.Minute)
	defer cancel()
	dir, err := os.MkdirTemp("", by+"-"+name+"-")
	if err != nil {
		fmt.Fprintf(os.Stderr, "%s: dump: %v\n", by, err)
		return
	}
	save := func(file string, args ...string) {
		out, err := l.Command(ctx, append([]string{l.Script()}, args...)...).CombinedOutput()
		if err != nil {
			out = fmt.Appendf(out, "\n%s: %v\n", strings.Join(args, " "), err)
		}
		if err := os.WriteFile(filepath.Join(dir, file), out, 0o644); err != nil {
			fmt.Fprintf(os.Stderr, "%s: dump: %v\n", by, err)
		}
	}
	save("pods.txt", "kubectl", "get", "pods", "-A", "-o", "wide", "--show-labels")
	save("endpoints.yaml", "kubectl", "get", "serviceendpoints", "-A", "-o", "yaml")
	save("federation.yaml", "kubectl", "get", "federationpeers,importedservices", "-A", "-o", "yaml")
	save("events.txt", "kubectl", "get", "events", "-A", "--sort-by=.lastTimestamp")
	for _, app := range []string{"portolan-registrar", "portolan-dataplane", "portolan-signer", "portolan-controller", "portolan-federation"} {
		save(app+".log", "kubectl", "-n", MeshNamespace, "logs", "--selector", "app.kubernetes.io/name="+app,
			"--all-containers", "--prefix", "--timestamps", "--tail=-1")
		save(app+".previous.log", "kubectl", "-n", MeshNamespace, "logs", "--selector", "app.kubernetes.io/name="+app,
			"--all-containers", "--prefix", "--timestamps", "--tail=-1", "--previous")
	}
	for i := 1; i <= l.Nodes; i++ {
		node := strconv.Itoa(i)
		save("status-node"+node+".txt", "node", node, filepath.Join(l.Root, "bin/registrar"), "status")
		for _, path := range []string{"config_dump?include_eds", "clusters", "stats"} {
			file, _, _ := strings.Cut(path, "?")
			save("envoy-node"+node+"-"+file, "node", node, "curl", "-sS", "--unix-socket", EnvoySocket, "http://envoy/"+path)
		}
		save("nft-node"+node+".txt", "node", node, "nft", "list", "ruleset")
	}
	if err := os.CopyFS(filepath.Join(dir, "lab"), os.DirFS(filepath.Join(l.Dir, "log"))); err != nil {
		fmt.Fprintf(os.Stderr, "%s: dump: %v\n", by, err)
	}
	fmt.Fprintf(os.Stderr, "%s: logs, status, configuration and events are in %s\n", by, dir)
}

// Process returns the PID of the process in a node's network namespace whose arguments begin
// with args, for example of a container with hostNetwork.
func (l Lab) Process(node int, args ...string) (int, error) {
	file, err := l.File(node, "")
	if err != nil {
		return 0, err
	}
	network, err := os.Stat(filepath.Join(filepath.Dir(file), "ns/net"))
	if err != nil {
		return 0, err
	}
	lines, err := filepath.Glob("/proc/[0-9]*/cmdline")
	if err != nil {
		return 0, err
	}
	want := strings.Join(args, "\x00") + "\x00"
	for _, line := range lines {
		got, err := os.ReadFile(line)
		if err != nil || !strings.HasPrefix(string(got), want) {
			continue // the process has exited or does not match
		}
		if in, err := os.Stat(filepath.Join(filepath.Dir(line), "ns/net")); err == nil && os.SameFile(in, network) {
			return strconv.Atoi(filepath.Base(filepath.Dir(line)))
		}
	}
	return 0, fmt.Errorf("node%d runs no %s", node, strings.Join(args, " "))
}

// ListLeftovers lists what an uninstalled mesh has left on a node, apart from what docs/reference/installation.md allows.
func (l Lab) ListLeftovers(ctx context.Context, node int) (string, error) {
	const script = `grep -ls portolan /etc/cni/net.d/* /etc/cni/net.d/.[!.]*
grep ' /run/portolan' /proc/self/mountinfo
find /run/portolan /var/lib/portolan/ca -type f ! -name '*.lock' 2>/dev/null
find /run/portolan/netns /run/portolan/spool /run/portolan/bpf /var/lib/portolan/protected 2>/dev/null
nft list tables | grep -i portolan
for n in /run/netns/*; do
  nsenter --net="$n" nft list tables 2>/dev/null | grep -i portolan
  for family in -4 -6; do
    nsenter --net="$n" ip $family rule 2>/dev/null | grep fwmark
    nsenter --net="$n" ip $family route show table all 2>/dev/null | grep '^local default'
  done
done
true`
	out, err := l.Command(ctx, l.Script(), "node", strconv.Itoa(node), "sh", "-c", script).CombinedOutput()
	return string(out), err
}
