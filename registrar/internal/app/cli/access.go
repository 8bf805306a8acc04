package cli

import (
	"net/url"

	"github.com/spf13/cobra"

	"github.com/portolan-mesh/portolan/registrar/internal/app/flags"
	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/app/report"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/audit"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status/adminclient"
)

// NewAccessCommand returns `registrar access`.
func NewAccessCommand(s process.Streams) *cobra.Command {
	var o report.AccessOptions
	var socket string
	cmd := &cobra.Command{
		Use: "access [SERVICE]", Short: report.AccessSummary, Args: cobra.MaximumNArgs(1),
		Long:    report.AccessHelp + "\n\nIt covers only the pods of this node. In a cluster, use `kubectl portolan access`.",
		Example: "  registrar access -n shop payments",
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := o.Complete(args); err != nil {
				return err
			}
			result, err := o.Read(func(namespace string) (r audit.Report, err error) {
				_, err = adminclient.FetchJSON(cmd.Context(), socket, status.AccessPath+"?"+url.Values{"namespace": {namespace}}.Encode(), &r)
				return r, err
			})
			if err != nil {
				return err
			}
			return o.Print(s.Out, result, nil)
		},
	}
	o.AddFlags(cmd, "all")
	cmd.Flags().StringVar(&socket, "admin-socket", flags.DefaultAdminSocket, "the registrar's admin socket")
	return cmd
}
