package kubectlplugin

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/app/version"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	// pluginName is the executable that kubectl looks for to run `kubectl portolan`.
	pluginName = "kubectl-portolan"
	// completerName is the executable that kubectl looks for to complete the plugin's arguments.
	completerName = "kubectl_complete-portolan"
)

// IsInvokedAs reports whether a process with this argv[0] should call Main.
func IsInvokedAs(path string) bool {
	name := trimExecutable(path)
	return name == pluginName || name == completerName
}

// trimExecutable returns the name of an executable without its directory and its Windows suffix. The result is in lower
// case, because file names on Windows and macOS are case-insensitive.
func trimExecutable(path string) string {
	return strings.TrimSuffix(strings.ToLower(filepath.Base(path)), ".exe")
}

// Main runs the plugin and returns its exit status. argv starts with the executable's name.
func Main(argv []string, stdout, stderr io.Writer) int {
	return run("kubectl", argv, stdout, stderr)
}

// run is like Main. program is the kubectl binary to use.
func run(program string, argv []string, stdout, stderr io.Writer) int {
	args := argv[1:]
	if trimExecutable(argv[0]) == completerName {
		// kubectl passes the words after "portolan", and reads cobra's format. It does not hide standard error.
		args, stderr = append([]string{cobra.ShellCompRequestCmd}, args...), io.Discard
	}
	stdout, stderr = terminal{stdout}, terminal{stderr}
	return process.Execute(NewCommand(process.Streams{Out: stdout, Err: stderr}, program), args, stdout, stderr)
}

// NewCommand returns the root command of the kubectl plugin. program is the kubectl binary to use.
func NewCommand(s process.Streams, program string) *cobra.Command {
	c := &kubectl.Cluster{Program: program}
	root := &cobra.Command{
		Use:   pluginName,
		Short: "inspect and troubleshoot the Portolan mesh of a cluster",
		Long: "Inspects the mesh by running the registrar's commands on the cluster's nodes. It needs kubectl in PATH, and\n" +
			"permission to list and execute commands in the pods of the mesh's namespace. tap and fault need permissions only in their pods' namespace.",
		Annotations:  map[string]string{cobra.CommandDisplayNameAnnotation: "kubectl portolan"},
		SilenceUsage: true, SilenceErrors: true, Version: version.Get(), // without Args, cobra suggests a command for a typo
		RunE: func(cmd *cobra.Command, _ []string) error {
			return errors.Join(cmd.Usage(), errors.New("a command is required"))
		},
	}
	f := root.PersistentFlags()
	f.StringVar(&c.Kubeconfig, "kubeconfig", "", "path of the kubeconfig file (default: $KUBECONFIG, or ~/.kube/config)")
	f.StringVar(&c.Context, "context", "", "name of the kubeconfig context (default: the current context)")
	f.StringVar(&c.Namespace, "mesh-namespace", model.DefaultMeshNamespace, "namespace of the mesh's own pods")
	f.Var((*requestTimeout)(&c.Timeout), "request-timeout", "timeout for each request, such as 30s (default: 20s for a registrar, none for the API server)")
	addImpersonationFlag(f, c, "as", "`user` or ServiceAccount to impersonate in every request, as in kubectl")
	addImpersonationFlag(f, c, "as-group", "`group` to impersonate with --as; can be repeated")
	addImpersonationFlag(f, c, "as-uid", "`UID` to impersonate with --as")
	process.AddGroup(root, "Troubleshooting", newCheckCommand(s, c), newExplainCommand(s, c), newLintCommand(s), newStatusCommand(s, c))
	process.AddGroup(root, "Traffic", newAccessCommand(s, c), newConsoleCommand(s, c), newOutsideCommand(s, c), newTapCommand(s, c), newTopCommand(s, c))
	process.AddGroup(root, "Management", newCACommand(s, c), newFaultCommand(s, c), newReconnectCommand(s, c))
	root.AddCommand(newVersionCommand(s, c))
	for _, cmd := range root.Commands() {
		cmd.Args = withUsage(cmd.Args)
		if slices.Contains([]string{"check", "status", "console"}, cmd.Name()) {
			cmd.Flags().BoolP("all-namespaces", "A", false, "has no effect, because the command always covers all namespaces")
		}
	}
	addCompletions(root, c)
	root.SetFlagErrorFunc(explainFlagError)
	return root
}

// addImpersonationFlag adds a flag that is passed on to kubectl.
func addImpersonationFlag(f *pflag.FlagSet, c *kubectl.Cluster, name, usage string) {
	f.Func(name, usage, func(value string) error {
		if value == "" { // kubectl would ignore it, and use the user's own permissions
			return errors.New("must not be empty")
		}
		c.Impersonation = append(c.Impersonation, "--"+name+"="+value)
		return nil
	})
}

// withUsage adds the command's usage line to the error for a wrong number of arguments.
func withUsage(validate cobra.PositionalArgs) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if err := validate(cmd, args); err != nil {
			return fmt.Errorf("%w; usage: %s", err, cmd.UseLine())
		}
		return nil
	}
}

// explainFlagError adds a hint for -n on a command without it, because kubectl's own commands all accept that flag.
func explainFlagError(cmd *cobra.Command, err error) error {
	unknown, ok := errors.AsType[*pflag.NotExistError](err)
	if ok && cmd.HasParent() && (unknown.GetSpecifiedName() == "n" || unknown.GetSpecifiedName() == "namespace") {
		return fmt.Errorf("%s covers all namespaces: omit -n, or pass the namespace of the mesh's own pods as --mesh-namespace", cmd.Name())
	}
	return err
}
