package chart

import (
	"context"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"regexp"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/containernetworking/plugins/pkg/ns"
	"github.com/google/go-containerregistry/pkg/registry"

	"github.com/portolan-mesh/portolan/scripts/harness/page"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/lab"
)

const (
	nodes = 2
	// registryAddress replaces registry.example.org. It is on loopback, where containerd does not require TLS.
	registryAddress = "127.0.0.1:5000"
)

func TestMain(m *testing.M) {
	if lab.Inside() {
		os.Exit(m.Run())
	}
	if err := runInLab(); err != nil {
		fmt.Fprintln(os.Stderr, "chart:", err)
		os.Exit(1)
	}
}

func openLab() (lab.Lab, error) {
	return lab.Open(repo.Path("."), "/tmp/portolan-chart", nodes, os.Stdout)
}

// runInLab runs the tests in a lab without the mesh. Its nodes have the public images that the chart and the docs name.
func runInLab() error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT)
	defer stop()
	l, err := openLab()
	if err != nil {
		return err
	}
	busybox, err := exec.LookPath("busybox")
	if err != nil {
		return err
	}
	return l.Host(ctx, os.Getenv("KEEP") != "", func(ctx context.Context) error {
		if err := l.Run(ctx, l.Script(), "load", "envoyproxy/envoy:v1.40.0", repo.Path("bin/envoy")); err != nil {
			return err
		}
		return l.Run(ctx, l.Script(), "load", "library/busybox:1.37", busybox)
	})
}

// user runs shell commands in a directory with the example applications. If RELEASE is set, the directory has those
// artifacts in bin/release. Otherwise it has the parts of a clone that README uses.
type user struct {
	lab lab.Lab
	dir string
	// timeout limits each script.
	timeout time.Duration
}

// prelude precedes every script. make needs the real home directory for Go's caches. The test's registry has no certificate.
const prelude = `
make() { DOCKER_CONFIG=$HOME HOME=$BUILD_HOME command make --no-print-directory -C "$ROOT" "$@"; }
skopeo() { command skopeo --insecure-policy "$@" --quiet --dest-tls-verify=false; }
`

func newUser(t *testing.T) user {
	t.Helper()
	l, err := openLab()
	if err != nil {
		t.Fatal(err)
	}
	u := user{l, t.TempDir(), 6 * time.Minute} // above the timeouts of Helm
	artifacts := `ln -s "$ROOT/bin/kubectl-portolan" bin/
		ln -s "$ROOT/registrar" .`
	if os.Getenv("RELEASE") != "" {
		artifacts = `cp "$RELEASE"/* bin/release/
		tar -x -C tools -f bin/release/kubectl-portolan_*_linux_` + runtime.GOARCH + `.tar.gz`
	}
	u.run(t, `mkdir -p bin/release tools testdata
		cp -r "$ROOT"/testdata/pods testdata/
		ln -s "$ROOT/bin/helm" tools/
		printf '#!/bin/sh\nexec "%s/bin/lab/hyperkube" kubectl "$@"\n' "$ROOT" > tools/kubectl
		chmod +x tools/kubectl
		`+artifacts)
	t.Cleanup(func() {
		if t.Failed() {
			l.Dump(context.WithoutCancel(t.Context()), "chart", t.Name())
		}
	})
	u.startRegistry(t)
	return u
}

// startRegistry serves one image registry at registryAddress, in the test's network namespace and on each node.
func (u user) startRegistry(t *testing.T) {
	t.Helper()
	server := &http.Server{Handler: registry.New(registry.Logger(log.New(io.Discard, "", 0))), ReadHeaderTimeout: time.Minute}
	t.Cleanup(func() { _ = server.Close() })
	namespaces := []string{"/proc/self/ns/net"}
	for i := 1; i <= nodes; i++ {
		path, err := u.lab.File(i, "proc/1/ns/net")
		if err != nil {
			t.Fatal(err)
		}
		namespaces = append(namespaces, path)
	}
	for _, path := range namespaces {
		if err := ns.WithNetNSPath(path, func(ns.NetNS) error {
			listener, err := net.Listen("tcp", registryAddress)
			if err == nil {
				go func() { _ = server.Serve(listener) }()
			}
			return err
		}); err != nil {
			t.Fatal(err)
		}
	}
}

func (u user) newCommand(ctx context.Context, script string) *exec.Cmd {
	script = strings.ReplaceAll(script, "registry.example.org", registryAddress)
	cmd := exec.CommandContext(ctx, "bash", "-euo", "pipefail", "-c", prelude+script)
	cmd.Dir, cmd.WaitDelay = u.dir, time.Second
	cmd.Env = []string{
		"PATH=" + u.dir + "/tools:" + os.Getenv("PATH"), "HOME=" + u.dir, "KUBECONFIG=" + u.lab.Dir + "/kubeconfig",
		"ROOT=" + u.lab.Root, "LAB=" + u.lab.Dir, "RELEASE=" + os.Getenv("RELEASE"), "BUILD_HOME=" + os.Getenv("HOME"),
	}
	for _, name := range []string{"GOCACHE", "GOFLAGS", "GOMODCACHE", "GOPATH", "XDG_CACHE_HOME"} {
		cmd.Env = append(cmd.Env, name+"="+os.Getenv(name))
	}
	return cmd
}

// run runs a script, and fails the test unless its output matches the patterns in order.
func (u user) run(t *testing.T, script string, patterns ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), u.timeout)
	defer cancel()
	out, err := u.newCommand(ctx, script).CombinedOutput()
	if err != nil {
		t.Fatalf("%s\n%v\n%s", script, err, out)
	}
	if want := strings.Join(patterns, "(?s:.*)"); !regexp.MustCompile(want).Match(out) {
		t.Fatalf("%s\nthe output does not match %s:\n%s", script, want, out)
	}
	return string(out)
}

// readScript returns the commands under these headings of a page.
func readScript(t *testing.T, file string, headings ...string) string {
	t.Helper()
	script, err := page.JoinScripts(repo.Path(file), headings...)
	if err != nil {
		t.Fatal(err)
	}
	return script
}
