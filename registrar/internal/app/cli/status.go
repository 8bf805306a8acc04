package cli

import (
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/portolan-mesh/portolan/registrar/internal/app/flags"
	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/app/report"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status/adminclient"
)

// NewStatusCommand returns `registrar status`.
func NewStatusCommand(s process.Streams) *cobra.Command {
	var socket string
	var output report.Format
	var summary bool
	var namespaces []string
	cmd := &cobra.Command{
		Use:   "status",
		Short: "print the state of the running registrar",
		Long: "Prints the state of the running registrar.\n\n" +
			"Exit status: 0 if the registrar is ready to add pods to the mesh, 2 if it responds but is not ready, 1 if it\n" +
			"does not respond or a flag is invalid.",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if len(namespaces) > 0 && (summary || output == report.Text) {
				return errors.New("--pods-in selects a part of the document: pass -o json or -o yaml, without --summary")
			}
			var doc status.Document
			raw, err := adminclient.FetchJSON(cmd.Context(), socket, status.DocumentPath, &doc)
			if err != nil {
				return err
			}
			switch {
			case summary:
				err = output.Print(s.Out, doc.Summarize(), status.NewCluster([]status.Summary{doc.Summarize()}).Print)
			case len(namespaces) > 0:
				doc.Attachments = slices.DeleteFunc(doc.Attachments, func(a status.Attachment) bool { return !slices.Contains(namespaces, a.Namespace) })
				doc.Services, doc.KubeServices, doc.Routes = nil, nil, nil
				err = output.Print(s.Out, doc, doc.Print)
			case output == report.Text:
				err = doc.Print(s.Out)
			default:
				err = output.PrintEncoded(s.Out, raw)
			}
			if err == nil && !doc.Ready {
				err = process.ExitError{Status: report.ExitNotReady, Err: fmt.Errorf("not ready: %s", doc.Missing)}
			}
			return err
		},
	}
	cmd.Flags().StringVar(&socket, "admin-socket", flags.DefaultAdminSocket, "the registrar's admin socket")
	output.AddFlag(cmd)
	cmd.Flags().BoolVar(&summary, "summary", false, "count the pods and services instead of listing them")
	cmd.Flags().StringSliceVar(&namespaces, "pods-in", nil, "with -o json or yaml: omit the services, the routes, and the attachments outside these `namespaces`")
	return cmd
}
