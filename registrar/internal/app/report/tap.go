package report

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/record/tap"
)

// The help of both tap commands.
const (
	TapSummary = "print the calls of pods as they complete"
	TapHelp    = `Prints each inbound and outbound request and raw TCP connection of the pods when it completes, until you press Ctrl-C.
Above 100 calls per second in a pod, it prints a random sample of them, and says how large it is. With --slower-than
or --failed, only slow requests or error responses count toward that limit. Calls go to standard output, and notices
to standard error.

Exit status: 0 after Ctrl-C or once all pods have terminated, and 1 if no pod is left to watch and a pod has had an error.`
)

// MaxTapPods limits the pods of one command, because each pod needs its own kubectl process.
const MaxTapPods = 20

// TapOptions holds the flags that both tap commands take.
type TapOptions struct {
	Namespace    string
	Filter       tap.Filter
	port, output string
}

// AddFlags adds the flags. defaultNamespace describes the default of -n.
func (o *TapOptions) AddFlags(cmd *cobra.Command, defaultNamespace string) {
	f := cmd.Flags()
	f.StringVarP(&o.Namespace, "namespace", "n", "", "namespace of the pods (default: "+defaultNamespace+")")
	f.StringVar(&o.port, "port", "", "print only calls to this port; for inbound calls, the pod's port or its Service's port")
	f.StringVar(&o.Filter.Path, "path", "", "print only requests for this path or gRPC service, and the paths below it")
	f.BoolVar(&o.Filter.Failed, "failed", false, "print only calls that failed, or that the mesh refused")
	f.Func("slower-than", "print only requests that took longer than this `duration`, such as 500ms, and no raw TCP", func(value string) (err error) {
		o.Filter.SlowerThan, err = tap.ParseThreshold(value)
		return err
	})
	f.StringVarP(&o.output, "output", "o", string(Text), "output format: text, or json for one object per line")
	// This fails only for a flag that is missing or already has a completion.
	_ = cmd.RegisterFlagCompletionFunc("output", cobra.FixedCompletions([]string{string(Text), string(JSON)}, cobra.ShellCompDirectiveNoFileComp))
}

// Complete validates the flags.
func (o *TapOptions) Complete() (err error) {
	if o.output != string(Text) && o.output != string(JSON) {
		return fmt.Errorf("-o %.80q: use text or json", o.output)
	}
	if o.port != "" {
		if o.Filter.Port, err = port.ParseNumber(o.port); err != nil {
			return fmt.Errorf("invalid --port: %w", err)
		}
	}
	return errors.Join(o.Filter.Validate(), ValidateNamespace(o.Namespace))
}

// abortError is an error of one pod that all other pods would get too.
type abortError struct{ error }

// Abort returns an error that stops watching all pods.
func Abort(err error) error { return abortError{err} }

// WatchFunc passes a pod's events to handle, like tap.Client.Watch.
type WatchFunc func(ctx context.Context, pod tap.Pod, handle func(tap.Event) error) error

// Print watches the pods concurrently and prints their calls, until ctx is canceled or no pod is left.
func (o *TapOptions) Print(ctx context.Context, s process.Streams, pods []tap.Pod, watch WatchFunc) error {
	p := &tapPrinter{streams: s, isJSON: o.output == string(JSON), filter: o.Filter, shares: map[tap.Pod]float64{}}
	group, watching := errgroup.WithContext(ctx)
	for _, pod := range pods {
		group.Go(func() error {
			err := watch(watching, pod, func(e tap.Event) error { return p.printEvent(pod, e) })
			_, aborts := errors.AsType[abortError](err)
			switch {
			case watching.Err() != nil:
			case aborts:
				return err
			case len(pods) == 1 && !errors.Is(err, tap.PodRemoved):
				return fmt.Errorf("%s: %w", pod, err)
			default:
				p.printEnd(pod, err)
			}
			return nil //nolint:nilerr // the error is printed, or the command is stopping anyway
		})
	}
	if err := group.Wait(); err != nil || ctx.Err() != nil || p.failures == 0 {
		return err
	}
	return fmt.Errorf("no pod is left to watch, and %d of %d had an error", p.failures, len(pods))
}

// tapPrinter prints the events of several pods. It is safe for concurrent use.
type tapPrinter struct {
	streams process.Streams
	isJSON  bool
	filter  tap.Filter

	// mu guards the streams and the rest.
	mu sync.Mutex
	// shares has the last share of each pod whose calls Envoy records.
	shares   map[tap.Pod]float64
	failures int
}

func (p *tapPrinter) printEvent(pod tap.Pod, e tap.Event) (err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case e.Record != nil && p.isJSON:
		err = json.NewEncoder(p.streams.Out).Encode(e.Record)
	case e.Record != nil:
		_, err = fmt.Fprintln(p.streams.Out, tap.FormatRecord(*e.Record, time.Local))
	case e.Dropped > 0:
		fmt.Fprintf(p.streams.Err, "%s: dropped %s, because the output was read too slowly\n", pod, text.FormatCount(e.Dropped, "call"))
	case e.Note != "":
		fmt.Fprintf(p.streams.Err, "%s: for inbound calls, %s\n", pod, e.Note)
	case e.Share > 0:
		p.printShare(pod, e.Share)
	}
	if err != nil {
		return Abort(err)
	}
	return nil
}

func (p *tapPrinter) printShare(pod tap.Pod, share float64) {
	calls := "calls"
	if p.filter.SlowerThan > 0 {
		calls = "slow requests"
	} else if p.filter.Failed {
		calls = "failed calls"
	}
	if p.shares[pod] == 0 {
		fmt.Fprintf(p.streams.Err, "%s: watching\n", pod)
	}
	if share < 1 {
		fmt.Fprintf(p.streams.Err, "%s: showing a random 1 in %.0f %s\n", pod, 1/share, calls)
	} else if p.shares[pod] != 0 {
		fmt.Fprintf(p.streams.Err, "%s: showing all %s\n", pod, calls)
	}
	p.shares[pod] = share
}

func (p *tapPrinter) printEnd(pod tap.Pod, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !errors.Is(err, tap.PodRemoved) {
		p.failures++
	}
	fmt.Fprintf(p.streams.Err, "%s: %v\n", pod, err)
}
