package metrics

import (
	"context"
	"io"
	"strconv"
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// AccessRefused is the metric of the calls that an access rule refused.
const AccessRefused = "portolan_access_refused_total"

// InboundCount counts the completed requests and connections of one call.
type InboundCount struct {
	// Passed counts those that the access rule admitted, and Refused counts the others.
	Passed, Refused uint64
	// Limited counts those among Passed that a rate limit refused, and WouldBeLimited those that its dry run would refuse.
	Limited, WouldBeLimited uint64
	// ByService counts those among Refused that were for a Service or a pod IP. A call without a port has only this
	// count, for all ports, including those that Envoy had no room for.
	ByService uint64
	// DryRun counts the admitted requests by what a dry run with request entries has decided.
	DryRun map[DryRunResult]uint64
}

// DryRunResult is a dry run's decision on a request.
type DryRunResult struct {
	// Entry is a result of stats.NameDryRunEntry.
	Entry   string
	Allowed bool
}

// dryRunRequests is not on the page, because its entries are digests. portolan_access_would_refuse has the refusals.
const dryRunRequests = stats.Prefix + "_" + stats.DryRunRequests + "_total"

// serviceRefusals is not on the page either. AccessRefused has what it adds.
const serviceRefusals = stats.Prefix + "_" + stats.ServiceRefusals + "_total"

const limitedRequests = stats.Prefix + "_" + stats.LimitedRequests + "_total"

// InboundCounts holds Envoy's counters of the calls to this node's pods.
type InboundCounts map[stats.Call]InboundCount

// ReadInbound returns Envoy's counters of the calls to this node's pods.
func (h *Handler) ReadInbound(ctx context.Context) (InboundCounts, error) {
	counts := InboundCounts{}
	if err := h.copyEnvoy(ctx, io.Discard, allCallStatistics+`(requests|failed_requests|connections|rate_limited_requests|access_\w+)\.`, counts); err != nil {
		return nil, err
	}
	return counts.sumEnvoys(), nil
}

// sumEnvoys adds the counts of old Envoys to those of the same calls in the node's Envoy.
func (c InboundCounts) sumEnvoys() InboundCounts {
	for call, old := range c {
		if call.OldEnvoy == "" {
			continue
		}
		delete(c, call)
		call.OldEnvoy = ""
		sum := c[call]
		sum.Passed, sum.Refused, sum.ByService = sum.Passed+old.Passed, sum.Refused+old.Refused, sum.ByService+old.ByService
		sum.Limited, sum.WouldBeLimited = sum.Limited+old.Limited, sum.WouldBeLimited+old.WouldBeLimited
		if sum.DryRun == nil {
			sum.DryRun = old.DryRun
		} else {
			for result, n := range old.DryRun {
				sum.DryRun[result] += n
			}
		}
		c[call] = sum
	}
	return c
}

// add adds one series of a metric, if it counts inbound calls. rest is the series' line after the call's tag.
func (c InboundCounts) add(metric string, call stats.Call, rest string) {
	if call.Reporter != "destination" {
		return
	}
	n, err := strconv.ParseUint(rest[strings.LastIndex(rest, " ")+1:], 10, 64)
	if err != nil || n == 0 {
		return
	}
	call.SourceName = "" // access rules know only identities
	count := c[call]
	switch {
	case metric == AccessRefused:
		count.Refused += n
		if hasServiceTag(rest) {
			count.ByService += n
		}
	case metric == serviceRefusals:
		count.ByService += n
	case metric == limitedRequests && strings.Contains(rest, ","+stats.LimitedDryRunTag+`="true"`):
		count.WouldBeLimited += n
	case metric == limitedRequests:
		count.Limited += n
	case metric == dryRunRequests:
		_, entry, _ := strings.Cut(rest, ","+stats.DryRunEntryTag+`="`)
		entry, _ = cutValue(entry)
		if count.DryRun == nil {
			count.DryRun = map[DryRunResult]uint64{}
		}
		count.DryRun[DryRunResult{entry, strings.Contains(rest, ","+stats.DryRunResultTag+`="`+stats.DryRunAllowed+`"`)}] += n
	// A request that gets 421 was meant for another service, and is not checked against this pod's rule.
	case metric == "portolan_requests_total" && !strings.Contains(rest, `,code="421"`), metric == "portolan_connections_total":
		count.Passed += n
	// An injected fault can have that status too, but follows the rule.
	case metric == "portolan_failed_requests_total" && strings.Contains(rest, `,code="421"`) && strings.Contains(rest, `,reason="`+outcome.ReasonInjectedFault+`"`):
		count.Passed += n
	default:
		return
	}
	c[call] = count
}
