package cli

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/portolan-mesh/portolan/registrar/internal/app/flags"
	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// NewBootstrapCommand returns `registrar bootstrap`.
func NewBootstrapCommand(s process.Streams) *cobra.Command {
	var (
		mesh                   flags.Mesh
		limits                 limitsConfig
		xdsSocket, adminSocket string
		output, accessLog      string
	)
	cmd := &cobra.Command{
		Use:   "bootstrap",
		Short: "print the bootstrap configuration for the node's Envoy",
		Long: "Prints Envoy's bootstrap configuration. Start Envoy 1.40 or later with this configuration, and with\n" +
			"--disable-hot-restart (another Envoy may run on the node), --drain-time-s near the pods' grace\n" +
			"period and --drain-strategy immediate. With --ignore-unknown-dynamic-fields it opens the listeners\n" +
			"of new pods a little sooner. Without a CPU limit or --concurrency it starts a worker for each core;\n" +
			"4 are enough for most nodes.\n\n" +
			"It also creates the directory of Envoy's admin socket, without which Envoy exits. A reboot empties /run, so run\n" +
			"bootstrap before each start of Envoy.",
		Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			if _, _, err := mesh.Complete(); err != nil {
				return err
			}
			params := resource.BootstrapParams{
				NodeID: mesh.Node, Cluster: mesh.Domain, Locality: model.Locality{Region: mesh.Region, Zone: mesh.Zone},
				XDSSocket: xdsSocket, AdminSocket: adminSocket, AccessLog: resource.AccessLog(accessLog),
			}
			if err := limits.applyTo(&params); err != nil {
				return err
			}
			out, err := resource.Bootstrap(params)
			if err != nil {
				return err
			}
			if output != "" {
				return writeBootstrap(output, out, adminSocket)
			}
			if err := createAdminDir(adminSocket); err != nil {
				// The configuration may be for another machine.
				fmt.Fprintf(s.Err, "registrar: %v: create it before Envoy starts\n", err)
			}
			_, err = s.Out.Write(out)
			return err
		},
	}
	f := cmd.Flags()
	mesh.AddFlags(f)
	limits.addFlags(f)
	f.StringVar(&xdsSocket, "xds-socket", flags.DefaultXDSSocket, "the registrar's xDS socket as Envoy sees it")
	f.StringVar(&adminSocket, "admin-path", flags.DefaultEnvoyAdmin, "socket path of Envoy's admin interface")
	f.StringVar(&accessLog, "access-log", string(resource.LogFailures), "calls that Envoy logs to its standard output: off, failures or all")
	f.StringVar(&output, "output", "", "file to write to, for use without a shell that redirects the output")
	return cmd
}

func writeBootstrap(path string, data []byte, adminSocket string) error {
	// The directory may be missing after a reboot, or if the registrar has only just started.
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil { //nolint:gosec // same reason as for the file
		return fmt.Errorf("create the directory for Envoy's configuration: %w", err)
	}
	if err := os.WriteFile(path, data, 0o644); err != nil { //nolint:gosec // Envoy may run as another user; there is no secret in it
		return fmt.Errorf("write Envoy's configuration: %w", err)
	}
	return createAdminDir(adminSocket)
}

func createAdminDir(adminSocket string) error {
	if err := os.MkdirAll(filepath.Dir(adminSocket), 0o700); err != nil {
		return fmt.Errorf("create the directory of Envoy's admin socket: %w", err)
	}
	return nil
}
