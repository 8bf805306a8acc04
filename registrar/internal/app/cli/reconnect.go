package cli

import (
	"net/url"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/portolan-mesh/portolan/registrar/internal/app/flags"
	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/app/report"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status/adminclient"
)

// NewReconnectCommand returns `registrar reconnect`.
func NewReconnectCommand(s process.Streams) *cobra.Command {
	var o report.ReconnectOptions
	var socket string
	var onlyRaw bool
	cmd := &cobra.Command{
		Use: report.ReconnectUsage, Short: report.ReconnectSummary, Args: cobra.MaximumNArgs(1),
		Long: report.ReconnectHelp + "\n\nIt covers only the pods of this node. In a cluster, use `kubectl portolan reconnect`.",
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := o.Complete(args); err != nil {
				return err
			}
			query := url.Values{"namespace": {o.Namespace}, "client": {o.Client}, "reset": {strconv.FormatBool(!o.DryRun)}}
			query.Set("outdated", strconv.FormatBool(o.Outdated))
			query.Set("only-raw", strconv.FormatBool(onlyRaw))
			var result status.BypassReport
			if _, err := adminclient.FetchJSON(cmd.Context(), socket, status.ReconnectPath+"?"+query.Encode(), &result); err != nil {
				return err
			}
			return o.Print(s.Out, result)
		},
	}
	o.AddFlags(cmd)
	cmd.Flags().BoolVar(&onlyRaw, "only-raw", false, "with --outdated, select only the raw TCP connections to HTTP ports")
	cmd.Flags().StringVar(&socket, "admin-socket", flags.DefaultAdminSocket, "the registrar's admin socket")
	return cmd
}
