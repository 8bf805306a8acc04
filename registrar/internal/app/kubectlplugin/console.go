package kubectlplugin

import (
	"context"
	"encoding/json"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/app/report"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/console"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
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
	round := 0
	return console.Source{
		Command: "kubectl portolan",
		Read: func(ctx context.Context) ([]reading.Reading, error) {
			round++
			return readCluster(ctx, c, round)
		},
		Outside: func(ctx context.Context) ([]model.OutsideReport, error) { return readClusterOutside(ctx, c, "", true) },
		Check:   func(ctx context.Context) ([]check.Result, error) { return checkCluster(ctx, c) },
		Explain: func(ctx context.Context, pod, target string, request explain.Request) (explain.Answer, error) {
			doc, err := explainCall(ctx, s, c, explainArgs{caller: pod, target: target, request: request})
			return doc.Answer, err
		},
	}
}

// readCluster queries the registrars of all nodes. They all know the same services, so only one registrar is asked for
// them. The choice rotates each round, in case that registrar does not respond.
func readCluster(ctx context.Context, c *kubectl.Cluster, round int) ([]reading.Reading, error) {
	nodes, err := c.Nodes(ctx)
	if err != nil {
		return nil, err
	}
	var running []string
	for _, node := range nodes {
		if node.Problem == "" {
			running = append(running, node.Name)
		}
	}
	withServices := ""
	if len(running) > 0 {
		withServices = running[round%len(running)]
	}
	return queryNodesWithProgress(ctx, nodes, func(node kubectl.Node) reading.Reading {
		if node.Problem != "" {
			return reading.Reading{Node: node.Name, Problems: []string{node.Problem}}
		}
		r := readNode(ctx, c, node, node.Name == withServices)
		r.Node = node.Name
		return r
	}), nil
}

func readNode(ctx context.Context, c *kubectl.Cluster, node kubectl.Node, services bool) reading.Reading {
	var r reading.Reading
	text, err := c.AskPod(ctx, node.Registrar, "console", "--node", "-o", "json", "--services="+strconv.FormatBool(services))
	if err == nil {
		err = json.Unmarshal([]byte(text), &r)
	}
	if err != nil {
		return reading.Reading{Problems: []string{describeSilence(ctx, c, node, err)}}
	}
	return r
}
