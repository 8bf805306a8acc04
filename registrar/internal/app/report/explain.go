package report

import (
	"bufio"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
)

// ExplainDoc is what `registrar explain -o json` prints. Field names are stable.
type ExplainDoc struct {
	explain.Answer
	Facts explain.Facts `json:"facts"`
}

// The help of both explain commands.
const (
	ExplainUsage   = "explain CALLER TARGET"
	ExplainSummary = "explain whether a pod's call works, and why it fails"
	ExplainHelp    = `CALLER is POD, NAMESPACE/POD, or a workload: deploy/NAME, sts/NAME, ds/NAME, rs/NAME or job/NAME.
TARGET is a URL, a hostname, an address, svc/NAME or pod/NAME, with an optional port number or port name.
A short target such as payments means the Kubernetes Service in the caller's namespace, else the mesh service
there, else the short hostname, else the pod. --verbose shows which. Without a port, a mesh hostname means
its default port and other targets mean port 80. If the port has routes, the URL's path, --method and --header
select the rule, and each of its backends is checked. They also select the entry of an access rule with paths.
No request is sent.

The first line says what was observed, and the second what to do next. The steps that need attention follow.

Exit status: 0 when the call reaches a pod, 2 when it fails, 1 when that is not known.`
)

// ExplainOptions are the flags of both explain commands.
type ExplainOptions struct {
	output  Format
	verbose bool
	method  string
	headers []string
}

// AddFlags adds the flags to a command.
func (o *ExplainOptions) AddFlags(cmd *cobra.Command) {
	o.output.AddFlag(cmd)
	cmd.Flags().BoolVar(&o.verbose, "verbose", false, "also print the full reasoning, and the steps that passed")
	cmd.Flags().StringVarP(&o.method, "method", "X", "", "the request's method, for routes and access rules with paths (default: GET)")
	cmd.Flags().StringArrayVarP(&o.headers, "header", "H", nil, `a request header as "Name: value", for routes and access rules with paths; can be repeated`)
}

// ParseRequest returns the request to a target.
func (o ExplainOptions) ParseRequest(target string) (explain.Request, error) {
	return explain.ParseRequest(target, o.method, o.headers)
}

// Print writes the explanation. Unless the call works, it returns an error that determines the exit status.
func (o ExplainOptions) Print(w io.Writer, d ExplainDoc) error {
	err := o.output.Print(w, d, func(w io.Writer) error { return printExplanation(w, d.Answer, o.verbose) })
	switch {
	case err != nil || d.Works:
		return err
	case d.Unknown && d.Facts.Kube == nil && d.Facts.Caller.MayBeSandboxed():
		return fmt.Errorf("the result is not known for a caller with the runtime class %s", d.Facts.Caller.RuntimeClass)
	case d.Unknown:
		return errors.New("the mesh cannot tell whether the call works")
	}
	return process.ExitError{Status: ExitFailure, Err: errors.New(describeFailure(d.Answer))}
}

func describeFailure(a explain.Answer) string {
	switch {
	case a.Partial && a.Denied:
		return "some calls are denied"
	case a.Partial:
		return "some calls fail"
	case a.Denied:
		return "the call is denied"
	}
	return "the call fails"
}

// printExplanation writes the observation, the advice and the steps. The advice and the verdict are never wrapped, so that
// a command in them can be copied.
func printExplanation(w io.Writer, a explain.Answer, verbose bool) error {
	out := bufio.NewWriter(w)
	fmt.Fprintf(out, "%s\nnext: %s\n", text.OneLine(a.Summary), text.OneLine(a.Advice))
	t, all := status.NewTable(), a.ListSteps()
	shown := all.NotPassed()
	if verbose {
		fmt.Fprintf(out, "\n%s\n", text.OneLine(a.Verdict))
		shown = all
	}
	for _, step := range shown {
		if step.Backend != "" {
			step.Name = "  " + step.Name
		}
		t.AddRow(step.Notes, string(step.Result), step.Name, step.Text)
	}
	t.Print(out)
	if passed := all.FormatPassed(); !verbose && passed != "" {
		fmt.Fprintf(out, "passed: %s (--verbose shows them)\n", passed)
	}
	return out.Flush()
}
