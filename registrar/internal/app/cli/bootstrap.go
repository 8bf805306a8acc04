package cli

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/portolan-mesh/portolan/registrar/internal/app/flags"
	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/app/version"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/module"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const noExecFix = "choose a directory on another file system with registrar bootstrap --module-dir"

// bootstrapConfig holds the flags of `registrar bootstrap`.
type bootstrapConfig struct {
	mesh                   flags.Mesh
	limits                 limitsConfig
	xdsSocket, adminSocket string
	output, moduleDir      string
	accessLog              string
}

// NewBootstrapCommand returns `registrar bootstrap`.
func NewBootstrapCommand(s process.Streams) *cobra.Command {
	var c bootstrapConfig
	cmd := &cobra.Command{
		Use:   "bootstrap",
		Short: "print the bootstrap configuration for the node's Envoy",
		Long: "Prints Envoy's bootstrap configuration. Start Envoy 1.40 or later with this configuration, and with\n" +
			"--disable-hot-restart (another Envoy may run on the node), --drain-time-s near the pods' grace\n" +
			"period and --drain-strategy immediate. With --ignore-unknown-dynamic-fields it opens the listeners\n" +
			"of new pods a little sooner. Without a CPU limit or --concurrency it starts a worker for each core;\n" +
			"4 are enough for most nodes.\n\n" +
			"It also writes the module that Envoy loads, and creates the directory of Envoy's admin socket. Envoy exits without\n" +
			"either, and must see both at the same paths. A reboot empties /run, so run bootstrap before each start of Envoy.",
		Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error { return c.run(s) },
	}
	f := cmd.Flags()
	c.mesh.AddFlags(f)
	c.limits.addFlags(f)
	f.StringVar(&c.xdsSocket, "xds-socket", flags.DefaultXDSSocket, "the registrar's xDS socket as Envoy sees it")
	f.StringVar(&c.adminSocket, "admin-path", flags.DefaultEnvoyAdmin, "socket path of Envoy's admin interface")
	f.StringVar(&c.accessLog, "access-log", string(resource.LogFailures), "calls that Envoy logs to its standard output: off, failures or all")
	f.StringVar(&c.output, "output", "", "file to write to, for use without a shell that redirects the output")
	f.StringVar(&c.moduleDir, "module-dir", "",
		"directory for Envoy's module, which must not be mounted noexec; by default the directory of --output, or else "+filepath.Dir(resource.DefaultModulePath))
	return cmd
}

func (c *bootstrapConfig) run(s process.Streams) error {
	params, err := c.buildParams()
	if err != nil {
		return err
	}
	out, err := resource.Bootstrap(params)
	if err != nil {
		return err
	}
	moduleErr := writeModule(params.ModulePath)
	if c.output != "" {
		if moduleErr != nil {
			return moduleErr
		}
		return writeBootstrap(c.output, out, c.adminSocket)
	}
	if errors.Is(moduleErr, module.ErrNoExec) {
		return moduleErr
	}
	// The configuration may be for another machine.
	if moduleErr != nil {
		fmt.Fprintf(s.Err, "registrar: %v: run this command where Envoy starts, as a user who may write there\n", moduleErr)
	}
	if err := createAdminDir(c.adminSocket); err != nil {
		fmt.Fprintf(s.Err, "registrar: %v: create it before Envoy starts\n", err)
	}
	_, err = s.Out.Write(out)
	return err
}

func (c *bootstrapConfig) buildParams() (resource.BootstrapParams, error) {
	if _, _, err := c.mesh.Complete(); err != nil {
		return resource.BootstrapParams{}, err
	}
	defaultDir := filepath.Dir(cmp.Or(c.output, resource.DefaultModulePath))
	modulePath, err := filepath.Abs(filepath.Join(cmp.Or(c.moduleDir, defaultDir), filepath.Base(resource.DefaultModulePath)))
	if err != nil {
		return resource.BootstrapParams{}, fmt.Errorf("find the directory for Envoy's module: %w", err)
	}
	params := resource.BootstrapParams{
		NodeID: c.mesh.Node, Cluster: c.mesh.Domain, Release: version.Get(), Locality: model.Locality{Region: c.mesh.Region, Zone: c.mesh.Zone},
		XDSSocket: c.xdsSocket, AdminSocket: c.adminSocket, ModulePath: modulePath, AccessLog: resource.AccessLog(c.accessLog),
	}
	err = c.limits.applyTo(&params)
	return params, err
}

func writeModule(path string) error {
	err := module.Write(path)
	if errors.Is(err, module.ErrNoExec) {
		return fmt.Errorf("%w: %w", err, model.Fix(noExecFix))
	}
	return err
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
