package report

import (
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/outside"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// The help of both outside commands.
const (
	OutsideUsage   = "outside [WORKLOAD]"
	OutsideSummary = "list the calls that leave the mesh"
	OutsideHelp    = `Lists the hosts, Services and addresses outside the mesh that mesh pods call, with unanswered calls first. An
unanswered connection was dropped or refused. A workload such as web, shop/web or deploy/web selects its caller's
rows, which cover all pods with that caller name.

Exit status: 0 on success, 2 when the calls of a pod or a node may be missing, 1 on other errors.`
)

// OutsideOptions holds the arguments that both outside commands take.
type OutsideOptions struct {
	outside.Query
	AllNamespaces bool
	Output        Format
}

// AddFlags adds the flags. defaultNamespace describes what the command does without -n.
func (o *OutsideOptions) AddFlags(cmd *cobra.Command, defaultNamespace string) {
	cmd.Flags().StringVarP(&o.Namespace, "namespace", "n", "", "namespace of the calling pods (default: "+defaultNamespace+")")
	cmd.Flags().BoolVarP(&o.AllNamespaces, "all-namespaces", "A", false, "show the calling pods of all namespaces")
	cmd.Flags().DurationVar(&o.Since, "since", 0, "omit the rows without an open connection whose last attempt is older, such as 10m; the counts still include earlier calls")
	o.Output.AddFlag(cmd)
}

// Complete takes the workload from the arguments, and validates the flags.
func (o *OutsideOptions) Complete(args []string) error {
	if o.Since < 0 {
		return fmt.Errorf("--since %s: write a positive duration, such as 10m", o.Since)
	}
	if o.AllNamespaces { // as in kubectl, -A overrides -n
		o.Namespace = ""
	}
	if err := ValidateNamespace(o.Namespace); err != nil || len(args) == 0 {
		return err
	}
	return o.SetWorkload(args[0])
}

// Print writes the selected rows. If calls may be missing, it returns an error that determines the exit status.
func (o *OutsideOptions) Print(w io.Writer, r model.OutsideReport) error {
	r, err := o.Select(r)
	if err != nil {
		return err
	}
	if r.Problems = outside.ListProblems(r); r.Node == "" { // only the plugin needs them, from each node
		r.PodCallers = nil
	}
	err = o.Output.Print(w, r, func(w io.Writer) error { return o.Query.Print(w, r) })
	if err == nil && len(r.Problems) > 0 {
		return process.ExitError{Status: ExitFailure, Err: errors.New("some calls may be missing")}
	}
	return err
}
