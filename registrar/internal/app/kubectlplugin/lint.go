package kubectlplugin

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/portolan-mesh/portolan/api/authority"
	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/app/report"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/lint"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
)

// lintOptions are the flags of `kubectl portolan lint`.
type lintOptions struct {
	files             []string
	namespace         string
	output            report.Format
	recursive, strict bool
}

func newLintCommand(s process.Streams) *cobra.Command {
	var o lintOptions
	cmd := &cobra.Command{
		Use: "lint -f FILE...", Short: "check manifests before they are applied", Args: cobra.ArbitraryArgs, ValidArgsFunction: completeFiles,
		Long: "Checks the mesh's annotations, labels and routes in YAML or JSON manifests. It needs no cluster.\n\n" +
			"Exit status: 0 if there is no error, 2 if there is one, 1 if nothing could be checked.",
		Example: "  kubectl portolan lint -f deploy/\n  helm template ./chart | kubectl portolan lint -f -",
		RunE: func(cmd *cobra.Command, args []string) error {
			o.files = append(o.files, args...) // the shell expands -f *.yaml to several arguments
			result, err := o.lintFiles(cmd.InOrStdin())
			if err != nil {
				return err
			}
			return o.print(s.Out, result)
		},
	}
	f := cmd.Flags()
	f.StringSliceVarP(&o.files, "filename", "f", nil, "a file, a directory, or - for standard input; can be repeated")
	f.BoolVarP(&o.recursive, "recursive", "R", true, "include subdirectories")
	f.StringVarP(&o.namespace, "namespace", "n", "", "namespace of the objects that have none")
	o.output.AddFlag(cmd)
	f.BoolVar(&o.strict, "strict", false, "exit with status 2 for warnings too")
	completeFlag(cmd, "filename", completeFiles)
	return cmd
}

func (o lintOptions) lintFiles(stdin io.Reader) (lint.Report, error) {
	if o.namespace != "" && !authority.ValidLabel(o.namespace) {
		return lint.Report{}, fmt.Errorf("--namespace %q is not a DNS label", o.namespace)
	}
	if len(o.files) == 0 {
		return lint.Report{}, errors.New("no manifests: pass a file or a directory with -f, or -f - for standard input")
	}
	linter := lint.Linter{Namespace: o.namespace}
	for _, path := range slices.Compact(slices.Sorted(slices.Values(o.files))) {
		var err error
		switch {
		case path == "-":
			err = linter.AddReader("<stdin>", stdin)
		case strings.Contains(path, "://"):
			err = fmt.Errorf("%s is a URL: download it, and pass the file or -f -", path)
		default:
			err = linter.AddPath(path, o.recursive)
		}
		if err != nil {
			return lint.Report{}, err
		}
	}
	result := linter.Finish()
	if result.Objects == 0 && result.Count(lint.Error) == 0 { // for example, the command before a pipe has failed
		return result, fmt.Errorf("found no Kubernetes object in %s: each manifest needs a kind", text.JoinNames(o.files))
	}
	return result, nil
}

// print writes the report. If it fails the command, print returns an error that carries the exit status.
func (o lintOptions) print(w io.Writer, r lint.Report) error {
	errs, warnings := r.Count(lint.Error), r.Count(lint.Warning)
	err := o.output.Print(w, r, func(w io.Writer) error {
		var out strings.Builder
		for _, f := range r.Findings {
			fmt.Fprintln(&out, f)
		}
		fmt.Fprintf(&out, "%s checked", text.FormatCount(r.Objects, "object"))
		if errs == 0 { // whether an invalid pod would join is not known
			fmt.Fprintf(&out, ", %s in the mesh", text.FormatCount(r.Meshed, "workload"))
		}
		_, err := fmt.Fprintf(w, "%s: %s, %s\n", out.String(), text.FormatCount(errs, "error"), text.FormatCount(warnings, "warning"))
		return err
	})
	if err == nil && (errs > 0 || o.strict && warnings > 0) {
		err = process.ExitError{Status: report.ExitFailure, Err: errors.New("the manifests failed validation")}
	}
	return err
}
