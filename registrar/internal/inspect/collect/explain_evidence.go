package collect

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	nodemetrics "github.com/portolan-mesh/portolan/registrar/internal/envoy/metrics"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/netpath"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/attach"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// addEvidence adds the latest calls that Envoy has counted for the call, and for the called pods on this node.
func (c *Explain) addEvidence(ctx context.Context, call kubeCall) {
	f, caller := call.f, call.caller.Pod
	want, ok := f.SelectFlows(caller)
	if !ok || !c.canReadCalls(f) || f.Caller.Fault != "" {
		return
	}
	recent, err := c.src.Counters.recent.List(ctx)
	if err != nil {
		f.Evidence.Problem = err.Error()
		return
	}
	f.PodFlows, f.RefusedPorts = call.listPodFlows(recent), call.listRefusedPorts(recent)
	recent = slices.DeleteFunc(recent, func(r traffic.Recent) bool { return !want.Matches(r.Flow) || isFromOtherSide(r, want.Peer) })
	if f.IsBackend {
		omitRouteFailures(recent)
	} else if f.Routing != nil {
		want.Protocol = "" // the routes' own responses count as HTTP on every port
	}
	f.Evidence = sumLatest(slices.DeleteFunc(recent, func(r traffic.Recent) bool { return r.Calls+r.Limited == 0 }), want.Protocol)
	switch e := &f.Evidence; {
	case e.Calls+e.Limited == 0:
		e.Refusal = c.findRefusal(ctx, want.Flow)
	case e.Failed == 0 || e.Change != "":
	case areCalledPodsNewer(f, call.records, e.Time):
		e.Change = "the destination pods have since been replaced"
	case caller.Since.After(e.Time) && e.Failures[outcome.NotHTTP] > 0:
		e.Change = "the caller started later"
	}
}

// isFromOtherSide reports whether calls went elsewhere than the next call would, because the port has failed over or returned.
// peer is empty for local pods. A failure before Envoy has chosen an ingress has no peer.
func isFromOtherSide(r traffic.Recent, peer string) bool {
	return r.Peer != peer && (r.Peer != "" || r.Failed+r.Delayed == 0)
}

// omitRouteFailures leaves only the requests that went to the port's pods, for a parent that is its own backend.
func omitRouteFailures(flows []traffic.Recent) {
	for i, r := range flows {
		n := r.CountRouteFailures()
		r.Calls, r.Failed, r.Failures = r.Calls-n, r.Failed-n, maps.Clone(r.Failures) // the recorder owns the map
		maps.DeleteFunc(r.Failures, func(f outcome.Failure, _ uint64) bool { return f.IsFromRoute() })
		flows[i] = r
	}
}

// addRouteFailures adds the failed requests that Envoy has counted by route.
func (c *Explain) addRouteFailures(ctx context.Context, f *explain.Facts, caller model.Pod, local []attach.Status) {
	if !c.canReadCalls(f) {
		return
	}
	counters, err := c.src.Counters.readCallMetrics(ctx, (*nodemetrics.Handler).WriteRouteCounts, traffic.Parse)
	if err != nil {
		c.src.Log.Warn("cannot read requests by route for explain", "error", err)
		return
	}
	pods := make([]model.Pod, len(local))
	for i, a := range local {
		pods[i] = a.Pod
	}
	f.RouteFailures = explain.ListRouteFailures(*f, caller, pods, counters.Routes.Calls)
}

func (c *Explain) canReadCalls(f *explain.Facts) bool {
	return c.src.Counters.isEnabled() && len(f.Missing) == 0
}

// findRefusal returns the reason for which the mesh has refused calls of a flow, or "". The recent calls omit refusals,
// and they are the only sign of another mesh's access rule.
func (c *Explain) findRefusal(ctx context.Context, flow traffic.Flow) string {
	counters, err := c.src.Counters.readCallCounts(ctx)
	if err != nil {
		c.src.Log.Warn("cannot read refused calls for explain", "error", err)
	}
	for _, r := range counters.Refusals {
		if r.Caller == flow.Caller && r.Service == flow.Service && r.Port == flow.Port && !r.Failed && !outcome.IsUnused(r.Reason) {
			return r.Reason
		}
	}
	return ""
}

// addRejections adds the callers that have sent TLS, raw TCP or CONNECT to an HTTP port of this node's endpoints,
// or have exceeded its rate limit.
func (c *Explain) addRejections(ctx context.Context, f *explain.Facts, local []attach.Status) {
	isAffected := func(e explain.KubeEndpoint) bool { return e.ServesHTTP && e.Node == f.Node }
	if !c.canReadCalls(f) || !slices.ContainsFunc(f.Kube.Endpoints, isAffected) {
		return
	}
	recent, err := c.src.Counters.inbound.List(ctx)
	if err != nil {
		f.Kube.Incomplete = cmp.Or(f.Kube.Incomplete, "cannot read the inbound call counters of its pods: "+err.Error())
	}
	recent = slices.DeleteFunc(recent, func(r traffic.Recent) bool {
		return r.Failures[outcome.NotHTTP]+r.Failures[outcome.UnsupportedRequest]+r.Limited == 0
	})
	names := map[string]string{}
	for _, a := range local {
		names[a.Pod.Namespace+"/"+a.Pod.Name] = a.Pod.Namespace + "/" + a.Pod.ReportedName()
	}
	for i := range f.Kube.Endpoints {
		e := &f.Kube.Endpoints[i]
		for _, r := range recent {
			if isAffected(*e) && r.Service == names[e.Pod] && r.Port == strconv.Itoa(int(e.Target.Port())) {
				e.Rejections = append(e.Rejections, explain.Rejection{
					Account: r.Caller, Calls: r.Calls, NotHTTP: r.Failures[outcome.NotHTTP], Connect: r.Failures[outcome.UnsupportedRequest], Limited: r.Limited,
				})
			}
		}
	}
}

// sumLatest adds up the flows of a port that had calls most recently. A port has several flows if it has plaintext
// endpoints, or if its protocol has changed.
func sumLatest(flows []traffic.Recent, protocol string) explain.Evidence {
	if len(flows) == 0 {
		return explain.Evidence{}
	}
	latest := slices.MaxFunc(flows, func(a, b traffic.Recent) int { return a.Time.Compare(b.Time) }).Time
	flows = slices.DeleteFunc(flows, func(r traffic.Recent) bool { return r.Time.Before(latest) })
	e := explain.Evidence{Time: latest, Failures: map[outcome.Failure]uint64{}}
	isOutdated := func(r traffic.Recent) bool { return protocol != "" && r.Protocol != protocol }
	if current := slices.DeleteFunc(slices.Clone(flows), isOutdated); len(current) > 0 {
		flows = current
	} else {
		e.Change = "the port's protocol is now " + protocol
	}
	e.Silent = slices.ContainsFunc(flows, func(r traffic.Recent) bool { return r.Silent })
	for _, r := range flows {
		e.Calls, e.Failed, e.Delayed = e.Calls+r.Calls, e.Failed+r.Failed, e.Delayed+r.Delayed
		e.Limited, e.Undated = e.Limited+r.Limited, e.Undated || r.Undated
		e.Silent = e.Silent && (r.Silent || r.Failed >= r.Calls)
		e.RawTCP = e.RawTCP || r.IsRawTCP() && r.Failed < r.Calls
		for failure, n := range r.Failures {
			e.Failures[failure] += n
		}
	}
	if e.Calls+e.Limited == 0 || e.Change != "" && e.Failed == 0 { // successes in another protocol prove nothing
		return explain.Evidence{}
	}
	return e
}

// areCalledPodsNewer reports whether every pod that gets the call is known to have started after a time.
func areCalledPodsNewer(f *explain.Facts, records []model.Endpoint, since time.Time) bool {
	newer := map[string]bool{}
	for _, ep := range records {
		if ep.Since.After(since) {
			newer[podName(ep)] = true
		}
	}
	called := f.ListCalledPods()
	return len(called) > 0 && !slices.ContainsFunc(called, func(pod explain.Target) bool { return !newer[pod.Pod] })
}

// addPath opens a TCP connection to the call's endpoints from where Envoy would. A broken path uses most of
// the request's timeout, so the queries that matter only for a working path must come later.
func (c *Explain) addPath(ctx context.Context, f *explain.Facts, caller model.Pod) {
	f.Path = &netpath.Report{}
	if len(f.Missing) > 0 || f.Caller.Fault != "" { // the call fails before it leaves the pod
		return
	}
	targets := c.paths.useFallbacks(caller, f.ListPathTargets())
	attempts, namespaces := netpath.Sample(targets, maxPathAttempts), map[string]string{f.Caller.Pod: caller.Netns}
	var standby sync.WaitGroup
	defer standby.Wait()
	if ingresses := netpath.Sample(f.ListStandbyTargets(), maxPathAttempts); len(ingresses) > 0 {
		f.Kube.StandbyPath = ingresses
		standby.Go(func() {
			connectAll(ctx, ingresses, namespaces)
			c.paths.diagnoseFailures(ctx, ingresses)
		})
	}
	connectAll(ctx, attempts, namespaces)
	// A terminating pod still gets the calls to its own name or address.
	byPod := f.IsDirect()
	f.Path.Total, f.Path.Attempts = len(targets), c.paths.dropDeparted(attempts, func(ep model.Endpoint) bool { return byPod || !isDraining(ep) })
	c.paths.diagnoseFailures(ctx, f.Path.Attempts)
}
