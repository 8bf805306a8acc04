package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/portolan-mesh/portolan/scripts/bench/internal/handwritten"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
)

// handwrittenProxy is an Envoy or HAProxy with a hand-written configuration.
type handwrittenProxy struct{ cmd *exec.Cmd }

// startHandwrittenEnvoy starts an Envoy between two pods, and waits until the server responds through it.
func startHandwrittenEnvoy(ctx context.Context, r *rig, workers int, client, server *node.Pod) (*handwrittenProxy, error) {
	config, err := prepareHandwritten(client, server)
	if err != nil {
		return nil, err
	}
	path := filepath.Join(config.Dir, "envoy.yaml")
	if err := config.Write(path); err != nil {
		return nil, err
	}
	return startHandwritten(ctx, config, r.envoyPath(), handwritten.Arguments(path, workers)...)
}

// startHAProxy is like startHandwrittenEnvoy, for an HAProxy with one thread.
func startHAProxy(ctx context.Context, client, server *node.Pod) (*handwrittenProxy, error) {
	config, err := prepareHandwritten(client, server)
	if err != nil {
		return nil, err
	}
	path := filepath.Join(config.Dir, "haproxy.cfg")
	if err := config.WriteHAProxy(path); err != nil {
		return nil, err
	}
	binary, err := exec.LookPath("haproxy")
	if err != nil {
		binary = "/usr/sbin/haproxy" // Debian's location is often not in PATH
	}
	return startHandwritten(ctx, config, binary, "-db", "-f", path)
}

// prepareHandwritten creates a directory with certificates.
func prepareHandwritten(client, server *node.Pod) (handwritten.Config, error) {
	dir, err := os.MkdirTemp(logDir, "handwritten-")
	if err != nil {
		return handwritten.Config{}, fmt.Errorf("create a directory: %w", err)
	}
	return handwritten.Config{Dir: dir, ClientNetns: client.Netns, ServerNetns: server.Netns, ServerIP: server.IP()}, handwritten.WriteCertificates(dir)
}

func startHandwritten(ctx context.Context, config handwritten.Config, binary string, args ...string) (*handwrittenProxy, error) {
	log, err := os.Create(filepath.Join(config.Dir, "proxy.log"))
	if err != nil {
		return nil, fmt.Errorf("create a log: %w", err)
	}
	defer log.Close()                    // the proxy has its own descriptor
	cmd := exec.Command(binary, args...) //nolint:noctx // lives until stop
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start a hand-written proxy: %w", err)
	}
	h := &handwrittenProxy{cmd: cmd}
	if err := awaitHandwritten(ctx, config.ClientNetns); err != nil {
		text, _ := os.ReadFile(log.Name())
		return nil, errors.Join(fmt.Errorf("%s does not respond: %w; its log is:\n%s", binary, err, text), h.stop())
	}
	return h, nil
}

// awaitHandwritten repeats a request from the client's network namespace until the proxy responds.
func awaitHandwritten(ctx context.Context, netns string) error {
	const startTimeout = time.Minute
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	client := newCaller(netns, false)
	for {
		_, err := client.getOK(ctx, formatLoopbackURL(handwritten.HTTP1Port))
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("after %s: %w", startTimeout, err)
		case <-time.After(20 * time.Millisecond):
		}
	}
}

func formatLoopbackURL(port int) string { return fmt.Sprintf("http://127.0.0.1:%d/", port) }

func (h *handwrittenProxy) stop() error {
	if err := h.cmd.Process.Kill(); err != nil {
		return fmt.Errorf("kill %s: %w", h.cmd.Path, err)
	}
	_ = h.cmd.Wait() // the error only reports the signal
	return nil
}
