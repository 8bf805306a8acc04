package kubectlplugin

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/app/report"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
)

func newReconnectCommand(s process.Streams, c *kubectl.Cluster) *cobra.Command {
	var o report.ReconnectOptions
	cmd := &cobra.Command{
		Use: report.ReconnectUsage, Short: report.ReconnectSummary, Long: report.ReconnectHelp + "\n\nCLIENT can also be any WORKLOAD that selects the pods of only one workload.\n" + workloadHelp,
		Args:    cobra.MaximumNArgs(1),
		Example: "  kubectl portolan reconnect -A --dry-run\n  kubectl portolan reconnect -n shop deploy/checkout",
		RunE: func(cmd *cobra.Command, args []string) error {
			result, err := reconnectWorkload(withProgress(cmd.Context(), s), c, &o, args)
			if err != nil {
				return err
			}
			if result.Pods+len(result.Problems) == 0 {
				return newNoClientError(o)
			}
			return o.Print(s.Out, result)
		},
	}
	o.AddFlags(cmd)
	return cmd
}

// reconnectWorkload passes the argument to the nodes if they can select its pods themselves, and otherwise names each pod.
func reconnectWorkload(ctx context.Context, c *kubectl.Cluster, o *report.ReconnectOptions, args []string) (all status.BypassReport, err error) {
	name := unknownName{text: cmp.Or(args...), namespace: o.Namespace, allNamespaces: o.AllNamespaces}
	if ref, err := parseWorkloadRef(name.text, o.Namespace); err == nil && !o.AllNamespaces {
		o.Namespace = ref.namespace
	}
	if err := o.Complete(nil); err != nil {
		return all, err
	}
	if o.Complete(args) == nil {
		all, err = reconnectCluster(ctx, c, *o, func(string) []string { return []string{o.Client} })
		if err != nil || all.Pods > 0 || len(args) == 0 {
			return all, err
		}
		name.err = newNoClientError(*o)
	}
	s, err := podCommand{name: "reconnect"}.selectUnknown(ctx, c, name)
	if err != nil && len(all.Problems) > 0 { // the pod may be on a node that did not respond
		return all, nil
	}
	if err = cmp.Or(err, s.checkOneWorkload()); err != nil {
		return all, err
	}
	o.Client = s.target
	return reconnectCluster(ctx, c, *o, func(node string) (clients []string) {
		for _, p := range s.pods {
			if p.Spec.NodeName == node {
				clients = append(clients, "pod/"+p.Name)
			}
		}
		return clients
	})
}

func newNoClientError(o report.ReconnectOptions) error {
	return fmt.Errorf("found no pod that uses the mesh for Services (%s in %s): check the names and the namespace's label",
		cmp.Or(o.Client, "all pods"), cmp.Or(o.Namespace, "all namespaces"))
}

// reconnectCluster runs `registrar reconnect` for the clients of each node, and merges the reports. An empty client selects all pods.
func reconnectCluster(ctx context.Context, c *kubectl.Cluster, o report.ReconnectOptions, listClients func(node string) []string) (all status.BypassReport, err error) {
	nodes, err := c.Nodes(ctx)
	if err != nil {
		return all, err
	}
	command := []string{"reconnect", "-o", "json", "--namespace=" + o.Namespace, fmt.Sprint("--all-namespaces=", o.AllNamespaces), fmt.Sprint("--dry-run=", o.DryRun)}
	ask := func(node kubectl.Node, client string) (r status.BypassReport) {
		if node.Problem != "" {
			return status.BypassReport{Problems: []string{node.Problem}}
		}
		out, err := c.AskPod(ctx, node.Registrar, slices.Concat(command, strings.Fields(client))...)
		if json.Unmarshal([]byte(out), &r) != nil { // err is also set if the report has problems
			return status.BypassReport{Problems: []string{describeSilence(ctx, c, node, err)}}
		}
		return r
	}
	reports := queryNodesWithProgress(ctx, nodes, func(node kubectl.Node) (reports []status.BypassReport) {
		for _, client := range listClients(node.Name) {
			reports = append(reports, ask(node, client))
		}
		return reports
	})
	for _, r := range slices.Concat(reports...) {
		all.Pods, all.Found, all.Problems = all.Pods+r.Pods, append(all.Found, r.Found...), append(all.Problems, r.Problems...)
	}
	return all, nil
}
