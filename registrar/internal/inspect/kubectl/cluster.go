// Package kubectl queries a cluster's registrars from any machine by running registrar commands in their pods. It uses
// the kubectl binary, so that all of the user's login methods work and the cluster's RBAC rules control access.
package kubectl

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/fields"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Cluster is a Kubernetes cluster that runs the mesh.
type Cluster struct {
	// Program is the kubectl binary. Kubeconfig and Context are passed to its flags, and may be empty.
	Program             string
	Kubeconfig, Context string
	// Impersonation holds the flags --as, --as-group and --as-uid with their values.
	Impersonation []string
	// Namespace contains the mesh's own pods.
	Namespace string
	// Timeout limits each run of kubectl. If it is 0, only the registrars' responses have a limit, of 20 seconds.
	Timeout time.Duration

	// rejectsHints has a key for each pod and command that AskPodWithHints has had to repeat.
	rejectsHints sync.Map
}

// defaultTimeout is longer than a registrar needs on a busy node, and shorter than the API server waits for
// a node that has just gone down.
const defaultTimeout = 20 * time.Second

// Node is a node that should have a registrar.
type Node struct {
	Name string
	// Registrar is the pod to query. If there is none, it is empty and Problem gives the reason and the fix.
	Registrar, Problem string
	// Fix repeats the end of Problem.
	Fix model.Fix
	// IsDown is set if the Problem is that the node is down.
	IsDown bool
}

// ErrNoNodes keeps a cluster without nodes from passing for healthy.
var ErrNoNodes = fmt.Errorf("the cluster has no node that can run the mesh: %w", model.Fix("kubectl get nodes --show-labels"))

// ExitError is the error of a command that has failed, in a pod or in kubectl itself.
type ExitError struct {
	// Status is the command's exit status, and Report is its standard error.
	Status int
	Report string
}

// Error returns the report.
func (e *ExitError) Error() string { return e.Report }

// meshNodes selects the nodes on which the manifests start a registrar.
const meshNodes = "kubernetes.io/os=linux,eks.amazonaws.com/compute-type!=fargate,type!=virtual-kubelet"

// nodeReady is the JSONPath of a node's Ready condition. Its value is unknownReady if the node is down.
const (
	nodeReady    = `{.status.conditions[?(@.type=="Ready")].status}`
	unknownReady = "Unknown"
)

// maxSelected is the number of nodes up to which a request for each costs less than a list of all.
const maxSelected = 8

// Nodes returns the nodes that should have a registrar: those with these names, or all without names. A node that is down gets
// no Registrar: its pod still counts as running, but a query would only time out.
func (c *Cluster) Nodes(ctx context.Context, names ...string) ([]Node, error) {
	out, err := listSelected("metadata.name", names, func(selector string) (string, error) {
		args := []string{"get", "nodes", "-l", meshNodes, "-o", `jsonpath={range .items[*]}{.metadata.name} ` + nodeReady + `{"\n"}{end}`}
		if selector != "" {
			args = append(args, "--field-selector", selector)
		}
		return c.Output(ctx, args...)
	})
	if err != nil {
		return nil, err
	}
	registrars, err := c.Registrars(ctx, names...)
	var nodes []Node
	for line := range strings.Lines(out) {
		name, ready, _ := strings.Cut(strings.TrimSpace(line), " ")
		node := Node{Name: name, Registrar: registrars[name]}
		switch {
		case len(names) > 0 && !slices.Contains(names, name):
			continue
		case ready == unknownReady:
			node = newUnavailableNode(name, newNodeDownError(name))
			node.IsDown = true
		case node.Registrar == "":
			node = newUnavailableNode(name, c.newNoRegistrarError(name, registrars))
		}
		nodes = append(nodes, node)
	}
	return nodes, err
}

// Registrars returns the running registrar pods, by node. With nodes, it may omit the others unless one of those nodes has none.
func (c *Cluster) Registrars(ctx context.Context, nodes ...string) (map[string]string, error) {
	out, err := listSelected("spec.nodeName", nodes, func(selector string) (string, error) {
		return c.Output(ctx, "get", "pods", "-n", c.Namespace, "-l", "app.kubernetes.io/name=portolan-registrar",
			"--field-selector", text.JoinParts(",", "status.phase=Running", selector), "-o", `jsonpath={range .items[*]}{.spec.nodeName} {.metadata.name}{"\n"}{end}`)
	})
	pods := map[string]string{}
	for line := range strings.Lines(out) {
		node, pod, _ := strings.Cut(strings.TrimSpace(line), " ")
		pods[node] = pod
	}
	if err == nil && len(nodes) <= maxSelected && slices.ContainsFunc(nodes, func(node string) bool { return pods[node] == "" }) {
		return c.Registrars(ctx) // the advice depends on whether any node has one
	}
	return pods, err
}

// listSelected returns the lines that list prints for a field selector of each value, because a selector cannot name several.
// If there are no values or too many, it calls list once with an empty selector.
func listSelected(field string, values []string, list func(selector string) (string, error)) (string, error) {
	if len(values) == 0 || len(values) > maxSelected {
		return list("")
	}
	outputs, errs := make([]string, len(values)), make([]error, len(values))
	var all sync.WaitGroup
	for i, value := range values {
		all.Go(func() { outputs[i], errs[i] = list(field + "=" + fields.EscapeValue(value)) })
	}
	all.Wait()
	return strings.Join(outputs, ""), cmp.Or(errs...)
}

// FindRegistrar returns the registrar pod of a node. It fails if the node is down, unless the user lacks permission to read nodes.
func (c *Cluster) FindRegistrar(ctx context.Context, node string) (string, error) {
	var ready string
	var both sync.WaitGroup // each kubectl run may spend a second logging in
	both.Go(func() { ready, _ = c.Output(ctx, "get", "node", node, "-o", "jsonpath="+nodeReady) })
	registrars, err := c.Registrars(ctx, node)
	both.Wait()
	switch {
	case err != nil:
		return "", err
	case ready == unknownReady:
		return "", newNodeDownError(node)
	}
	pod, ok := registrars[node]
	if !ok {
		err := c.newNoRegistrarError(node, registrars)
		if len(registrars) > 0 {
			err = fmt.Errorf("%w; registrars run on %q", err, slices.Sorted(maps.Keys(registrars)))
		}
		return "", err
	}
	return pod, nil
}

// AskPod runs a command in a registrar pod, such as `status -o json`, and returns its standard output. The output is valid
// even with an *ExitError.
func (c *Cluster) AskPod(ctx context.Context, pod string, command ...string) (string, error) {
	timeout := cmp.Or(c.Timeout, defaultTimeout)
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("no response within %s: %w", timeout, model.Fix("raise --request-timeout, or see kubectl -n "+c.Namespace+" describe pod "+pod)))
	defer cancel()
	return c.Output(ctx, append([]string{"exec", "-n", c.Namespace, pod, "-c", "registrar", "--", "registrar"}, command...)...)
}

// EnvoyLog returns the last hour of logs from a node's Envoys, at most logLines lines from each.
func (c *Cluster) EnvoyLog(ctx context.Context, node string) (string, error) {
	pods, err := c.Output(ctx, "get", "pods", "-n", c.Namespace, "-l", "app.kubernetes.io/name=portolan-dataplane", "--field-selector", "spec.nodeName="+node, "-o", "name")
	errs := []error{err}
	var all strings.Builder
	for pod := range strings.FieldsSeq(pods) {
		out, err := c.Output(ctx, "logs", "-n", c.Namespace, pod, "-c", "envoy", "--since=1h", "--tail="+logLines)
		all.WriteString(out)
		errs = append(errs, err)
	}
	return all.String(), errors.Join(errs...)
}

const logLines = "20000"

func newUnavailableNode(name string, err error) Node {
	fix, _ := errors.AsType[model.Fix](err)
	return Node{Name: name, Problem: err.Error(), Fix: fix}
}

// newNodeDownError returns the error for a node whose kubelet has stopped reporting.
func newNodeDownError(node string) error {
	return fmt.Errorf("%s or its kubelet is down: %w", node, model.Fix("kubectl describe node "+node))
}

// newNoRegistrarError returns the error for a node without a running registrar.
func (c *Cluster) newNoRegistrarError(node string, registrars map[string]string) error {
	if len(registrars) == 0 {
		return fmt.Errorf("no registrar runs in the namespace %s: %w", c.Namespace,
			model.Fix("install the mesh, pass its namespace as --mesh-namespace, or see kubectl -n "+c.Namespace+" get pods"))
	}
	return fmt.Errorf("no registrar runs on %s: %w", node, model.Fix("kubectl -n "+c.Namespace+" get pods -o wide --field-selector spec.nodeName="+node))
}

// CurrentNamespace returns the namespace of the user's context.
func (c *Cluster) CurrentNamespace(ctx context.Context) (string, error) {
	namespace, err := c.Output(ctx, "config", "view", "--minify", "-o", "jsonpath={.contexts[0].context.namespace}")
	if err != nil {
		return "", fmt.Errorf("find the context's namespace, or pass -n: %w", err)
	}
	return cmp.Or(namespace, "default"), nil
}

// ListFlags returns the flags that make kubectl use this cluster as this user. Every run of kubectl must have them.
func (c *Cluster) ListFlags() []string {
	var flags []string
	if c.Kubeconfig != "" {
		flags = append(flags, "--kubeconfig="+c.Kubeconfig)
	}
	if c.Context != "" {
		flags = append(flags, "--context="+c.Context)
	}
	return append(flags, c.Impersonation...)
}

// Output runs kubectl and returns its standard output, which is valid even with an *ExitError.
func (c *Cluster) Output(ctx context.Context, args ...string) (string, error) {
	if c.Timeout > 0 { // kubectl's own flag would not cover exec, or the retries of its API discovery
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, c.Timeout, fmt.Errorf("no response from kubectl within %s: %w", c.Timeout, model.Fix("check the cluster, or raise --request-timeout")))
		defer cancel()
	}
	args = append(c.ListFlags(), args...)
	var out, report bytes.Buffer
	cmd := exec.CommandContext(ctx, c.Program, args...) //nolint:gosec // G204: the user could run kubectl with these arguments
	cmd.Stdout, cmd.Stderr = &out, &report
	cmd.WaitDelay = time.Second // a credential plugin that kubectl started may keep the pipes open
	err := cmd.Run()
	if err != nil && ctx.Err() != nil {
		return out.String(), context.Cause(ctx)
	}
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = &ExitError{Status: exit.ExitCode(), Report: cleanStderr(report.String())}
	} else if errors.Is(err, exec.ErrWaitDelay) { // kubectl itself has succeeded
		err = nil
	} else if err != nil {
		err = fmt.Errorf("run kubectl: %w", err)
	}
	return out.String(), err
}

// cleanStderr returns the standard error of kubectl or of a remote registrar, without the command prefix and the exit
// code notice, which would be redundant.
func cleanStderr(stderr string) string {
	var lines []string
	for line := range strings.Lines(strings.TrimSpace(stderr)) {
		if !strings.HasPrefix(line, "command terminated with exit code") {
			lines = append(lines, strings.TrimPrefix(strings.TrimSpace(line), "registrar: "))
		}
	}
	return strings.Join(lines, "\n")
}
