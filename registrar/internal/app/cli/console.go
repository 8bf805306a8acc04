package cli

import (
	"cmp"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"net/url"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/portolan-mesh/portolan/api/authority"
	"github.com/portolan-mesh/portolan/registrar/internal/app/flags"
	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/app/report"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/console"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status/adminclient"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// NewConsoleCommand returns `registrar console`.
func NewConsoleCommand(s process.Streams) *cobra.Command {
	var node, services, compress bool
	var namespaces []string
	var socket, address, output string
	cmd := &cobra.Command{
		Use:   "console",
		Short: "show a live map of the mesh in a browser",
		Long: "Serves pages that show who calls which port, which calls fail and why, until it is interrupted. They\n" +
			"change nothing. Every user of this machine can read them. With -o json it prints the node's\n" +
			"services and counters once.",
		Example: "  registrar console --node",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if !node {
				return errors.New("--node is required, and shows only this node; for all nodes of a cluster, use kubectl portolan console")
			}
			if output == "" && (compress || len(namespaces) > 0) {
				return errors.New("--gzip and --namespaces apply only to the printed data: add -o json")
			}
			for _, namespace := range namespaces {
				if !authority.ValidLabel(namespace) {
					return fmt.Errorf("--namespaces %.80q: write the names of namespaces, such as shop,billing", namespace)
				}
			}
			path := status.ConsolePath + "?" + url.Values{"services": {strconv.FormatBool(services)}, "namespace": namespaces}.Encode()
			raw, err := adminclient.Fetch(cmd.Context(), socket, path)
			switch {
			case err != nil:
				return err
			case output == "json" && compress:
				w := gzip.NewWriter(s.Out)
				_, err = w.Write(raw)
				return cmp.Or(err, w.Close())
			case output == "json":
				_, err = s.Out.Write(raw)
				return err
			case output != "":
				return fmt.Errorf("-o %q: use json, or omit it to serve the pages", output)
			}
			return report.ServeConsole(cmd.Context(), s, address, newNodeSource(socket, path))
		},
	}
	cmd.Flags().BoolVar(&node, "node", false, "show the services that this node knows, and the calls of its pods")
	cmd.Flags().StringVar(&socket, "admin-socket", flags.DefaultAdminSocket, "the registrar's admin socket")
	cmd.Flags().BoolVar(&services, "services", true, "with -o json: also print the services, and not only the calls")
	cmd.Flags().StringSliceVar(&namespaces, "namespaces", nil, "with -o json: omit the calls that neither come from nor go to these namespaces")
	cmd.Flags().BoolVar(&compress, "gzip", false, "with -o json: compress the output")
	cmd.Flags().StringVarP(&output, "output", "o", "", "set to json to print the data once instead of serving pages")
	report.AddAddressFlag(cmd.Flags(), &address)
	return cmd
}

// newNodeSource returns the console's access to this node's registrar. path is the route of its readings.
func newNodeSource(socket, path string) console.Source {
	return console.Source{
		Command: "registrar",
		Read: func(ctx context.Context) ([]reading.Reading, error) {
			var r reading.Reading
			_, err := adminclient.FetchJSON(ctx, socket, path, &r)
			return []reading.Reading{r}, err
		},
		Outside: func(ctx context.Context) ([]model.OutsideReport, error) {
			var r model.OutsideReport
			_, err := adminclient.FetchJSON(ctx, socket, status.OutsidePath, &r)
			return []model.OutsideReport{r}, err
		},
		Check: func(ctx context.Context) ([]check.Result, error) { return checkLocally(ctx, socket) },
		Explain: func(ctx context.Context, pod, target string, request explain.Request) (explain.Answer, error) {
			doc, err := explainLocally(ctx, socket, pod, target, request)
			return doc.Answer, err
		},
	}
}
