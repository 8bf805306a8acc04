package collect

import (
	"slices"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/metrics"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/audit"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

type servicePort struct {
	service model.ServiceKey
	port    uint16
}

// trialNames maps Envoy's names for the request entries of the current dry runs to audit.Trial.Entry. Envoy also keeps
// the counters of earlier dry runs, which have other names.
type trialNames map[servicePort]map[string]string

func indexTrials(pods []Pod) trialNames {
	index := trialNames{}
	for _, p := range pods {
		for _, e := range p.Access.DryRun {
			if len(e.Requests) == 0 {
				continue
			}
			key := servicePort{findService(p.Pod), e.Port}
			if index[key] == nil {
				index[key] = map[string]string{}
			}
			index[key][stats.NameDryRunEntry(e, nil)] = audit.AmbiguousRequests
			for _, r := range e.Requests {
				index[key][stats.NameDryRunEntry(e, &r)] = audit.NameEntry(e.Port, r)
			}
		}
	}
	return index
}

// addTrials adds what the current dry run has decided to an observation.
func (index trialNames) addTrials(o observation, isRawTCP bool, results map[metrics.DryRunResult]uint64) observation {
	names := index[servicePort{o.service, o.port}]
	o.RawTCP = names != nil && isRawTCP && o.GotThrough()
	for result, n := range results {
		switch entry, isCurrent := names[result.Entry]; {
		case !isCurrent:
		case result.Allowed:
			o.Trials = append(o.Trials, audit.Trial{Entry: entry, WouldPass: n})
		default:
			o.Trials = append(o.Trials, audit.Trial{Entry: entry, WouldBeRefused: n})
		}
	}
	return o
}

// tryOpenCall returns the OpenCaller of a report. Envoy counts a request only when it completes, so the registrar tries an
// open request itself, and keeps only the result.
func tryOpenCall(pod model.Pod, call model.OpenCall) OpenCaller {
	out := OpenCaller{Service: findService(pod), Port: call.Port, ID: call.CallerID}
	d := pod.Access.DryRun.Decide(access.Call{
		Port: call.Port, Caller: access.Caller{ID: call.CallerID}, TrustDomain: pod.Identity.TrustDomain,
		Method: call.Method, Path: call.Path, OverridesMethod: call.OverridesMethod,
	})
	switch {
	case len(d.Entry.Requests) == 0:
		out.IsRawTCP = call.Method+call.Path == "" && needsRequests(pod, call.Port)
	case call.Path == "":
		out.IsRawTCP = true
	default:
		out.DryRun = metrics.DryRunResult{Entry: stats.NameDryRunEntry(d.Entry, d.Request), Allowed: d.Result == access.Allowed}
	}
	return out
}

// listRawPorts returns the ports that the pod declares as tcp, and that have request entries in its rule or its dry run.
func listRawPorts(p model.Pod) (numbers []uint16) {
	for _, e := range slices.Concat(p.Access.Rule, p.Access.DryRun) {
		if len(e.Requests) > 0 && slices.Contains(p.Ports, port.Port{Number: e.Port, Protocol: port.TCP}) {
			numbers = append(numbers, e.Port)
		}
	}
	return numbers
}
