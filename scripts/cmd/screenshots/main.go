// Screenshots makes the pictures of the console for the documentation. It starts a sandboxed node and an API server with
// a small shop, stages the incidents in scene.go, and captures the console in Chromium. Run it with `make screenshots`.
//
// It is not shipped.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/harness/sandbox"
	"github.com/portolan-mesh/portolan/scripts/harness/script"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const (
	// logDir and consoleAddress are in the sandbox.
	logDir         = "/run/screenshots"
	consoleAddress = "127.0.0.1:15074"
	cleanupTimeout = 20 * time.Second
)

type settings struct {
	bin, envoy, chromium, out string
	duration                  time.Duration
	all                       bool
}

func main() {
	os.Exit(sandbox.RunForCaller(runInSandbox))
}

func runInSandbox() int {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	var s settings
	flag.StringVar(&s.bin, "bin", "bin", "directory with the binaries that make builds")
	flag.StringVar(&s.envoy, "envoy", "", "another Envoy (default: the one in -bin)")
	flag.StringVar(&s.chromium, "chromium", "chromium", "the browser")
	flag.StringVar(&s.out, "out", "docs/images", "directory for the pictures")
	flag.DurationVar(&s.duration, "duration", 5*time.Minute, "how long to send traffic first, half of it with incidents; the default fills the sparklines")
	flag.BoolVar(&s.all, "all", false, "also capture every page and the output of the commands, for review")
	flag.Parse()
	if err := script.Run(ctx, "/run", func(tb testing.TB) error {
		tb.Helper()
		return runNode(tb, s)
	}); err != nil {
		fmt.Fprintln(os.Stderr, "screenshots:", sandbox.KeepLogs(logDir, "screenshots", err))
		return 1
	}
	return 0
}

func runNode(tb testing.TB, s settings) (err error) {
	tb.Helper()
	bin, err := filepath.Abs(s.bin)
	if err != nil {
		return err
	}
	if err := errors.Join(os.Mkdir(logDir, 0o755), os.MkdirAll(s.out, 0o755)); err != nil {
		return err
	}
	plane := controlplane.Start(tb, filepath.Join(bin, "registrar"), repo.Path("registrar/deploy"))
	// No kubelet runs these, and check would warn about their image.
	plane.Kubectl(tb, "delete", "daemonsets,deployments", "--all", "--namespace=portolan-system", "--wait=false")
	plane.Server.InstallGatewayAPI(tb)
	n, err := node.Start(tb.Context(), node.Options{Bin: bin, Envoy: s.envoy, LogDir: logDir, RegistrarFlags: append(plane.NodeFlags(tb), "--log-level=info")})
	if err != nil {
		return err
	}
	defer func() {
		cleanUp, cancel := context.WithTimeout(context.WithoutCancel(tb.Context()), cleanupTimeout)
		defer cancel()
		err = errors.Join(err, n.Close(cleanUp))
	}()
	return showShop(tb, startShop(tb, plane, n), newTools(tb, plane, n), s)
}

// showShop runs the traffic and the console, begins the incidents halfway, and captures the output while they continue.
func showShop(tb testing.TB, shop *shop, t tools, s settings) error {
	tb.Helper()
	var background sync.WaitGroup
	defer background.Wait()
	ctx, stop := context.WithCancelCause(tb.Context())
	defer stop(nil)
	background.Go(func() {
		out, err := t.newCommand(ctx, "console", "--address="+consoleAddress).CombinedOutput()
		stop(errors.Join(fmt.Errorf("the console has exited: %s", out), err))
	})
	early, stopEarly := context.WithTimeout(ctx, s.duration/10)
	defer stopEarly()
	for i, c := range listCalls() {
		if shop.deployments[c.from].namespace == outsideNamespace {
			background.Go(func() { shop.repeatCall(early, c, 0) })
		} else {
			background.Go(func() { shop.repeatCall(ctx, c, float64(i)) })
		}
	}
	fmt.Fprintf(os.Stderr, "sending traffic for %s\n", s.duration)
	if wait.Sleep(ctx, s.duration/2) {
		shop.beginIncidents(tb)
	}
	if !wait.Sleep(ctx, s.duration/2) {
		return context.Cause(ctx)
	}
	if err := capturePages(ctx, s); err != nil || !s.all {
		return err
	}
	return t.writeOutputs(ctx, listCommands(shop), s.out)
}
