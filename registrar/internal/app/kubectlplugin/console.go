package kubectlplugin

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/app/report"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/console"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

func newConsoleCommand(s process.Streams, c *kubectl.Cluster) *cobra.Command {
	var address string
	cmd := &cobra.Command{
		Use: "console", Short: "show a live map of the mesh in a browser", Args: cobra.NoArgs,
		Long: "Serves read-only pages that show who calls which port, and which calls fail and why, until it is interrupted.\n" +
			"Every user of this machine can read them.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if _, err := c.Registrars(cmd.Context()); err != nil {
				return err
			}
			return report.ServeConsole(cmd.Context(), s, address, newClusterSource(s, c))
		},
	}
	report.AddAddressFlag(cmd.Flags(), &address)
	return cmd
}

// newClusterSource returns the console's access to all nodes.
func newClusterSource(s process.Streams, c *kubectl.Cluster) console.Source {
	return console.Source{
		Command: "kubectl portolan",
		Read:    (&clusterReader{cluster: c, poller: newPoller()}).read,
		Outside: func(ctx context.Context) ([]model.OutsideReport, error) { return readClusterOutside(ctx, c, "", true) },
		Check:   func(ctx context.Context) ([]check.Result, error) { return checkCluster(ctx, c) },
		Explain: func(ctx context.Context, pod, target string, request explain.Request) (explain.Answer, error) {
			doc, err := explainCall(ctx, s, c, explainArgs{caller: pod, target: target, request: request})
			return doc.Answer, err
		},
	}
}
