package traffic

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

const (
	// recordInterval is the longest time between two samples. It limits how far back a flow's latest calls reach.
	recordInterval = 30 * time.Second
	// recentTimeout is how long the latest calls of a flow are remembered.
	recentTimeout = time.Hour
)

// Recent holds the latest calls of a flow: those of the latest sample that had any, and of the earlier samples that
// poolSamples adds.
type Recent struct {
	Flow
	// Time is the end of the latest sample.
	Time time.Time `json:"time"`
	// Calls counts completed requests and new connections. It omits the calls that the mesh refused without a failure, so
	// the calls that did not fail reached the application or got a redirect, unless Silent or Delayed is set.
	Calls    uint64                     `json:"calls"`
	Failed   uint64                     `json:"failed"`
	Failures map[outcome.Failure]uint64 `json:"failures,omitempty"`
	// Denied counts the omitted requests for which outcome.IsDenial is true, and Limited those that a rate limit refused.
	// Calls is 0 only if there are some.
	Denied  uint64 `json:"denied,omitempty"`
	Limited uint64 `json:"limited,omitempty"`
	// Denial is the reason for the denied requests, unless it is an access rule.
	Denial string `json:"denial,omitempty"`
	// Forwarded counts the requests that the port's routes sent to other ports. They are not among Calls either.
	Forwarded uint64 `json:"forwarded,omitempty"`
	// Silent is set if the calls are raw TCP connections that all closed without data from the server. The caller's node
	// sees nothing else when an access rule denies a connection or the application does not accept it.
	Silent bool `json:"silent,omitempty"`
	// Delayed counts the connections among Calls that closed while an HTTP port waited for their first request. It omits
	// the spare connections of HTTP clients.
	Delayed uint64 `json:"delayed,omitempty"`
	// BadCertificate is set if a certificate was rejected in any of the failed calls. Envoy counts that only for HTTP.
	BadCertificate bool `json:"badCertificate,omitempty"`
	// Undated is set for the calls of the first sample, which may be hours older than Time.
	Undated bool `json:"undated,omitempty"`
	// Partial is Call.Partial.
	Partial bool `json:"partial,omitempty"`
	// Steady also covers earlier calls, and Open counts the raw TCP connections that are open now. Only List sets them.
	Steady Steady `json:"steady,omitzero"`
	Open   int    `json:"open,omitempty"`
}

// RecallFailures returns the calls with the earlier ones, if the latest calls have missed a steady failure only by chance.
func (r Recent) RecallFailures() Recent {
	if !r.HasSuccess() {
		return r
	}
	for _, share := range r.Steady.ListMissing(r.Failures) {
		r.Failures = addCount(maps.Clone(r.Failures), share.Failure, share.Failed)
		r.Calls, r.Failed = max(r.Calls+share.Failed, share.Calls), r.Failed+share.Failed
	}
	return r
}

// FindLastFailure returns a time after which none of the calls has failed. It is Time unless Steady has an earlier one.
func (r Recent) FindLastFailure() (last time.Time) {
	for failure := range r.Failures {
		share := r.Steady.FindShare(failure)
		if share == nil || share.Last.IsZero() {
			return r.Time
		}
		if share.Last.After(last) {
			last = share.Last
		}
	}
	return cmp.Or(last, r.Time)
}

// HasSuccess reports whether any of the calls has neither failed nor waited in vain.
func (r Recent) HasSuccess() bool { return r.Failed+r.Delayed < r.Calls }

// CountRouteFailures returns the number of requests to which the port's routes responded with an error.
func (r Recent) CountRouteFailures() (count uint64) {
	for failure, n := range r.Failures {
		if failure.IsFromRoute() {
			count += n
		}
	}
	return count
}

// Recorder remembers the latest calls of each flow on one node. Envoy's counters alone cannot tell whether the failures
// or the successes came last. It is safe for concurrent use.
type Recorder struct {
	read func(context.Context) (Counters, error)
	// sampling guards the fields below. It is held while Envoy is read, so that samples are applied in order.
	sampling *semaphore.Weighted
	calls    map[Flow]Call
	refusals map[Refusal]uint64
	recent   map[Flow]Recent
	// samples holds the parts of each entry of recent, the newest first.
	samples map[Flow][]Recent
	meters  steadyMeters
}

// NewRecorder returns a recorder that gets the node's counters from read.
func NewRecorder(read func(context.Context) (Counters, error)) *Recorder {
	return &Recorder{read: read, sampling: semaphore.NewWeighted(1), recent: map[Flow]Recent{}, samples: map[Flow][]Recent{}, meters: steadyMeters{}}
}

// Run samples the counters periodically until ctx is canceled.
func (r *Recorder) Run(ctx context.Context) {
	ticker := time.NewTicker(recordInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			_, _ = r.List(ctx) // the next sample covers a failed sample's interval
		}
	}
}

// List takes a sample and returns the latest calls of each flow, sorted by Flow.Compare. The first sample covers all
// that Envoy has counted.
func (r *Recorder) List(ctx context.Context) ([]Recent, error) {
	if err := r.sampling.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer r.sampling.Release(1)
	c, err := r.read(ctx)
	if err != nil {
		return nil, err
	}
	r.addSample(time.Now(), c)
	list := slices.SortedFunc(maps.Values(r.recent), func(a, b Recent) int { return a.Compare(b.Flow) })
	for i, recent := range list {
		list[i].Steady, list[i].Open = r.meters[recent.Flow].read(), r.calls[recent.Flow].Open
	}
	return list, nil
}

func (r *Recorder) addSample(now time.Time, c Counters) {
	maps.DeleteFunc(r.recent, func(_ Flow, recent Recent) bool { return now.Sub(recent.Time) >= recentTimeout })
	calls, refusals := indexCalls(c), indexRefusals(c.Refusals)
	rejected := r.sumNewRefusals(refusals, func(key Refusal) bool { return !key.Failed && !outcome.IsUnused(key.Reason) })
	denials := r.sumNewRefusals(refusals, func(key Refusal) bool { return outcome.IsDenial(key.Reason) })
	limits := r.sumNewRefusals(refusals, func(key Refusal) bool { return key.Reason == outcome.ReasonRateLimited })
	badCertificates := r.sumNewRefusals(refusals, func(key Refusal) bool { return key.Reason == outcome.ReasonOtherIdentity })
	otherDenials := r.findOtherDenials(refusals)
	for flow, call := range calls {
		d := subtractCall(call, r.calls[flow])
		// A connection counts when it opens. Otherwise the close of an old connection would hide newer failures.
		passed := int64(d.calls-d.failed) + int64(call.Open)
		if wasOpen := int64(r.calls[flow].Open); wasOpen <= passed { // otherwise they belonged to a replaced Envoy
			passed -= wasOpen
		}
		anyProtocol := Flow{Caller: flow.Caller, Service: flow.Service, Port: flow.Port}
		refused := rejected[anyProtocol]
		if flow.Plaintext { // only the mesh rejects calls
			refused = 0
		}
		var denied, limited uint64
		if !flow.IsRawTCP() && !flow.Plaintext {
			denied = min(denials[anyProtocol], d.calls-d.failed)
			limited = min(limits[anyProtocol], d.calls-d.failed-denied)
		}
		delayed := subtractCounter(call.Delayed, r.calls[flow].Delayed)
		count := d.failed + delayed + uint64(max(passed-int64(refused), 0))
		silent := isSilent(call, r.calls[flow])
		switch last, known := r.recent[flow]; {
		case count+denied+limited > 0:
			sample := Recent{
				Flow: flow, Time: now, Calls: count, Failed: d.failed, Failures: d.failures, Silent: silent, Delayed: delayed,
				Denied: denied, Denial: otherDenials[anyProtocol], Limited: limited, Forwarded: d.forwarded,
				Undated: r.calls == nil, Partial: call.Partial, BadCertificate: badCertificates[anyProtocol] > 0,
			}
			r.recent[flow], r.samples[flow] = poolSamples(slices.Concat([]Recent{sample}, r.samples[flow]))
			if !sample.Undated {
				r.meters.add(flow, now, sample.CountAll(), sample.Failures)
			}
		case last.Silent && !silent: // Envoy counts a connection's bytes a moment after the connection
			last.Silent = false
			r.recent[flow] = last
		case refused > 0: // earlier calls say nothing about a flow that is now refused
			delete(r.recent, flow)
		case d.forwarded > 0 && last.CountRouteFailures() > 0: // as after any other successful sample
			delete(r.recent, flow)
		case !known && call.Open > 0:
			r.recent[flow] = Recent{Flow: flow, Time: now, Calls: uint64(call.Open)}
		}
	}
	r.calls, r.refusals = calls, refusals
	r.meters.finishSample(now)
	r.dropMovedFlows(now)
	maps.DeleteFunc(r.samples, func(flow Flow, _ []Recent) bool { return now.Sub(r.recent[flow].Time) > maxPoolWindow })
}

// dropMovedFlows forgets the flows whose calls have moved to or from a peer. Their last failures would look current.
func (r *Recorder) dropMovedFlows(now time.Time) {
	current := map[Flow]string{}
	for flow, recent := range r.recent {
		if recent.Time.Equal(now) {
			flow.Peer, flow.Plaintext = "", false
			current[flow] = recent.Peer
		}
	}
	maps.DeleteFunc(r.recent, func(flow Flow, recent Recent) bool {
		flow.Peer, flow.Plaintext = "", false
		peer, ok := current[flow]
		return ok && peer != recent.Peer && !recent.Time.Equal(now) && r.calls[recent.Flow].Open == 0
	})
}

// sumNewRefusals counts the selected refusals since the last sample, by flow without its protocol.
func (r *Recorder) sumNewRefusals(refusals map[Refusal]uint64, selects func(Refusal) bool) map[Flow]uint64 {
	sums := map[Flow]uint64{}
	for key, n := range refusals {
		if selects(key) {
			sums[Flow{Caller: key.Caller, Service: key.Service, Port: key.Port}] += subtractCounter(n, r.refusals[key])
		}
	}
	return sums
}

// findOtherDenials returns Recent.Denial by flow without its protocol.
func (r *Recorder) findOtherDenials(refusals map[Refusal]uint64) map[Flow]string {
	reasons := map[Flow]string{}
	for key, n := range refusals {
		if outcome.IsDenial(key.Reason) && key.Reason != outcome.ReasonNotAllowed && subtractCounter(n, r.refusals[key]) > 0 {
			flow := Flow{Caller: key.Caller, Service: key.Service, Port: key.Port}
			reasons[flow] = max(reasons[flow], key.Reason)
		}
	}
	return reasons
}

// isSilent reports whether a raw TCP flow has gained neither data from the server nor an open connection.
func isSilent(now, before Call) bool {
	return now.Protocol == port.TCP.String() && now.Open <= before.Open && subtractCounter(now.SentBytes, before.SentBytes) == 0
}
