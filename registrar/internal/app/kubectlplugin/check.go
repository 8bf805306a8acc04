package kubectlplugin

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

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
	found := queryNodesWithProgress(ctx, nodes, func(node kubectl.Node) []check.Result { return checkNode(ctx, c, node) })
	merged := mergeChecks(nodes, found, c.Namespace)
	for i := range merged {
		merged[i].VerifyAccounts(ctx, c)
		merged[i].VerifySelectors(ctx, c)
		merged[i].NameSkippingPods(ctx, c)
	}
	return append(check.ReferToCallers(merged), check.Templates(ctx, c), check.Capacity(ctx, c), check.Image(ctx, c)), nil
}

// mergeChecks returns the results of all nodes, prefixed with the node's name, followed by the cluster-wide results for
// mesh services, Kubernetes Services, routes, the rules of Namespaces, plaintext and versions.
func mergeChecks(nodes []kubectl.Node, found [][]check.Result, namespace string) []check.Result {
	if len(nodes) == 0 {
		return []check.Result{check.NewResult("nodes", noNodesProblem)}
	}
	var all []check.Result
	versions := map[string]string{}       // by node
	shared := map[string][]check.Result{} // by name
	for i, node := range nodes {
		for _, one := range found[i] {
			switch one.Name {
			case check.VersionName:
				versions[node.Name] = one.Found
			case check.ServicesName, check.KubeServicesName, check.RoutesName, check.ProtocolsName, check.NamespaceRulesName, check.PlaintextName, check.BypassesName, check.CallersName,
				check.SkipsName:
				shared[one.Name] = append(shared[one.Name], one)
				continue
			}
			one.Name, one.Node = node.Name+" "+one.Name, node
			all = append(all, one)
		}
	}
	if len(versions) == 0 { // no node responded
		return all
	}
	all = append(all, check.MergeFindings(check.ServicesName, shared[check.ServicesName]))
	if results := shared[check.KubeServicesName]; len(results) > 0 {
		all = append(all, check.MergeKubeServices(results))
	}
	if results := shared[check.RoutesName]; len(results) > 0 {
		all = append(all, check.MergeRoutes(results))
	}
	if results := shared[check.SkipsName]; len(results) > 0 {
		all = append(all, check.MergeSkips(results))
	}
	if results := shared[check.ProtocolsName]; len(results) > 0 {
		all = append(all, check.MergeProtocols(results))
	}
	if results := shared[check.CallersName]; len(results) > 0 {
		all = append(all, check.MergeCallers(results))
	}
	if results := shared[check.NamespaceRulesName]; len(results) > 0 {
		all = append(all, check.MergeNamespaceRules(results, len(nodes)))
	}
	if results := shared[check.PlaintextName]; len(results) > 0 {
		all = append(all, check.MergePlaintext(results))
	}
	if results := shared[check.BypassesName]; len(results) > 0 {
		all = append(all, check.MergeFindings(check.BypassesName, results))
	}
	return append(all, checkVersions(versions, namespace))
}

// checkNode runs `registrar check` on a node and returns the results.
func checkNode(ctx context.Context, c *kubectl.Cluster, node kubectl.Node) []check.Result {
	if node.Problem != "" {
		return []check.Result{check.NewResult(check.RegistrarName, node.Problem)}
	}
	out, err := c.AskPod(ctx, node.Registrar, "check", "-o", "json")
	var checks []check.Result
	if json.Unmarshal([]byte(out), &checks) != nil || len(checks) == 0 { // err is also set if a check merely failed
		return []check.Result{check.NewResult(check.RegistrarName, describeSilence(node, err))}
	}
	return checks
}

// checkVersions warns if the registrars run different versions, as they do during a rollout.
func checkVersions(versions map[string]string, namespace string) check.Result {
	var texts []string
	distinct := map[string]bool{}
	for _, node := range slices.Sorted(maps.Keys(versions)) {
		if !distinct[versions[node]] {
			texts = append(texts, node+" runs "+versions[node])
		}
		distinct[versions[node]] = true
	}
	if len(distinct) < 2 {
		return check.NewResult("versions")
	}
	return check.NewWarning("versions", fmt.Sprintf("%s: kubectl -n %s rollout status daemonset/portolan-registrar", strings.Join(texts, ", "), namespace))
}
