package kubectlplugin

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/app/report"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
)

// reconnectOptions adds the flag that only the plugin has.
type reconnectOptions struct {
	report.ReconnectOptions

	node string
}

// completeScope lets --node alone select all namespaces, and refuses to reset the mesh connections of the whole cluster.
func (o *reconnectOptions) completeScope(args []string) error {
	o.node = strings.TrimPrefix(o.node, "node/")
	if o.node != "" && o.Namespace == "" && len(args) == 0 {
		o.AllNamespaces = true
	}
	if o.Outdated && !o.DryRun && o.node == "" && o.AllNamespaces && cmp.Or(args...) == "" {
		return errors.New("--outdated resets one namespace, workload or node at a time: use -n NAMESPACE or --node NODE, or list the connections with --dry-run")
	}
	return nil
}

// selectsOnlyRaw reports whether --outdated covers a namespace on all nodes. Resetting all connections of its old Envoys
// concurrently could cost a database its quorum.
func (o *reconnectOptions) selectsOnlyRaw() bool {
	return o.Outdated && o.node == "" && o.Client == "" && !o.AllNamespaces
}

func newReconnectCommand(s process.Streams, c *kubectl.Cluster) *cobra.Command {
	var o reconnectOptions
	cmd := &cobra.Command{
		Use: report.ReconnectUsage, Short: report.ReconnectSummary, Long: report.ReconnectHelp + "\n\nWithout CLIENT or --node, --outdated resets only the raw TCP connections to HTTP ports.\n" +
			"CLIENT can also be any WORKLOAD that selects the pods of only one workload.\n" + workloadHelp,
		Args: cobra.MaximumNArgs(1),
		Example: "  kubectl portolan reconnect -A --dry-run\n  kubectl portolan reconnect -n shop deploy/checkout\n" +
			"  kubectl portolan reconnect --outdated -n shop\n  kubectl portolan reconnect --outdated -n shop sts/db\n  kubectl portolan reconnect --outdated --node node1",
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := o.completeScope(args); err != nil {
				return err
			}
			result, err := reconnectWorkload(withProgress(cmd.Context(), s), c, &o, args)
			if err != nil {
				return err
			}
			isWholeNode := o.node != "" && o.AllNamespaces && o.Client == "" // it may have no pod
			if result.Pods+len(result.Problems) == 0 && !isWholeNode {
				return newNoClientError(o)
			}
			return o.Print(s.Out, result)
		},
	}
	o.AddFlags(cmd)
	cmd.Flags().StringVar(&o.node, "node", "", "select only the pods of this node; without -n or CLIENT, select all of them and the node's ingress")
	return cmd
}

// reconnectWorkload passes the argument to the nodes if they can select its pods themselves, and otherwise names each pod.
func reconnectWorkload(ctx context.Context, c *kubectl.Cluster, o *reconnectOptions, args []string) (all status.BypassReport, err error) {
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

func newNoClientError(o reconnectOptions) error {
	selection := text.JoinParts(" on ", cmp.Or(o.Client, "all pods")+" in "+cmp.Or(o.Namespace, "all namespaces"), o.node)
	if o.Outdated {
		return fmt.Errorf("found no pod that has used the mesh (%s): check the names", selection)
	}
	return fmt.Errorf("found no pod that uses the mesh for Services (%s): check the names and the namespace's label", selection)
}

// selectNodes returns the nodes that can have a selected connection.
func (o *reconnectOptions) selectNodes(ctx context.Context, c *kubectl.Cluster) ([]kubectl.Node, error) {
	if o.node != "" {
		nodes, err := c.Nodes(ctx, o.node)
		if err == nil && len(nodes) == 0 {
			err = fmt.Errorf("--node %.80q is no node of the mesh: `kubectl portolan status` lists them", o.node)
		}
		return nodes, err
	}
	if o.AllNamespaces || o.selectsOnlyRaw() { // the callers of a namespace run on any node
		return c.Nodes(ctx)
	}
	names, err := c.ListPodNodes(ctx, o.Namespace)
	switch {
	case err != nil: // the command needs no permission in the namespace
		return c.Nodes(ctx)
	case len(names) == 0:
		return nil, nil
	}
	return c.Nodes(ctx, names...)
}

// reconnectCluster runs `registrar reconnect` for the clients of each node, and merges the reports. An empty client selects all pods.
func reconnectCluster(ctx context.Context, c *kubectl.Cluster, o reconnectOptions, listClients func(node string) []string) (all status.BypassReport, err error) {
	nodes, err := o.selectNodes(ctx, c)
	if err != nil {
		return all, err
	}
	command := []string{"reconnect", "-o", "json", "--namespace=" + o.Namespace, fmt.Sprint("--all-namespaces=", o.AllNamespaces), fmt.Sprint("--dry-run=", o.DryRun)}
	if o.Outdated { // v0.6.0 does not know the flag
		command = append(command, "--outdated")
	}
	if o.selectsOnlyRaw() {
		command = append(command, "--only-raw")
	}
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
		all.Outdated, all.Kept = append(all.Outdated, r.Outdated...), all.Kept+r.Kept
	}
	return all, nil
}
