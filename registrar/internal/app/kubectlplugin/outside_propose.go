package kubectlplugin

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/app/report"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/egress"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const egressHelp = `With --propose, it prints an egress policy for each workload, which your network plugin can enforce. A policy allows
the destinations that have answered, DNS, and all pods of the cluster. Warnings go to standard error. A workload whose
calls are incomplete gets no policy, and the exit status is then 2. The command changes nothing.`

// egressOptions holds the flags of `outside --propose`.
type egressOptions struct {
	egress.Options
	propose bool
}

func (e *egressOptions) addFlags(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&e.propose, "propose", false, "print a NetworkPolicy for each workload that allows only its observed outside calls")
	cmd.Flags().BoolVar(&e.Cilium, "cilium", false, "with --propose, print CiliumNetworkPolicies, which allow hosts by name")
	cmd.Flags().StringSliceVar(&e.Allow, "allow", nil, "with --propose, also allow these destinations of the table, although they have never answered")
}

func (e *egressOptions) validate(o *report.OutsideOptions) error {
	switch {
	case !e.propose && (e.Cilium || len(e.Allow) > 0):
		return errors.New("--cilium and --allow change a proposed policy: add --propose")
	case e.propose && o.AllNamespaces:
		return errors.New("--propose covers one namespace: write -n NAMESPACE instead of -A")
	}
	return nil
}

// printProposal writes only policies to standard output, and only those that the reports fully cover.
func (e *egressOptions) printProposal(ctx context.Context, s process.Streams, c *kubectl.Cluster, o *report.OutsideOptions, reports []model.OutsideReport) error {
	if problems := egress.ListProblems(reports); len(problems) > 0 {
		return report.NewIncompleteError(problems, "proposed no policy, because it could block the missing calls")
	}
	e.Query = o.Query
	observation, err := egress.Observe(reports, e.Options)
	if err != nil {
		return err
	}
	network, err := c.ReadNetwork(ctx, o.Namespace, observation.SelectServices())
	if err != nil {
		return fmt.Errorf("read the objects that the policies depend on: %w", err)
	}
	proposal := observation.Propose(network)
	printPolicies := proposal.PrintYAML
	if o.Output == report.JSON {
		printPolicies = proposal.PrintJSON
	}
	if err := printPolicies(s.Out); err != nil {
		return err
	}
	for _, warning := range proposal.Warnings {
		fmt.Fprintln(s.Err, "warning:", warning)
	}
	for _, reason := range proposal.Omitted {
		fmt.Fprintln(s.Err, "no policy for", reason)
	}
	if len(proposal.Omitted) > 0 || len(proposal.Policies) == 0 {
		return process.ExitError{Status: report.ExitFailure, Err: errors.New("some workloads have no policy")}
	}
	return nil
}
