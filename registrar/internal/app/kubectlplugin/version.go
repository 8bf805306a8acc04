package kubectlplugin

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/app/report"
	"github.com/portolan-mesh/portolan/registrar/internal/app/version"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
)

// versionDoc is what `kubectl portolan version -o json` prints. Field names are stable.
type versionDoc struct {
	Client string `json:"client"`
	// Registrar and Envoy list the nodes that run each version.
	Registrar map[string][]string `json:"registrar,omitempty"`
	Envoy     map[string][]string `json:"envoy,omitempty"`
	// Unknown lists the nodes that could not be queried.
	Unknown []string `json:"unknown,omitempty"`
}

func newVersionCommand(s process.Streams, c *kubectl.Cluster) *cobra.Command {
	var output report.Format
	var clientOnly bool
	cmd := &cobra.Command{
		Use: "version", Short: "print the versions of this plugin and of the cluster's mesh", Args: cobra.NoArgs,
		Long: "Prints the version of this plugin, and the versions of the registrar and of Envoy on the nodes.\n\n" +
			"Exit status: 0 on success, 1 if the cluster or one of its nodes cannot be queried.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			doc := versionDoc{Client: version.Get(), Registrar: map[string][]string{}, Envoy: map[string][]string{}}
			if clientOnly {
				return output.Print(s.Out, doc, doc.print)
			}
			// The plugin's own version is printed even if the cluster cannot be reached.
			cluster, err := readClusterStatus(withProgress(cmd.Context(), s), c)
			err = errors.Join(err, doc.addNodes(cluster.Nodes))
			return errors.Join(output.Print(s.Out, doc, doc.print), err)
		},
	}
	output.AddFlag(cmd)
	cmd.Flags().BoolVar(&clientOnly, "client", false, "print only this plugin's version, without contacting the cluster")
	return cmd
}

// addNodes records the nodes' versions. It returns the reason of the first node that could not be queried.
func (doc *versionDoc) addNodes(nodes []status.Summary) error {
	var err error
	for _, n := range nodes {
		if n.State == status.NodeUnknown {
			if doc.Unknown = append(doc.Unknown, n.Node); err == nil && len(n.Problems) > 0 {
				err = errors.New(n.Problems[0])
			}
			continue
		}
		doc.Registrar[n.Version] = append(doc.Registrar[n.Version], n.Node)
		for _, v := range n.Envoy {
			doc.Envoy[v] = append(doc.Envoy[v], n.Node)
		}
	}
	return err
}

func (doc *versionDoc) print(w io.Writer) error {
	t := tabwriter.NewWriter(w, 0, 4, 2, ' ', 0)
	printVersions := func(component string, nodes map[string][]string) {
		for _, v := range slices.Sorted(maps.Keys(nodes)) {
			fmt.Fprintf(t, "%s\t%s on %s\n", component, text.OneLine(v), text.JoinNames(nodes[v]))
		}
	}
	fmt.Fprintf(t, "client\t%s\n", doc.Client)
	printVersions("registrar", doc.Registrar)
	if len(doc.Unknown) > 0 {
		printVersions("registrar", map[string][]string{"unknown": doc.Unknown})
	}
	printVersions("Envoy", doc.Envoy)
	return t.Flush()
}
