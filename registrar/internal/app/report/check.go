package report

import (
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
)

// CheckHelp is the help of both check commands.
const CheckHelp = "Prints a verdict, then each failure and warning with its fix, and counts the other checks. A failure means\n" +
	"that calls, pod starts or access rules are broken, or will be.\n\n" +
	"Exit status: 0 if no check fails, 2 if a check fails or, with --strict, has a warning, 1 if the checks\n" +
	"cannot run or a flag is invalid."

// CheckOptions holds the flags that both check commands take.
type CheckOptions struct {
	output  Format
	strict  bool
	verbose bool
}

// AddFlags adds the flags.
func (o *CheckOptions) AddFlags(cmd *cobra.Command) {
	o.output.AddFlag(cmd)
	cmd.Flags().BoolVar(&o.strict, "strict", false, "exit with status 2 on warnings too")
	cmd.Flags().BoolVar(&o.verbose, "verbose", false, "also list the checks that passed, and all notes")
}

// Print writes the results. If they do not pass, it returns an error that carries the exit status.
func (o CheckOptions) Print(w io.Writer, checks []check.Result) error {
	err := o.output.Print(w, checks, func(w io.Writer) error { return check.NewReport(checks).Print(w, o.verbose) })
	switch health := check.Summarize(checks); {
	case err != nil:
		return err
	case health == check.Unknown:
		return errors.New("nothing was checked")
	case health == check.Failing:
		return process.ExitError{Status: ExitFailure, Err: fmt.Errorf("%d of %d checks failed", check.Count(checks, health), len(checks))}
	case health == check.Warning && o.strict:
		return process.ExitError{Status: ExitFailure, Err: fmt.Errorf("%d of %d checks have warnings, and --strict is set", check.Count(checks, health), len(checks))}
	}
	return nil
}
