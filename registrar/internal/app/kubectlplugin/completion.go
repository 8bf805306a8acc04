package kubectlplugin

import (
	"cmp"
	"context"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
)

// completionTimeout limits how long the Tab key blocks the shell if the cluster is unreachable.
const completionTimeout = 5 * time.Second

// addCompletions sets up the completion of the names of Kubernetes objects.
func addCompletions(root *cobra.Command, c *kubectl.Cluster) {
	root.CompletionOptions.SetDefaultShellCompDirective(cobra.ShellCompDirectiveNoFileComp)
	completeNamespaces := completeNames(c, "get", "namespaces")
	completeFlag(root, "kubeconfig", completeFiles)
	completeFlag(root, "context", completeNames(c, "config", "get-contexts"))
	completeFlag(root, "mesh-namespace", completeNamespaces)
	const controllers = "deployments,statefulsets,daemonsets"
	workloads := completeWorkloads(c, controllers)
	workloadsAndPods := completeWorkloads(c, controllers+",pods")
	arguments := map[string][]cobra.CompletionFunc{
		"access": {workloads}, "outside": {workloads}, "top": {completeWorkloads(c, controllers+",services")},
		"fault": {workloadsAndPods}, "reconnect": {workloadsAndPods}, "tap": {workloadsAndPods},
		"explain": {workloadsAndPods, completeWorkloads(c, "services")}, "status": {completeNames(c, "get", "nodes")},
	}
	for _, cmd := range root.Commands() {
		if each, ok := arguments[cmd.Name()]; ok {
			cmd.ValidArgsFunction = completeArguments(each...)
		}
		for _, sub := range cmd.Commands() {
			completeFlag(sub, "skip-node", completeNames(c, "get", "nodes"))
		}
		completeFlag(cmd, "node", completeNames(c, "get", "nodes"))
		completeFlag(cmd, "namespace", completeNamespaces)
	}
}

// completeFlag does nothing if the command lacks the flag.
func completeFlag(cmd *cobra.Command, flag string, complete cobra.CompletionFunc) {
	_ = cmd.RegisterFlagCompletionFunc(flag, complete) // fails only for a flag that is missing or already has a completion
}

// completeFiles leaves the completion to the shell.
func completeFiles(*cobra.Command, []string, string) ([]cobra.Completion, cobra.ShellCompDirective) {
	return nil, cobra.ShellCompDirectiveDefault
}

func completeValues(values ...string) cobra.CompletionFunc {
	return cobra.FixedCompletions(values, cobra.ShellCompDirectiveNoFileComp)
}

// completeNames offers the names that a kubectl command lists. An error offers nothing, because a shell cannot show it.
func completeNames(c *kubectl.Cluster, command ...string) cobra.CompletionFunc {
	return func(cmd *cobra.Command, _ []string, prefix string) ([]cobra.Completion, cobra.ShellCompDirective) {
		ctx, cancel := context.WithTimeout(cmd.Context(), completionTimeout)
		defer cancel()
		out, err := c.Output(ctx, slices.Concat(command, []string{"-o", "name"})...)
		if err != nil && !strings.Contains(err.Error(), "(Forbidden)") { // kubectl still prints the kinds that the user may list
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		var names []cobra.Completion
		for line := range strings.Lines(out) {
			name := strings.TrimSpace(line)
			if command[0] == "get" { // an object is printed as kind/name, but the name of a context can contain slashes
				_, name, _ = strings.Cut(name, "/")
			}
			if strings.HasPrefix(name, prefix) {
				names = append(names, name)
			}
		}
		return names, cobra.ShellCompDirectiveNoFileComp
	}
}

// completeWorkloads offers the names of these kinds in the namespace of -n. After KIND/, NAMESPACE/ or ns/NAMESPACE/sa/, it
// offers the names that complete that form.
func completeWorkloads(c *kubectl.Cluster, kinds string) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, prefix string) ([]cobra.Completion, cobra.ShellCompDirective) {
		namespace, _ := cmd.Flags().GetString("namespace")
		if len(args) > 0 { // the target of explain is in the caller's namespace
			caller, _ := parseWorkloadRef(args[0], namespace)
			namespace = caller.namespace
		}
		return completeReference(cmd, c, kinds, namespace, prefix)
	}
}

func completeReference(cmd *cobra.Command, c *kubectl.Cluster, kinds, namespace, prefix string) ([]cobra.Completion, cobra.ShellCompDirective) {
	form, name := path.Split(prefix)
	if form == "ns/" {
		names, directive := completeNames(c, "get", "namespaces")(cmd, nil, name)
		return wrapNames(form, names, "/sa/"), directive | cobra.ShellCompDirectiveNoSpace
	}
	ref, err := parseWorkloadRef(form+"name", namespace)
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	names, directive := completeNames(c, inNamespace(ref.namespace, "get", cmp.Or(string(ref.Kind), kinds))...)(cmd, nil, name)
	slices.Sort(names)
	return wrapNames(form, slices.Compact(names), ""), directive
}

func wrapNames(before string, names []string, after string) []string {
	for i, name := range names {
		names[i] = before + name + after
	}
	return names
}

// completeCallers offers the identities of ServiceAccounts, or the word for all callers.
func completeCallers(c *kubectl.Cluster) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, prefix string) ([]cobra.Completion, cobra.ShellCompDirective) {
		if prefix != "" && strings.HasPrefix("ns/", prefix) {
			prefix = "ns/"
		}
		if !strings.HasPrefix(prefix, "ns/") {
			return completeValues(string(annotation.FromMesh))(cmd, args, prefix)
		}
		return completeReference(cmd, c, string(kindAccount), "", prefix)
	}
}

// completeArguments uses one function for each argument, and offers nothing for further arguments.
func completeArguments(each ...cobra.CompletionFunc) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, prefix string) ([]cobra.Completion, cobra.ShellCompDirective) {
		if len(args) >= len(each) {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return each[len(args)](cmd, args, prefix)
	}
}
