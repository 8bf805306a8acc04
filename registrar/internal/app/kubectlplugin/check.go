package kubectlplugin

import (
	"context"
	"encoding/json"
	"errors"

	"github.com/spf13/cobra"

	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/app/report"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
)

func newCheckCommand(s process.Streams, c *kubectl.Cluster) *cobra.Command {
	var o report.CheckOptions
	cmd := &cobra.Command{
		Use: "check", Short: "check the mesh on every node", Long: report.CheckHelp, Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			checks, err := checkCluster(withProgress(cmd.Context(), s), c)
			if err != nil {
				return err
			}
			return o.Print(s.Out, checks)
		},
	}
	o.AddFlags(cmd)
	return cmd
}

// checkCluster returns all that `kubectl portolan check` prints.
func checkCluster(ctx context.Context, c *kubectl.Cluster) ([]check.Result, error) {
	nodes, err := c.Nodes(ctx)
	if err != nil {
		return nil, err
	}
	reports := queryNodesWithProgress(ctx, nodes, func(node kubectl.Node) check.NodeReport {
		return check.NodeReport{Node: node, Results: checkNode(ctx, c, node)}
	})
	return check.ClusterFacts{API: c, Nodes: reports}.Check(ctx), nil
}

// checkNode runs `registrar check` on a node and returns the results.
func checkNode(ctx context.Context, c *kubectl.Cluster, node kubectl.Node) []check.Result {
	if node.Problem != "" {
		reason := "no registrar"
		if node.IsDown {
			reason = "node down"
		}
		return []check.Result{{Name: check.RegistrarID, Reason: reason, Problems: []check.Finding{check.SeparateFix(node.Problem, string(node.Fix))}}}
	}
	out, err := c.AskPod(ctx, node.Registrar, "check", "-o", "json")
	var checks []check.Result
	if json.Unmarshal([]byte(out), &checks) != nil || len(checks) == 0 { // err is also set if a check merely failed
		silence := newSilenceError(ctx, c, node, err)
		other, _ := errors.AsType[otherVersion](silence)
		return []check.Result{{Name: check.RegistrarID, Reason: classifySilence(node, err) + " " + string(other), Problems: check.DescribeErrors(silence)}}
	}
	return checks
}
