package kubectlplugin

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/app/report"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/audit"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
)

func newAccessCommand(s process.Streams, c *kubectl.Cluster) *cobra.Command {
	var o report.AccessOptions
	cmd := &cobra.Command{
		Use: "access [WORKLOAD]", Short: report.AccessSummary, Long: report.AccessHelp + "\n\n" + workloadHelp, Args: cobra.MaximumNArgs(1),
		Example: "  kubectl portolan access -n shop\n  kubectl portolan access -n shop payments --propose\n  kubectl portolan access -n shop --propose -o manifest",
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := o.Complete(args); err != nil {
				return err
			}
			result, err := readWorkloadAccess(withProgress(cmd.Context(), s), c, &o, args)
			if err != nil {
				return err
			}
			if clients := result.ListPlaintextClients(); len(clients) > 0 {
				pods, err := c.FindAddressOwners(cmd.Context(), o.Namespace, clients)
				if err != nil {
					fmt.Fprintf(s.Err, "plaintext clients are listed without their pods, and an expected identity may belong to a pod that only inherited the address: %v\n", err)
				}
				result.NamePods(func(a netip.Addr) (string, time.Time) { return pods[a].Name, pods[a].Created })
			}
			return o.Print(s.Out, result, c.ListFlags())
		},
	}
	o.AddFlags(cmd, "the context's namespace")
	return cmd
}

// readWorkloadAccess returns the report that o prints. If the argument is no name in it, o gets the name of the pods that the
// argument selects.
func readWorkloadAccess(ctx context.Context, c *kubectl.Cluster, o *report.AccessOptions, args []string) (result audit.Report, err error) {
	name := unknownName{text: cmp.Or(args...), namespace: o.Namespace, allNamespaces: o.AllNamespaces}
	read := func(namespace string) (audit.Report, error) { return readClusterAccess(ctx, c, namespace) }
	if !strings.Contains(name.text, "/") {
		if o.Namespace == "" && !o.AllNamespaces {
			if o.Namespace, err = c.CurrentNamespace(ctx); err != nil {
				return result, err
			}
		}
		if result, err = o.Read(read); err != nil || name.text == "" {
			return result, err
		}
		if _, name.err = o.SelectServices(result); name.err == nil {
			return result, nil
		}
	}
	s, err := podCommand{name: "access"}.selectUnknown(ctx, c, name)
	if err != nil {
		return result, err
	}
	var names []string
	for _, n := range s.listNames(ctx, s.pods) {
		names = traffic.AddNames(names, n.name)
	}
	if len(names) > 1 {
		return result, newAmbiguousError(s.target, names)
	}
	o.Namespace = s.namespace
	o.Service = names[0]
	return o.Read(read)
}

// readClusterAccess merges the reports of all nodes. A node without pods of the namespace is queried too, because it
// remembers the callers of pods that have left it.
func readClusterAccess(ctx context.Context, c *kubectl.Cluster, namespace string) (audit.Report, error) {
	nodes, err := c.Nodes(ctx)
	if err != nil {
		return audit.Report{}, err
	}
	args := []string{"access", "-n", namespace, "-o", "json"}
	if namespace == "" {
		args = []string{"access", "-o", "json"}
	}
	return audit.Merge(queryNodesWithProgress(ctx, nodes, func(node kubectl.Node) audit.Report {
		if node.Problem != "" {
			return audit.Report{Problems: []string{node.Problem}}
		}
		out, err := c.AskPod(ctx, node.Registrar, args...)
		var result audit.Report
		if invalid := json.Unmarshal([]byte(out), &result); invalid != nil { // err is also set if the report is incomplete
			result = audit.Report{Problems: []string{describeSilence(ctx, c, node, cmp.Or(err, invalid))}}
		}
		result.Node = node.Name
		return result
	})...), nil
}
