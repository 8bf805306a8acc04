package dnsserver

import (
	"context"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/registrar/internal/app/flags"
	"github.com/portolan-mesh/portolan/registrar/internal/app/monitoring"
	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/dns"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/liveness"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
)

// config holds the flags of `registrar dns`.
type config struct {
	Socket      string
	StateDir    string
	HTTPAddress string
	EnvoyAdmin  string
	LogLevel    string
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
	// Mesh DNS does this because it is replaced together with its Envoy, and does not depend on the registrar.
	if c.EnvoyAdmin != "" {
		watching, stop := context.WithCancel(ctx)
		defer stop()
		go liveness.Monitor{AdminSocket: c.EnvoyAdmin, Timeout: resource.HangTimeout, Log: log.With("component", "envoy")}.Run(watching)
	}
	return process.IgnoreCanceled(dns.Run(ctx, dns.Config{
		Socket:    c.Socket,
		StateFile: filepath.Join(c.StateDir, "dns.json"),
		HTTP:      c.HTTPAddress,
		Registry:  monitoring.NewMetrics(),
		OpenAlive: func(netns string) (dns.Alive, error) { return capture.OpenAlive(netns) },
		Log:       log.With("component", "dns"),
	}))
}
