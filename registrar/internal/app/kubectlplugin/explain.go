package kubectlplugin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/app/report"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
)

func newExplainCommand(s process.Streams, c *kubectl.Cluster) *cobra.Command {
	var namespace string
	var options report.ExplainOptions
	cmd := &cobra.Command{
		Use: report.ExplainUsage, Short: report.ExplainSummary, Args: cobra.ExactArgs(2),
		Long: "Follows a call from a pod, and prints the first problem on its path and how to fix it.\n\n" + report.ExplainHelp + "\n\nCALLER can also be any WORKLOAD.\n" + workloadHelp,
		Example: "  kubectl portolan explain checkout-7d9f payments:9090\n" +
			"  kubectl portolan explain -n shop deploy/orders http://payments.shop.aether.internal/charge",
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := report.ValidateNamespace(namespace); err != nil {
				return err
			}
			request, err := options.ParseRequest(args[1])
			if err != nil {
				return err
			}
			doc, err := explainCall(withProgress(cmd.Context(), s), s, c, explainArgs{namespace: namespace, caller: args[0], target: args[1], request: request})
			if err != nil {
				return err
			}
			return options.Print(s.Out, doc)
		},
	}
	cmd.Flags().StringVarP(&namespace, "namespace", "n", "", "namespace of the caller (default: the context's namespace)")
	options.AddFlags(cmd)
	return cmd
}

// explainArgs holds the command's arguments as the user wrote them.
type explainArgs struct {
	namespace, caller, target string
	request                   explain.Request
}

// explainCall explains a call with the facts of all nodes that it involves. Facts that cannot be collected are reported
// on s.Err.
func explainCall(ctx context.Context, s process.Streams, c *kubectl.Cluster, args explainArgs) (report.ExplainDoc, error) {
	// Credentials are removed first, because the API server logs the arguments of kubectl exec.
	ref, err := explain.ParseReference(args.target)
	if err != nil {
		return report.ExplainDoc{}, err
	}
	caller, err := findCaller(ctx, c, args.namespace, args.caller)
	if err != nil {
		return report.ExplainDoc{}, err
	}
	facts, err := collectFacts(ctx, s, c, explain.Query{Node: caller.node, Pod: caller.name, Call: ref.String()}, func(f *explain.Facts) {
		f.Call.Scheme, f.Request = ref.Scheme, args.request
	})
	if err != nil {
		return report.ExplainDoc{}, err
	}
	follower := explain.Follower{Collect: func(q explain.Query) (explain.Facts, bool) {
		next, err := collectFacts(ctx, s, c, q, func(*explain.Facts) {})
		if err != nil {
			fmt.Fprintf(s.Err, "explained without the call from %s to %s: %v\n", q.Pod, q.Call, err)
		}
		return next, err == nil
	}}
	follower.Follow(&facts)
	return report.ExplainDoc{Answer: explain.Explain(facts), Facts: facts}, nil
}

// collectFacts queries the caller's node and the nodes that serve the call. addRequest adds what only the user knows.
func collectFacts(ctx context.Context, s process.Streams, c *kubectl.Cluster, q explain.Query, addRequest func(*explain.Facts)) (explain.Facts, error) {
	doc, err := explainAt(ctx, c, q.Node, q.Pod, q.Call)
	if err != nil {
		return explain.Facts{}, err
	}
	addRequest(&doc.Facts)
	log, err := c.EnvoyLog(ctx, q.Node)
	gap := "none from this pod in the end of Envoy's log, up to an hour back: Envoy writes it every 10 seconds, unless the value accessLog is off"
	if err != nil {
		fmt.Fprintf(s.Err, "explained without the last failures: %v\n", err)
		gap = "unknown, because Envoy's log cannot be read: " + text.OneLine(err.Error())
	}
	doc.Facts.SetLogGap(gap)
	doc.Facts.AddFailures(log) // the log decides which serving nodes are queried
	for _, f := range doc.Facts.ListDestinations() {
		a := doc.Answer
		if doc.Facts.Routing != nil { // the registrar's answer is for GET / and for all backends
			a = explain.Explain(*f)
		}
		if a.Works || a.Unknown || a.Denied || a.CallsFailed || f.LacksListeners() {
			queryServingNodes(ctx, s, c, f)
		}
		queryRules(ctx, s, c, f)
		addMisplaced(ctx, s, c, f)
	}
	return doc.Facts, nil
}

// maxServingNodes limits how many nodes are queried about the service's pods.
const maxServingNodes = 3

// queryServingNodes queries the registrars on the nodes that serve the call, because only they know whether an
// application listens on an undeclared port, whether it speaks its port's protocol, and how its own calls fare.
func queryServingNodes(ctx context.Context, s process.Streams, c *kubectl.Cluster, f *explain.Facts) {
	asked := map[string]bool{f.Node: true}
	for _, q := range f.ListQueries() {
		if asked[q.Node] || len(asked) > maxServingNodes {
			continue
		}
		asked[q.Node] = true
		there, err := explainAt(ctx, c, q.Node, q.Pod, q.Call)
		if err != nil {
			fmt.Fprintf(s.Err, "explained without the registrar of %s: %v\n", q.Node, err)
			continue
		}
		f.Learn(there.Facts)
	}
}

// explainAt queries the registrar on a pod's node about a call from that pod.
func explainAt(ctx context.Context, c *kubectl.Cluster, node, pod, call string) (doc report.ExplainDoc, err error) {
	registrar, err := c.FindRegistrar(ctx, node)
	if err != nil {
		return doc, err
	}
	out, err := c.AskPod(ctx, registrar, "explain", "-o", "json", pod, call)
	if exit, ok := errors.AsType[*kubectl.ExitError](err); ok && (exit.Status == report.ExitFailure || json.Valid([]byte(out))) {
		err = nil // the document itself reports the failure or the unknown result
	}
	if err == nil {
		err = json.Unmarshal([]byte(out), &doc)
	}
	if err != nil {
		return doc, addVersions(ctx, c, registrar, err)
	}
	return doc, nil
}
