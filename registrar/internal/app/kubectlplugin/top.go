package kubectlplugin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/app/report"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/top"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/sleep"
)

const (
	// defaultTopInterval is how often Envoy publishes latencies, so a shorter interval may have none.
	defaultTopInterval = 5 * time.Second

	topHelp = "Shows the rate, failures, refusals and latency of calls, as the callers' nodes count them. A call is an HTTP or\n" +
		"gRPC request, or a raw TCP connection when it closes. \"-\" means that there is nothing to measure, as for the\n" +
		"requests inside open raw TCP connections, and \"?\" that the value is unknown.\n" +
		"A second table shows the namespace's calls to other namespaces.\n\n" +
		"On a terminal, the table refreshes until Ctrl-C and covers up to the last minute. Otherwise, top measures for one\n" +
		"interval and prints one table.\n\n" +
		"SERVICE is NAME, NAMESPACE/NAME, a hostname or an address. A WORKLOAD selects the services of its pods.\n" + workloadHelp + "\n\n" +
		"Exit status: 0 on success, 2 when a single table lacks the calls of some nodes, 1 on other errors."
)

// topOptions holds the arguments of top.
type topOptions struct {
	query         top.Query
	allNamespaces bool
	outside       bool
	watch         bool
	interval      time.Duration
	output        report.Format
	// target is the argument. Its err is set if the query lacks it, because it does not have the form of a service.
	target unknownName
	// problems are the problems of the nodes in the latest reading.
	problems []string
	reader   clusterReader
}

func newTopCommand(s process.Streams, c *kubectl.Cluster) *cobra.Command {
	var o topOptions
	cmd := &cobra.Command{
		Use: "top [SERVICE[:PORT] | WORKLOAD[:PORT]]", Short: "show the rate, failures and latency of calls", Long: topHelp, Args: cobra.MaximumNArgs(1),
		Example: "  kubectl portolan top -n shop\n  kubectl portolan top shop/payments:9090\n  kubectl portolan top shop/payments --routes\n" +
			"  kubectl portolan top -A --by service --sort p99\n  kubectl portolan top shop/payments --by pod\n  kubectl portolan top -A --by pod",
		RunE: func(cmd *cobra.Command, args []string) error {
			for _, flag := range []string{"by", "routes", "sort"} {
				if o.outside && cmd.Flags().Changed(flag) {
					return fmt.Errorf("--outside has one row for each caller and destination, with unanswered ones first: omit --%s", flag)
				}
			}
			if !cmd.Flags().Changed("watch") {
				o.watch = o.output == report.Text && findTerminal(s.Out) != nil
			}
			// Envoy may start to count by pod only now, and publishes the first latencies up to one interval later.
			if o.query.By == top.ByPod && !o.watch && !cmd.Flags().Changed("interval") {
				o.interval *= 2
			}
			if err := o.complete(cmd.Context(), c, args); err != nil {
				return err
			}
			err := o.run(withProgress(cmd.Context(), s), s, c)
			if o.watch { // Ctrl-C is the normal way to exit
				return process.IgnoreCanceled(err)
			}
			return err
		},
	}
	f := cmd.Flags()
	f.StringVarP(&o.query.Namespace, "namespace", "n", "", "namespace of the called services, and of the callers in the second table (default: the context's namespace)")
	f.BoolVarP(&o.allNamespaces, "all-namespaces", "A", false, "show the services of all namespaces")
	f.StringVar(&o.query.By, "by", "", "one row for each service, port, caller or pod (default: port, or caller with a SERVICE and without --routes)")
	f.BoolVar(&o.query.Routes, "routes", false, "split the rows by route rule, gRPC method and request entry, and omit other calls")
	f.BoolVar(&o.outside, "outside", false, "show the rates of connections that leave the mesh instead; the argument and -n then select the callers")
	f.StringVar(&o.query.Sort, "sort", "failed", "order of the rows: failed, refused, rate, p50, p95, p99 or name; name also shows the idle rows")
	f.BoolVarP(&o.watch, "watch", "w", false, "refresh until interrupted (default: true for a table on a terminal)")
	f.DurationVar(&o.interval, "interval", defaultTopInterval, "time between two readings")
	o.output.AddFlag(cmd)
	completeFlag(cmd, "by", completeValues(top.ByService, top.ByPort, top.ByCaller, top.ByPod))
	completeFlag(cmd, "sort", completeValues("failed", "refused", "rate", "p50", "p95", "p99", "name"))
	return cmd
}

// complete validates the arguments, and finds the namespace.
func (o *topOptions) complete(ctx context.Context, c *kubectl.Cluster, args []string) error {
	if o.allNamespaces { // as in kubectl, -A overrides -n
		o.query.Namespace = ""
	}
	o.query.KeepsAccounts = o.output != report.Text
	o.target = unknownName{text: cmp.Or(args...), namespace: o.query.Namespace, allNamespaces: o.allNamespaces}
	if !o.outside && len(args) > 0 {
		if err := o.parseTarget(); err != nil {
			return err
		}
	}
	if o.interval <= 0 {
		return fmt.Errorf("--interval %s: use a positive duration, such as 10s", o.interval)
	}
	if err := o.query.Complete(); err != nil || o.allNamespaces || o.outside || o.query.Namespace != "" {
		return err
	}
	var err error
	o.query.Namespace, err = c.CurrentNamespace(ctx)
	return err
}

// chooseScope returns the namespaces that the argument can name. Without -n, deploy/web is either a service in the namespace
// deploy, or a workload in the context's namespace.
func (o *topOptions) chooseScope(ctx context.Context, c *kubectl.Cluster) reading.Scope {
	if o.allNamespaces || o.outside {
		return nil
	}
	workload, _, _ := strings.Cut(o.target.text, ":")
	ref, _ := parseWorkloadRef(workload, o.target.namespace) // resolveTarget reports the error
	if ref.Kind != "" && ref.namespace == "" && o.target.err == nil {
		ref.namespace, _ = c.CurrentNamespace(ctx) // likewise
	}
	return traffic.AddNames(nil, o.query.Namespace, ref.namespace)
}

// parseTarget sets the query's service and port. It accepts a workload, whose pods resolveTarget looks up.
func (o *topOptions) parseTarget() error {
	if o.target.err = o.query.SetTarget(o.target.text); o.target.err == nil {
		return nil
	}
	workload, _, _ := strings.Cut(o.target.text, ":")
	ref, err := parseWorkloadRef(workload, o.target.namespace)
	if ref.Kind == "" {
		return o.target.err
	}
	return cmp.Or(err, o.query.SetTarget(ref.Name+strings.TrimPrefix(o.target.text, workload)))
}

// resolveTarget completes the query with the first reading.
func (o *topOptions) resolveTarget(ctx context.Context, c *kubectl.Cluster, m *top.Monitor) (top.Query, error) {
	q, name := o.query, o.target
	if name.err == nil {
		resolved, err := m.Resolve(q)
		if err == nil || o.outside {
			return resolved, err
		}
		name.err = err
	}
	name.text, _, _ = strings.Cut(name.text, ":")
	if ref, err := parseWorkloadRef(name.text, name.namespace); err == nil && ref.Kind == explain.KindService {
		if q.Namespace = name.namespace; q.Namespace == "" && !o.allNamespaces {
			if q.Namespace, err = c.CurrentNamespace(ctx); err != nil {
				return q, err
			}
		}
		return m.Resolve(q) // the Service may have no pods, as after a failover
	}
	s, err := podCommand{name: "top"}.selectUnknown(ctx, c, name)
	if err != nil {
		return q, err
	}
	q, ok := m.SelectPods(q, s.listRefs())
	if !ok && len(o.problems) > 0 {
		return q, report.NewIncompleteError(o.problems, "cannot tell which services lead to "+s.target)
	}
	if !ok {
		return q, fmt.Errorf("no service in the mesh leads to %s: for the calls that it makes, run kubectl portolan top -n %s --by caller", s.target, s.namespace)
	}
	return m.Resolve(q)
}

// read adds one reading of each node to m, unless it fails. If the query turns out to need more namespaces, it starts again
// with an empty m, which then has no rates yet.
func (o *topOptions) read(ctx context.Context, c *kubectl.Cluster, m *top.Monitor) (hasRestarted bool, err error) {
	if o.outside {
		reports, err := o.readOutside(ctx, c)
		if err == nil {
			m.AddOutside(reports)
		}
		return false, err
	}
	for ; ; hasRestarted = true {
		readings, err := o.reader.read(ctx)
		if err != nil {
			return false, err
		}
		m.Add(readings)
		o.problems = nil
		for _, r := range readings {
			o.problems = append(o.problems, r.Problems...)
		}
		scope, isWider := m.WidenScope(o.query, o.reader.scope)
		if !isWider {
			if o.watch && o.reader.poller == nil { // only the first reading must be complete, because it resolves the query
				o.reader.poller = newPoller()
			}
			return hasRestarted, nil
		}
		*m, o.reader.scope, o.reader.poller = top.Monitor{}, scope, nil
	}
}

// readOutside selects the callers in the first round.
func (o *topOptions) readOutside(ctx context.Context, c *kubectl.Cluster) ([]model.OutsideReport, error) {
	if o.query.Outside != nil {
		return readClusterOutside(ctx, c, o.query.Namespace, false)
	}
	callers := report.OutsideOptions{Namespace: o.target.namespace, AllNamespaces: o.allNamespaces}
	reports, err := readWorkloadOutside(ctx, c, &callers, o.target.text, false)
	o.query.Outside = &callers.Query
	o.query.Namespace = callers.Namespace
	return reports, err
}

// run reads all nodes, and prints a report after every reading but the first.
func (o *topOptions) run(ctx context.Context, s process.Streams, c *kubectl.Cluster) error {
	var m top.Monitor
	o.reader = clusterReader{cluster: c, scope: o.chooseScope(ctx, c)}
	for round := 0; ; round++ {
		begin := time.Now()
		hasRestarted, err := o.read(ctx, c, &m)
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case err == nil:
		case round > 0 && o.watch:
			m.AddError(err)
		default:
			return err
		}
		if round == 0 {
			if o.query, err = o.resolveTarget(ctx, c, &m); err != nil {
				return err
			}
			if findTerminal(s.Err) != nil {
				fmt.Fprintf(s.Err, "measuring for %s\n", o.interval)
			}
		} else if !hasRestarted {
			if err := o.print(s, m.BuildReport(o.query, time.Now())); err != nil || !o.watch {
				return err
			}
		}
		delay := o.interval
		if round > 0 { // in a large cluster, do not query the nodes all the time
			delay = max(delay, time.Since(begin))
		}
		if !sleep.For(ctx, delay) {
			return ctx.Err()
		}
	}
}

// print writes one report. If it is the only one and lacks some nodes, the error determines the exit status.
func (o *topOptions) print(s process.Streams, r top.Report) error {
	if screen := findTerminal(s.Out); screen != nil && o.watch && o.output == report.Text {
		if width, height, err := term.GetSize(int(screen.Fd())); err == nil && width > 0 && height > 0 && clearTerminal(screen) == nil {
			return writeLines(s.Out, r.FormatScreen(width, height))
		}
	}
	if o.watch && o.output == report.YAML {
		fmt.Fprintln(s.Out, "---") // each report is a document of the stream
	}
	err := o.output.Print(s.Out, r, func(w io.Writer) error { return writeLines(w, r.FormatTable()) })
	if err != nil {
		return err
	}
	if !o.watch && len(r.Missing) > 0 {
		err = process.ExitError{Status: report.ExitFailure, Err: errors.New(strings.Join(r.FormatWarnings(), "\n"))}
	} else {
		err = writeLines(s.Err, r.FormatWarnings())
	}
	if o.output != report.Text {
		return err
	}
	last := r.FormatEncryption()
	if o.watch {
		last = append(last, "")
	}
	return errors.Join(err, writeLines(s.Out, last))
}

func writeLines(w io.Writer, lines []string) error {
	if len(lines) == 0 {
		return nil
	}
	_, err := io.WriteString(w, strings.Join(lines, "\n")+"\n")
	return err
}
