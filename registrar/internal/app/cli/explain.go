package cli

import (
	"context"
	"net/url"

	"github.com/spf13/cobra"

	"github.com/portolan-mesh/portolan/registrar/internal/app/flags"
	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/app/report"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status/adminclient"
)

// NewExplainCommand returns `registrar explain`.
func NewExplainCommand(s process.Streams) *cobra.Command {
	var socket string
	var options report.ExplainOptions
	cmd := &cobra.Command{
		Use:     report.ExplainUsage,
		Short:   report.ExplainSummary,
		Long:    "Follows a call from a pod of this node, and prints the first problem on its path and how to fix it.\n\n" + report.ExplainHelp,
		Example: "  registrar explain checkout-7d9f payments:9090",
		Args:    cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			request, err := options.ParseRequest(args[1])
			if err != nil {
				return err
			}
			doc, err := explainLocally(cmd.Context(), socket, args[0], args[1], request)
			if err != nil {
				return err
			}
			return options.Print(s.Out, doc)
		},
	}
	cmd.Flags().StringVar(&socket, "admin-socket", flags.DefaultAdminSocket, "the registrar's admin socket")
	options.AddFlags(cmd)
	return cmd
}

// explainLocally explains a call from a pod of this node with the facts of the node's registrar.
func explainLocally(ctx context.Context, socket, pod, target string, request explain.Request) (report.ExplainDoc, error) {
	ref, err := explain.ParseReference(target)
	if err != nil {
		return report.ExplainDoc{}, err
	}
	var doc report.ExplainDoc
	if doc.Facts, err = fetchFacts(ctx, socket, pod, ref.String()); err != nil {
		return report.ExplainDoc{}, err
	}
	doc.Facts.Call.Scheme, doc.Facts.Request = ref.Scheme, request
	doc.Facts.SetLogGap("unknown, because the registrar cannot read Envoy's log: read Envoy's standard output, or run registrar tap --failed")
	follower := explain.Follower{Collect: func(q explain.Query) (explain.Facts, bool) {
		next, err := fetchFacts(ctx, socket, q.Pod, q.Call)
		return next, err == nil // the answer is still correct without a further call
	}}
	follower.Follow(&doc.Facts)
	doc.Answer = explain.Explain(doc.Facts)
	return doc, nil
}

func fetchFacts(ctx context.Context, socket, pod, call string) (f explain.Facts, err error) {
	query := url.Values{"pod": {pod}, "call": {call}}
	_, err = adminclient.FetchJSON(ctx, socket, status.ExplainPath+"?"+query.Encode(), &f)
	return f, err
}
