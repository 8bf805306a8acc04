package cli

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/portolan-mesh/portolan/registrar/internal/app/flags"
	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/app/report"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status/adminclient"
)

// NewCheckCommand returns `registrar check`.
func NewCheckCommand(s process.Streams) *cobra.Command {
	var (
		o        report.CheckOptions
		socket   string
		pre      bool
		node     preConfig
		preFlags = pflag.NewFlagSet("pre", pflag.ContinueOnError)
	)
	cmd := &cobra.Command{
		Use:   "check",
		Short: "check the mesh on this node",
		Long:  report.CheckHelp + "\n\nWith --pre it checks whether the mesh can be installed on this node, and needs no registrar.",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if flag := findSetFlag(preFlags); flag != "" && !pre {
				return fmt.Errorf("--%s is only for --pre: a running registrar is checked with its own settings", flag)
			}
			if pre {
				if err := node.complete(); err != nil {
					return err
				}
				return o.Print(s.Out, node.runChecks(cmd.Context()))
			}
			checks, err := checkLocally(cmd.Context(), socket)
			if err != nil {
				return err
			}
			return o.Print(s.Out, checks)
		},
	}
	f := cmd.Flags()
	f.StringVar(&socket, "admin-socket", flags.DefaultAdminSocket, "the registrar's admin socket")
	o.AddFlags(cmd)
	f.BoolVar(&pre, "pre", false, "check a node before the installation")
	node.addFlags(preFlags)
	f.AddFlagSet(preFlags)
	return cmd
}

// findSetFlag returns the name of a flag that the user has set, or "" if there is none.
func findSetFlag(flagSet *pflag.FlagSet) string {
	name := ""
	flagSet.VisitAll(func(f *pflag.Flag) {
		if f.Changed && name == "" {
			name = f.Name
		}
	})
	return name
}

// checkLocally returns all that `registrar check` prints.
func checkLocally(ctx context.Context, socket string) ([]check.Result, error) {
	var checks []check.Result
	_, err := adminclient.FetchJSON(ctx, socket, status.CheckPath, &checks)
	return checks, err
}
