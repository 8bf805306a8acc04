package cli

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/portolan-mesh/portolan/registrar/internal/app/flags"
	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/installer"
)

// NewInstallCommand returns `registrar install`.
func NewInstallCommand(s process.Streams) *cobra.Command {
	var (
		c     flags.Install
		paths flags.NodePaths
	)
	cmd := &cobra.Command{
		Use:   "install",
		Short: "add the CNI plugin to this node's chain and exit",
		Long: "Copies the plugin's binary and adds the plugin to the network configuration that the runtime loads.\n" +
			"Only `registrar run` with --cni-conf-dir and --cni-bin-dir restores the plugin after later changes.\n\n" +
			"Exit status: 0 when the plugin is in the chain, 1 with the reason when it is not.",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := errors.Join(c.Validate(), paths.Validate()); err != nil {
				return err
			}
			cfg, err := c.BuildConfig(paths)
			if err != nil {
				return err
			}
			return runInstall(cmd.Context(), cfg, paths.CNISocket, s)
		},
	}
	f := cmd.Flags()
	c.AddChainFlags(f, flags.DefaultConfDir, flags.DefaultBinDir)
	paths.AddFlags(f)
	return cmd
}

func runInstall(ctx context.Context, cfg installer.Config, socket string, s process.Streams) error {
	cfg.Log = slog.New(slog.DiscardHandler) // the result reports every problem
	i, err := installer.New(cfg)
	if err != nil {
		return err
	}
	got := i.Install(ctx)
	if !got.Chained {
		return fmt.Errorf("the plugin is not in the CNI chain: %s", got.Problem)
	}
	fmt.Fprintf(s.Out, "%s: the binary is in place\n%s: the plugin is in the chain\n", filepath.Join(cfg.BinDir, installer.PluginType), got.File)
	if got.Problem != "" {
		fmt.Fprintf(s.Out, "warning: %s\n", got.Problem)
	}
	if !isListening(ctx, socket) {
		fmt.Fprintf(s.Out, "%s: nothing listens there yet; pods that opt in to the mesh wait until `registrar run` starts\n", socket)
	}
	return nil
}

// isListening reports whether a process accepts connections on a unix socket.
func isListening(ctx context.Context, socket string) bool {
	d := net.Dialer{Timeout: time.Second}
	conn, err := d.DialContext(ctx, "unix", socket)
	if err != nil {
		return false
	}
	_ = conn.Close() // the connection was only a probe
	return true
}
