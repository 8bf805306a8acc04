package kubectlplugin

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/app/report"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
)

func newReconnectCommand(s process.Streams, c *kubectl.Cluster) *cobra.Command {
	var o report.ReconnectOptions
	cmd := &cobra.Command{
		Use: report.ReconnectUsage, Short: report.ReconnectSummary, Long: report.ReconnectHelp, Args: cobra.MaximumNArgs(1),
		Example:           "  kubectl portolan reconnect -A --dry-run\n  kubectl portolan reconnect -n shop deploy/checkout",
		ValidArgsFunction: completeFirstArgument(c, "pods"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := o.Complete(args); err != nil {
				return err
			}
			result, err := reconnectCluster(withProgress(cmd.Context(), s), c, o)
			if err != nil {
				return err
			}
			if result.Pods+len(result.Problems) == 0 {
				return fmt.Errorf("found no pod that uses the mesh for Services (%s in %s): check the names and the namespace's label",
					cmp.Or(o.Client, "all pods"), cmp.Or(o.Namespace, "all namespaces"))
			}
			return o.Print(s.Out, result)
		},
	}
	o.AddFlags(cmd)
	return cmd
}

// reconnectCluster runs `registrar reconnect` on all nodes, and merges their reports.
func reconnectCluster(ctx context.Context, c *kubectl.Cluster, o report.ReconnectOptions) (all status.BypassReport, err error) {
	nodes, err := c.Nodes(ctx)
	if err != nil {
		return all, err
	}
	command := []string{"reconnect", "-o", "json", "--namespace=" + o.Namespace, fmt.Sprint("--all-namespaces=", o.AllNamespaces), fmt.Sprint("--dry-run=", o.DryRun)}
	if o.Client != "" {
		command = append(command, o.Client)
	}
	for _, r := range queryNodesWithProgress(ctx, nodes, func(node kubectl.Node) (r status.BypassReport) {
		if node.Problem != "" {
			return status.BypassReport{Problems: []string{node.Problem}}
		}
		out, err := c.AskPod(ctx, node.Registrar, command...)
		if json.Unmarshal([]byte(out), &r) != nil { // err is also set if the report has problems
			return status.BypassReport{Problems: []string{describeSilence(node, err)}}
		}
		return r
	}) {
		all.Pods, all.Found, all.Problems = all.Pods+r.Pods, append(all.Found, r.Found...), append(all.Problems, r.Problems...)
	}
	return all, nil
}
