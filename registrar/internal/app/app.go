package app

import (
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/portolan-mesh/portolan/registrar/internal/app/cli"
	"github.com/portolan-mesh/portolan/registrar/internal/app/controller"
	"github.com/portolan-mesh/portolan/registrar/internal/app/daemon"
	"github.com/portolan-mesh/portolan/registrar/internal/app/dnsserver"
	"github.com/portolan-mesh/portolan/registrar/internal/app/federator"
	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/app/signer"
	"github.com/portolan-mesh/portolan/registrar/internal/app/version"
)

// Main runs the command line and returns the exit status. After an error it prints the
// error on stderr and returns 1, or the status that the command's help documents.
func Main(args []string, stdout, stderr io.Writer) int {
	return process.Execute(newCommand(process.Streams{Out: stdout, Err: stderr}), args, stdout, stderr)
}

func newCommand(s process.Streams) *cobra.Command {
	root := &cobra.Command{
		Use:           "registrar",
		Short:         "run and inspect the control plane and DNS of the Portolan mesh on a node",
		SilenceUsage:  true,
		SilenceErrors: true,
		Version:       version.Get(),
		Args:          cobra.NoArgs,
		// Without a subcommand nothing starts, and a supervisor must not mistake that for success.
		RunE: func(cmd *cobra.Command, _ []string) error {
			return errors.Join(cmd.Usage(), errors.New("a command is required"))
		},
	}
	federation := cli.NewFederationCommand(s)
	federation.AddCommand(federator.NewCommand(s))
	process.AddGroup(root, "Troubleshooting", cli.NewCheckCommand(s), cli.NewExplainCommand(s), cli.NewStatusCommand(s))
	process.AddGroup(root, "Traffic", cli.NewAccessCommand(s), cli.NewConsoleCommand(s), cli.NewOutsideCommand(s), cli.NewTapCommand(s))
	process.AddGroup(root, "Management", cli.NewCACommand(s), federation, cli.NewReconnectCommand(s))
	process.AddGroup(root, "Server", daemon.NewCommand(s), dnsserver.NewCommand(s), signer.NewCommand(s), controller.NewCommand(s))
	process.AddGroup(root, "Node Setup", cli.NewBootstrapCommand(s), cli.NewEnvoyCommand(s), cli.NewInstallCommand(s), cli.NewUninstallCommand(s))
	root.AddCommand(newVersionCommand(s), controller.NewPreDeleteCommand())
	return root
}

func newVersionCommand(s process.Streams) *cobra.Command {
	return &cobra.Command{
		Use:   "version",
		Short: "print the version",
		Args:  cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			_, err := fmt.Fprintln(s.Out, version.Get())
			return err
		},
	}
}
