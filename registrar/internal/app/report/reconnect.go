package report

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
)

// The help of both reconnect commands.
const (
	ReconnectUsage   = "reconnect [CLIENT]"
	ReconnectSummary = "reset the plaintext connections from before the label, or those that use an outdated path"
	ReconnectHelp    = `Resets the connections that pods opened before they or their servers joined the mesh, so that they connect again
with mutual TLS. Requests in progress on these connections fail. Other connections are not affected.
CLIENT is POD, deploy/NAME, sts/NAME or ds/NAME. The default is every pod of the namespace.

With --outdated, it instead resets the connections to and from the pods that still use an old Envoy, or that still use
Envoy although the pod has lost the label. It also resets the pods' raw TCP connections to ports that have since been
marked as HTTP. Without CLIENT, that includes other namespaces' connections to the ports of this namespace.

Exit status: 0 on success, 2 when the connections of a pod or a node could not be listed or reset, 1 on other errors.`
)

// ReconnectOptions holds the arguments that both reconnect commands take.
type ReconnectOptions struct {
	Namespace     string
	AllNamespaces bool
	// Client is KIND/NAME with the kind's short name, or empty.
	Client string
	DryRun bool
	// Outdated selects the connections of package outdated instead of plaintext.
	Outdated bool
	output   Format
}

// AddFlags adds the flags.
func (o *ReconnectOptions) AddFlags(cmd *cobra.Command) {
	cmd.Flags().StringVarP(&o.Namespace, "namespace", "n", "", "namespace of the client pods")
	cmd.Flags().BoolVarP(&o.AllNamespaces, "all-namespaces", "A", false, "select the client pods of all namespaces")
	cmd.Flags().BoolVar(&o.DryRun, "dry-run", false, "only list the connections")
	cmd.Flags().BoolVar(&o.Outdated, "outdated", false, "select the connections that use an outdated path, such as an old Envoy or raw TCP to an HTTP port, instead of plaintext")
	o.output.AddFlag(cmd)
}

// Complete takes the client from the arguments, and validates the flags. The command interrupts requests, so it has no
// default namespace.
func (o *ReconnectOptions) Complete(args []string) error {
	if o.AllNamespaces == (o.Namespace != "") {
		return errors.New("select the client pods with either -n NAMESPACE or -A")
	}
	if len(args) > 0 {
		arg := args[0]
		if !strings.Contains(arg, "/") {
			arg = "pod/" + arg
		}
		w, ok := explain.ParseWorkload(arg)
		if !ok || w.Kind != explain.KindPod && !w.CanRestart() || explain.ValidateCaller(arg) != nil {
			return fmt.Errorf("%.80q is not a valid client: write POD, deploy/NAME, sts/NAME or ds/NAME", args[0])
		}
		o.Client = w.String()
	}
	return ValidateNamespace(o.Namespace)
}

// Print writes the connections. If some may be missing, it returns an error that determines the exit status.
func (o *ReconnectOptions) Print(w io.Writer, r status.BypassReport) error {
	slices.SortStableFunc(r.Found, func(a, b status.Bypass) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Pod, b.Pod))
	})
	slices.SortStableFunc(r.Outdated, func(a, b status.Outdated) int { return cmp.Compare(a.FormatPod(), b.FormatPod()) })
	err := o.output.Print(w, r, func(w io.Writer) error { return o.printTable(w, r) })
	if err == nil && len(r.Problems) > 0 {
		return process.ExitError{Status: ExitFailure, Err: errors.New("some connections may remain")}
	}
	return err
}

func (o *ReconnectOptions) printTable(w io.Writer, r status.BypassReport) error {
	t := tabwriter.NewWriter(w, 0, 4, 2, ' ', 0)
	fmt.Fprint(t, status.DescribeIncomplete(r.Problems))
	if len(r.Found) > 0 {
		fmt.Fprintln(t, "POD\tWORKLOAD\tTARGET\tCONNECTIONS")
	}
	count, verb, noun := 0, "reset", "plaintext connection"
	for _, b := range r.Found {
		fmt.Fprintf(t, "%s/%s\t%s\t%s\t%d\n", b.Namespace, b.Pod, status.FormatWorkload(cmp.Or(b.Workload, "-"), b.Caller), b.FormatTarget(), b.Connections)
		count += b.Connections
	}
	if len(r.Outdated) > 0 {
		fmt.Fprintln(t, "POD\tWORKLOAD\tPATH\tCONNECTIONS")
	}
	for _, c := range r.Outdated {
		fmt.Fprintf(t, "%s\t%s\t%s\t%d\n", c.FormatPod(), status.FormatWorkload(cmp.Or(c.Workload, "-"), c.Caller), c.Path, c.Connections)
		count += c.Connections
	}
	if o.Outdated {
		noun = "outdated connection"
	}
	if o.DryRun {
		verb = "would reset"
	}
	fmt.Fprintf(t, "%s %s after inspecting %s\n", verb, text.FormatCount(count, noun), text.FormatCount(r.Pods, "pod"))
	if r.Kept > 0 {
		fmt.Fprintf(t, "kept %s of old Envoys, or of pods that have lost the label: to reset those, add CLIENT or --node NODE\n", text.FormatCount(r.Kept, "connection"))
	}
	return t.Flush()
}
