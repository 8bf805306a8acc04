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
)

// config holds the flags of `registrar dns`.
type config struct {
	Socket      string
	StateDir    string
	HTTPAddress string
	LogLevel    string
}

// NewCommand returns `registrar dns`.
func NewCommand(s process.Streams) *cobra.Command {
	var c config
	cmd := &cobra.Command{
		Use:   "dns",
		Short: "serve DNS for mesh hostnames inside the node's pods",
		Long: "Holds the DNS sockets in the pods' network namespaces. It is part of the data plane: it continues\n" +
			"while `registrar run` is unavailable, and starts with its last table.",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return runDNS(cmd.Context(), c, s) },
	}
	f := cmd.Flags()
	f.StringVar(&c.Socket, "dns-socket", flags.DefaultDNSSocket, "socket to which 'registrar run' pushes the DNS table")
	f.StringVar(&c.StateDir, "state-dir", flags.DefaultStateDir, "directory of dns.json, the last saved table")
	f.StringVar(&c.HTTPAddress, "http-address", flags.DefaultDNSHTTP, "loopback address of /metrics and /healthz; empty: not served")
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
	return process.IgnoreCanceled(dns.Run(ctx, dns.Config{
		Socket:    c.Socket,
		StateFile: filepath.Join(c.StateDir, "dns.json"),
		HTTP:      c.HTTPAddress,
		Registry:  monitoring.NewMetrics(),
		OpenAlive: func(netns string) (dns.Alive, error) { return capture.OpenAlive(netns) },
		Log:       log.With("component", "dns"),
	}))
}
