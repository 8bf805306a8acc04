package kubectlplugin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

// maxFaultDuration limits how long a forgotten fault lasts.
const maxFaultDuration = 24 * time.Hour

func describeFault() podCommand { return podCommand{"fault", "patch on pods"} }

func newFaultCommand(s process.Streams, c *kubectl.Cluster) *cobra.Command {
	var namespace, selector string
	var edit faultEdit
	cmd := &cobra.Command{
		Use: "fault (WORKLOAD | -l SELECTOR)", Short: "delay or abort requests to a port for a limited time, to test its callers", Args: cobra.MaximumNArgs(1),
		Long: "Annotates the running pods, so that their node delays or aborts HTTP and gRPC requests to one port. Nothing restarts,\n" +
			"and new pods have no fault. A new fault replaces the port's previous fault. Expired and invalid entries are removed.\n\n" +
			workloadHelp + " A name or an identity must select only one workload.\n\n" +
			"The command needs permission to get the workload, and to get, list and patch pods.",
		Example: "  kubectl portolan fault -n shop deploy/payments --port 8080 --from ns/shop/sa/web --abort 503 --percent 20 --for 10m\n" +
			"  kubectl portolan fault -n shop deploy/payments --port 8080 --from mesh --delay 2s\n  kubectl portolan fault -n shop deploy/payments --clear",
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := edit.readFlags(cmd.Flags(), time.Now()); err != nil {
				return err
			}
			selection, err := describeFault().selectPods(cmd.Context(), c, namespace, args, selector)
			if err != nil {
				return err
			}
			var services serviceList
			if edit.Port != 0 { // --clear needs no port
				services = listFaultServices(cmd.Context(), selection)
			}
			if err := edit.resolvePort(selection, services.items, s.Err); err != nil {
				return err
			}
			if edit.clears {
				return edit.clearFaults(cmd.Context(), selection, s.Out)
			}
			if selection.pods, err = selection.listRunning(); err != nil {
				return err
			}
			if selector == "" && selection.kind != explain.KindService { // these two are meant to span workloads
				if err := selection.checkOneWorkload(); err != nil {
					return err
				}
			}
			warnings, err := checkFault(cmd.Context(), selection, services, edit)
			if err != nil {
				return err
			}
			changed, err := edit.patchPods(cmd.Context(), selection)
			if len(changed) > 0 {
				fmt.Fprintln(s.Out, describeInjected(edit.Fault, selection, changed, selector != ""))
				for _, warning := range warnings {
					fmt.Fprintln(s.Err, "warning:", warning)
				}
			}
			return err
		},
	}
	f := cmd.Flags()
	f.StringVarP(&namespace, "namespace", "n", "", "namespace of the pods (default: the context's namespace)")
	f.StringVarP(&selector, "selector", "l", "", "label selector of the pods, such as app=payments")
	f.BoolVar(&edit.clears, "clear", false, "remove the faults of all ports, or of --port")
	addFaultFlags(f)
	completeFlag(cmd, "from", completeCallers(c))
	return cmd
}

// addFaultFlags adds the flags that faultEdit.readFlags reads.
func addFaultFlags(f *pflag.FlagSet) {
	f.String("port", "", "the port `number` of the pod, or of its Service")
	f.String("from", "", "the `callers`: ns/NAMESPACE/sa/NAME, ns/NAMESPACE/sa/*, a SPIFFE ID, or mesh for all")
	f.String("abort", "", "respond with this HTTP `status`, from 400 to 599")
	f.String("delay", "", "hold each request for this `duration`, at most 5m, before the application or --abort responds")
	f.String("percent", "100", "the `percentage` of those callers' requests that get the fault, from 1 to 100")
	f.String("for", "5m", "the `duration` after which the fault expires, at most 24h")
}

// readFlags validates the flags. All but --port and --for have the name of their setting in the annotation.
func (e *faultEdit) readFlags(flags *pflag.FlagSet, now time.Time) (err error) {
	get := func(name string) string { return flags.Lookup(name).Value.String() }
	invalid := func(name, fix string) error { return fmt.Errorf("invalid --%s %.80q: %s", name, get(name), fix) }
	if e.now = now; flags.Changed("port") {
		if e.Port, err = port.ParseNumber(get("port")); err != nil {
			return invalid("port", "write the pod's or the Service's port as a number from 1 to 65535")
		}
	}
	e.Percent = 100
	for _, name := range []string{"from", "abort", "delay", "percent", "for"} {
		switch {
		case flags.Changed(name) && e.clears:
			return fmt.Errorf("--clear removes the fault of all callers: omit --%s", name)
		case flags.Changed(name) && name != "for":
			if fix := e.Set(name, get(name)); fix != "" {
				return invalid(name, fix)
			}
		}
	}
	duration, err := time.ParseDuration(get("for"))
	switch {
	case e.clears:
		return nil
	case err != nil || duration < time.Second || duration > maxFaultDuration:
		return invalid("for", "write a duration from 1s to 24h")
	case e.Port == 0:
		return errors.New("--port is required: pass the pod's or the Service's port, such as --port 8080, or remove faults with --clear")
	case e.From == "":
		return errors.New("--from is required: pass --from ns/NAMESPACE/sa/NAME, or --from mesh for all callers")
	case e.Abort == 0 && e.Delay == 0:
		return errors.New("the fault has no effect: add --abort 503 or --delay 2s")
	}
	e.Until = now.Add(duration + time.Second - 1).UTC().Truncate(time.Second) // rounded up
	return nil
}

func (e *faultEdit) clearFaults(ctx context.Context, selection podSelection, out io.Writer) error {
	changed, err := e.patchPods(ctx, selection)
	if len(changed) > 0 {
		fmt.Fprintf(out, "Cleared the fault%s of these pods: %s\n", e.describePort(), strings.Join(changed, ", "))
	} else if err == nil {
		fmt.Fprintf(out, "Nothing to clear: no pod of %s in the namespace %s has a fault%s.\n", selection.target, selection.namespace, e.describePort())
	}
	return err
}

func (e *faultEdit) describePort() string {
	if e.Port == 0 {
		return ""
	}
	return fmt.Sprint(" on port ", e.Port)
}

// describeInjected says what now happens to whom, until when, and how to undo it. changed are the pods with the fault.
func describeInjected(f annotation.Fault, s podSelection, changed []string, isSelector bool) string {
	var effects []string
	if f.Delay > 0 {
		effects = append(effects, "wait "+f.Delay.String())
	}
	if f.Abort > 0 {
		effects = append(effects, fmt.Sprint("get status ", f.Abort))
	}
	callers, arguments, target := string(f.From), []string{s.target}, s.target
	if f.From == annotation.FromMesh {
		callers = "all mesh callers"
	}
	if isSelector {
		arguments = []string{"-l", s.target}
	}
	if len(changed) < len(s.pods) {
		target = fmt.Sprintf("only %d of the %d pods of %s", len(changed), len(s.pods), target)
	}
	command := setting.JoinForShell(slices.Concat([]string{"kubectl", "portolan", "fault"}, s.cluster.ListFlags(), []string{"-n", s.namespace}, arguments))
	return fmt.Sprintf("%d%% of the requests from %s to port %d of %s now %s.\nuntil: %s\npods:  %s\nclear: %s --port %[3]d --clear",
		f.Percent, callers, f.Port, target, strings.Join(effects, " and then "), f.Until.Format(time.RFC3339), strings.Join(changed, ", "), command)
}
