package dnsserver

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/registrar/internal/app/flags"
	"github.com/portolan-mesh/portolan/registrar/internal/app/monitoring"
	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/dns"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/handover"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/hold"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/liveness"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/sleep"
)

const (
	// followInterval is the time between two checks of whether Envoy drains.
	followInterval = 500 * time.Millisecond
	// stopTimeout makes a deadlocked process release its sockets. The kubelet neither probes a terminating pod, nor kills it
	// before the end of its grace period.
	stopTimeout = 2 * time.Minute
)

// config holds the flags of `registrar dns`.
type config struct {
	Socket      string
	StateDir    string
	HTTPAddress string
	EnvoyAdmin  string
	LogLevel    string
	HoldFile    string
	FollowEnvoy bool
}

// NewCommand returns `registrar dns`.
func NewCommand(s process.Streams) *cobra.Command {
	var c config
	cmd := &cobra.Command{
		Use:   "dns",
		Short: "serve DNS for mesh hostnames inside the node's pods",
		Long: "Holds the DNS sockets in the pods' network namespaces. It is part of the data plane: it continues\n" +
			"while `registrar run` is unavailable, and starts with its last table. It also kills an Envoy that has hung for a\n" +
			"minute, so that the kubelet or systemd restarts it.",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return runDNS(cmd.Context(), c, s) },
	}
	f := cmd.Flags()
	f.StringVar(&c.Socket, "dns-socket", flags.DefaultDNSSocket, "socket to which 'registrar run' pushes the DNS table")
	f.StringVar(&c.StateDir, "state-dir", flags.DefaultStateDir, "directory of dns.json, the last saved table")
	f.StringVar(&c.HTTPAddress, "http-address", flags.DefaultDNSHTTP, "loopback address of /metrics and /healthz; empty: not served")
	f.StringVar(&c.EnvoyAdmin, "envoy-admin-path", flags.FindEnvoyAdmin(), "admin socket of the Envoy to kill if it hangs; empty: none; the variable "+flags.EnvoyAdminEnv+" changes the default")
	f.BoolVar(&c.FollowEnvoy, "follow-envoy", false, "hand DNS over to a waiting process as soon as that Envoy drains, and keep watching that Envoy")
	f.StringVar(&c.HoldFile, "hold-file", "", "path to which to copy the program "+hold.Program+", which waits until this process exits; empty: none")
	f.StringVar(&c.LogLevel, "log-level", "info", "minimum log level: debug, info, warn or error")
	return cmd
}

func runDNS(ctx context.Context, c config, s process.Streams) error {
	log, err := process.NewLogger(s.Err, c.LogLevel)
	if err != nil {
		return err
	}
	if c.HTTPAddress != "" {
		if err := flags.ValidateHTTPAddress(c.HTTPAddress, flags.DefaultDNSHTTP); err != nil {
			return err
		}
	}
	if c.FollowEnvoy && c.EnvoyAdmin == "" {
		return errors.New("--follow-envoy needs --envoy-admin-path")
	}
	if c.HoldFile != "" {
		held, err := holdEnvoy(c.HoldFile)
		if err != nil {
			return err
		}
		defer func() { _ = held.Close() }()
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	// Mesh DNS does this because it is replaced together with its Envoy, and does not depend on the registrar.
	monitor := liveness.Monitor{AdminSocket: c.EnvoyAdmin, Timeout: resource.HangTimeout, Log: log.With("component", "envoy")}
	if c.EnvoyAdmin != "" {
		go monitor.Run(ctx)
	}
	if err := c.serve(ctx, log.With("component", "dns")); err != nil || !c.FollowEnvoy {
		return err
	}
	<-ctx.Done() // the kubelet would stop Envoy if this process exited
	// A hung Envoy would ignore the kubelet's SIGTERM, and keep its sockets for the pod's whole grace period.
	monitor.Probe(context.WithoutCancel(ctx))
	return nil
}

// holdEnvoy makes the preStop hook of Envoy's container wait until the result is closed.
func holdEnvoy(path string) (*os.File, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("find the program %s: %w", hold.Program, err)
	}
	return hold.Acquire(filepath.Join(filepath.Dir(self), hold.Program), path)
}

// serve serves DNS until ctx is canceled, or until the Envoy that it follows drains.
func (c config) serve(ctx context.Context, log *slog.Logger) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	if c.FollowEnvoy {
		go func() {
			defer stop()
			c.awaitDrain(ctx, log)
		}()
	}
	result := make(chan error, 2)
	context.AfterFunc(ctx, func() {
		time.AfterFunc(stopTimeout, func() { result <- fmt.Errorf("mesh DNS did not stop within %s", stopTimeout) })
	})
	go func() {
		result <- dns.Run(ctx, dns.Config{
			Socket:    c.Socket,
			StateFile: filepath.Join(c.StateDir, "dns.json"),
			HTTP:      c.HTTPAddress,
			Registry:  monitoring.NewMetrics(),
			OpenAlive: func(netns string) (dns.Alive, error) { return capture.OpenAlive(netns) },
			Log:       log,
		})
	}()
	return process.IgnoreCanceled(<-result)
}

// awaitDrain returns when Envoy has stopped listening while two processes compete for the node's DNS, or when ctx is canceled.
func (c config) awaitDrain(ctx context.Context, log *slog.Logger) {
	for sleep.For(ctx, followInterval) {
		if !dns.HasStandby(c.Socket) {
			continue
		}
		if isListening, err := handover.IsListening(ctx, c.EnvoyAdmin); err == nil && !isListening {
			log.Info("leaving DNS to another process because Envoy drains")
			return
		}
	}
}
