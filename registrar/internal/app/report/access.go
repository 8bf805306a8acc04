package report

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/portolan-mesh/portolan/api/authority"
	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/audit"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
)

// The help of both access commands.
const (
	AccessSummary = "list the allowed and the recent callers of each port"
	AccessHelp    = "Lists the entry of the access rule that decides each port, where it is written, and the callers of the last\n" +
		"hour: allowed, refused, or refused only by the dry run. A connection or stream through the mesh appears when\n" +
		"it closes, or after it has been open for 10 seconds. With --propose it prints the command for a rule that\n" +
		"admits exactly the callers that were allowed, and the commands for the backends and mirrors of the service's\n" +
		"routes. With --propose -o manifest it prints those rules as Namespace YAML. It changes nothing.\n\n" +
		"Exit status: 0 on success, 2 when callers are known to be missing from the output, 1 on other errors."
)

// AccessOptions holds the arguments that both access commands take.
type AccessOptions struct {
	// Namespace is empty for all namespaces.
	Namespace     string
	AllNamespaces bool
	// Service is empty for all services.
	Service string
	since   time.Duration
	output  accessFormat
	propose bool
}

// accessFormat is the value of -o, which has one more format than in other commands.
type accessFormat struct{ Format }

// manifest prints proposals as Namespace objects.
const manifest Format = "manifest"

func (f *accessFormat) addFlag(cmd *cobra.Command) {
	f.Format = Text
	addOutputFlag(cmd, f, "output format: text, json, yaml or, with --propose, manifest", append(listFormats(), string(manifest)))
}

// Set implements pflag.Value.
func (f *accessFormat) Set(value string) error {
	if Format(value) == manifest {
		f.Format = manifest
	} else if err := f.Format.Set(value); err != nil {
		return fmt.Errorf("%w, or manifest with --propose", err)
	}
	return nil
}

// AddFlags adds the flags. defaultNamespace describes what the command does without -n.
func (o *AccessOptions) AddFlags(cmd *cobra.Command, defaultNamespace string) {
	cmd.Flags().StringVarP(&o.Namespace, "namespace", "n", "", "namespace of the called pods (default: "+defaultNamespace+")")
	cmd.Flags().BoolVarP(&o.AllNamespaces, "all-namespaces", "A", false, "show the called pods of all namespaces")
	cmd.Flags().DurationVar(&o.since, "since", 0, "omit the callers that were last seen longer ago, such as 10m; the counts still include earlier calls")
	o.output.addFlag(cmd)
	cmd.Flags().BoolVar(&o.propose, "propose", false, "print the command for a rule that admits exactly the callers that were allowed")
}

// Complete takes the service from the arguments, and validates the flags.
func (o *AccessOptions) Complete(args []string) error {
	if len(args) > 0 {
		o.Service = args[0]
	}
	if o.since < 0 {
		return fmt.Errorf("--since %s: write a positive duration, such as 10m", o.since)
	}
	if o.output.Format == manifest && !o.propose {
		return errors.New("-o manifest prints proposed rules: add --propose")
	}
	if o.AllNamespaces { // as in kubectl, -A overrides -n
		o.Namespace = ""
	}
	return ValidateNamespace(o.Namespace)
}

// Read returns the report that Print needs. read returns the report for a namespace, or for all namespaces if that is empty.
func (o *AccessOptions) Read(read func(namespace string) (audit.Report, error)) (audit.Report, error) {
	report, err := read(o.Namespace)
	if err != nil || !o.propose {
		return report, err
	}
	return report.FollowRoutes(o.buildSelection(), read)
}

func (o *AccessOptions) buildSelection() audit.Selection {
	return audit.Selection{Namespace: o.Namespace, Service: o.Service}
}

// Print writes the report or its proposals. If callers are missing, it returns an error that determines the exit status.
func (o *AccessOptions) Print(w io.Writer, report audit.Report, kubectlFlags []string) error {
	selected, err := o.SelectServices(report)
	if err != nil {
		return err
	}
	if !o.propose { // a proposal also depends on the parents of routes
		report = selected
	}
	if o.since > 0 { // by the nodes' clocks
		report.KeepSince(report.Time.Add(-o.since))
	}
	isComplete := report.IsComplete()
	if o.propose {
		proposals := report.SelectProposals(report.Propose(time.Now(), kubectlFlags...), o.buildSelection())
		isComplete = !slices.ContainsFunc(proposals, func(p audit.Proposal) bool { return len(p.Problems) > 0 })
		printText := audit.PrintProposals
		if o.output.Format == manifest {
			printText = audit.PrintManifests
		}
		err = o.output.Print(w, proposals, func(w io.Writer) error { return printText(w, proposals) })
	} else {
		err = o.output.Print(w, report, report.Print)
	}
	if err == nil && !isComplete {
		return process.ExitError{Status: ExitFailure, Err: errors.New("some callers are missing")}
	}
	return err
}

// SelectServices limits the report to the service in the arguments. Finding nothing is an error, unless the user asked
// only for a list.
func (o *AccessOptions) SelectServices(report audit.Report) (audit.Report, error) {
	var others []string
	report.Services = slices.DeleteFunc(slices.Clone(report.Services), func(s audit.Service) bool {
		others = append(others, s.Name)
		return !o.buildSelection().IncludesName(s.Name)
	})
	if len(report.Services) > 0 || o.Service == "" && !o.propose {
		return report, nil
	}
	if len(report.Problems) > 0 {
		return report, NewIncompleteError(report.Problems, "cannot tell who calls "+cmp.Or(o.Service, "the pods"))
	}
	message := "no pod in the mesh"
	if o.Service != "" {
		message += fmt.Sprintf(" belongs to the service %q", o.Service)
	}
	if o.Namespace != "" {
		message += " in the namespace " + o.Namespace
	}
	if len(others) > 0 {
		message += "; choose among " + text.JoinNames(others)
	}
	return report, errors.New(message)
}

// NewIncompleteError returns the error of a command that has found nothing, but lacks the reports of some nodes.
func NewIncompleteError(problems []string, conclusion string) error {
	return process.ExitError{Status: ExitFailure, Err: errors.New(status.DescribeIncomplete(problems) + conclusion)}
}

// ValidateNamespace returns an error for a value of -n that is neither empty nor the name of a namespace.
func ValidateNamespace(namespace string) error {
	if namespace != "" && !authority.ValidLabel(namespace) {
		return fmt.Errorf("-n %q: write the name of a namespace, such as shop", namespace)
	}
	return nil
}
