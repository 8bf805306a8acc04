package resource

import (
	"fmt"
	"strconv"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	"google.golang.org/grpc/codes"

	"github.com/portolan-mesh/portolan/registrar/internal/record"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// ReasonHeader carries the reason in every response with which the mesh itself refuses a request. The mesh
// removes it from application responses.
const ReasonHeader = "x-portolan-reason"

// reason is why the mesh refuses a request, in a few words.
type reason string

const (
	unknownName     reason = outcome.ReasonUnknownName
	unservedPort    reason = outcome.ReasonUnservedPort
	tooManyNames    reason = outcome.ReasonTooManyNames
	unknownSubset   reason = outcome.ReasonUnknownSubset
	notExported     reason = outcome.ReasonNotExported
	withdrawnPort   reason = outcome.ReasonWithdrawnPort
	otherPort       reason = outcome.ReasonOtherPort
	unlistedUpgrade reason = outcome.ReasonUnlistedUpgrade
	bodyOfUpgrade   reason = outcome.ReasonBodyOfUpgrade
	absentCluster   reason = outcome.ReasonAbsentCluster
	noReadyPod      reason = outcome.ReasonNoReadyPod
	noMatchingPod   reason = outcome.ReasonNoMatchingPod
	noSubset        reason = outcome.ReasonNoSubset
	noRegistrar     reason = outcome.ReasonNoRegistrar
	otherIdentity   reason = outcome.ReasonOtherIdentity
	notAllowed      reason = outcome.ReasonNotAllowed
	rateLimited     reason = outcome.ReasonRateLimited
	injectedFault   reason = outcome.ReasonInjectedFault
	unreachedPod    reason = outcome.ReasonUnreachedPod
	unreachedApp    reason = outcome.ReasonUnreachedApp
	noResponse      reason = outcome.ReasonClosedEarly
	invalidResponse reason = outcome.ReasonInvalidResponse
	invalidRequest  reason = outcome.ReasonInvalidRequest
	largeHeaders    reason = outcome.ReasonLargeHeaders
	connectMethod   reason = outcome.ReasonConnect
	notHTTP         reason = outcome.ReasonNotHTTP
	notRetried      reason = outcome.ReasonNotRetried
	routeTimeout    reason = outcome.ReasonTimeout
	noRule          reason = outcome.ReasonNoRule
	noBackend       reason = outcome.ReasonNoBackend
	unknownFilter   reason = outcome.ReasonUnknownFilter
)

// bodyText returns the response body, which is a format string for Envoy's local replies. If it is empty, the
// client gets Envoy's default text.
func (r reason) bodyText() string {
	return map[reason]string{
		unknownName:     "portolan: no such name in the mesh\n",
		unservedPort:    "portolan: no pod serves this name and port\n",
		tooManyNames:    "portolan: no pod serves this name and port\n",
		unknownSubset:   "portolan: requests can select pods only of services of this mesh\n",
		notExported:     "portolan: nothing is exported by this name\n",
		withdrawnPort:   "portolan: this pod does not serve the port\n",
		otherPort:       "portolan: this request is for another port or another service\n",
		unlistedUpgrade: "portolan: an http port does not pass this Upgrade: %REQ(UPGRADE)%; serve the port as tcp\n",
		connectMethod:   "portolan: an http port does not pass CONNECT; serve the port as tcp\n",
		bodyOfUpgrade:   "portolan: a request with an Upgrade and a body passes only to a tcp port\n",
		notRetried:      "portolan: an attempt failed, and the request's body is too large to retry\n",
		noRule:          "portolan: no rule of this port's routes matches the request\n",
		noBackend:       "portolan: the route has no usable backend for this request; read the route's status\n",
		unknownFilter:   "portolan: the route has a filter that the mesh does not support; read the route's status\n",
		notAllowed:      "portolan: the access rule of this port does not allow " + ownCaller + " to send " + formatRequestLine() + "\n",
		rateLimited:     "portolan: the request exceeds the rate limit of this port\n",
		injectedFault:   "portolan: an injected fault aborted the request\n",
		noMatchingPod:   storedByScript("subset") + ": no ready pod matches\n",
		noSubset:        storedByScript("subset") + ": Envoy has no cluster for these pods: too many different ones were selected on this node, or its registrar does not answer; read its log\n",
		noRegistrar:     "%REQ(:AUTHORITY)%: Envoy has no cluster for this name, and this node's registrar does not answer: check that it runs, and read its log\n",
	}[r]
}

// formatRequestLine returns the format string for a request's method and path. It omits the query, which can hold secrets that
// clients would log with the error.
func formatRequestLine() string {
	return fmt.Sprintf("%%REQ(:METHOD):%d%% %%PATH(NQ:PATH):%d%%", record.MaxMethod, record.MaxPath)
}

func (r reason) buildHeader() *corev3.HeaderValueOption { return setHeader(ReasonHeader, string(r)) }

// setHeader replaces a header. The value is a format string.
func setHeader(name, value string) *corev3.HeaderValueOption {
	return &corev3.HeaderValueOption{
		Header:       &corev3.HeaderValue{Key: name, Value: value},
		AppendAction: corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD,
	}
}

// buildDirectResponse returns a route that refuses requests without using a cluster.
func buildDirectResponse(status uint32, r reason) *routev3.Route {
	return &routev3.Route{
		Match: anyPath(),
		Action: &routev3.Route_DirectResponse{DirectResponse: &routev3.DirectResponseAction{
			Status: status,
			Body:   &corev3.DataSource{Specifier: &corev3.DataSource_InlineString{InlineString: r.bodyText()}},
		}},
		ResponseHeadersToAdd: []*corev3.HeaderValueOption{r.buildHeader()},
	}
}

// buildReasonMapper returns a mapper that adds the reason to the local replies that the filter selects.
func buildReasonMapper(filter *accesslogv3.AccessLogFilter, r reason) *hcmv3.ResponseMapper {
	out := &hcmv3.ResponseMapper{Filter: filter, HeadersToAdd: []*corev3.HeaderValueOption{r.buildHeader()}}
	if r.bodyText() != "" {
		out.BodyFormatOverride = buildTextFormat(r.bodyText())
	}
	return out
}

// buildFallbackMapper is like buildReasonMapper, but a route's own response keeps its reason.
func buildFallbackMapper(filter *accesslogv3.AccessLogFilter, r reason) *hcmv3.ResponseMapper {
	out := buildReasonMapper(filter, r)
	out.HeadersToAdd[0].AppendAction = corev3.HeaderValueOption_ADD_IF_ABSENT
	return out
}

// buildCommonMappers returns the last mappers of the caller's and the server's side, so that none of Envoy's own errors
// lacks a reason. 403 means an Upgrade that is not listed. The remaining server errors, such as UC and UR, all mean that
// the stream ended before a response.
func buildCommonMappers() []*hcmv3.ResponseMapper {
	return []*hcmv3.ResponseMapper{
		buildReasonMapper(ifStatusIs(403), unlistedUpgrade),
		buildReasonMapper(repliesFor("UPE"), invalidResponse),
		buildReasonMapper(repliesFor("NR"), connectMethod), // all other requests match a route
		buildReasonMapper(ifStatusIs(431), largeHeaders),
		buildReasonMapper(ifAll(ifStatusIs(501), ifUpgrade()), bodyOfUpgrade), // from the module
		buildFallbackMapper(ifAny(ifStatusIs(400), ifStatusIs(404), ifStatusIs(501)), invalidRequest),
		buildFallbackMapper(ifStatusAtLeast(500), noResponse),
	}
}

func ifUpgrade() *accesslogv3.AccessLogFilter {
	return &accesslogv3.AccessLogFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_HeaderFilter{
		HeaderFilter: &accesslogv3.HeaderFilter{Header: matchPresent("upgrade")},
	}}
}

// buildNotRetriedMapper replaces the 507 that Envoy sends if a body outgrows the buffer during the backoff before a retry.
// Clients take that status for a full disk, and do not retry it.
func buildNotRetriedMapper() *hcmv3.ResponseMapper {
	out := buildReasonMapper(ifStatusIs(507), notRetried)
	out.StatusCode = wrapUint32(503)
	return out
}

// buildDeadlineMapper gives a gRPC call that a route's timeout ends the status DeadlineExceeded. Envoy would send Unavailable,
// which tells clients that they may repeat the call.
func buildDeadlineMapper() *hcmv3.ResponseMapper {
	out := buildReasonMapper(ifAll(ifStatusIs(504), isGRPC()), routeTimeout)
	out.HeadersToAdd = append(out.GetHeadersToAdd(), setHeader(grpcStatusHeader, strconv.Itoa(int(codes.DeadlineExceeded))))
	return out
}

// buildUnavailableMapper returns the mapper for a cluster without a usable pod. The reason comes from the
// cluster's metadata, because it differs between a tombstone and a service.
func buildUnavailableMapper() *hcmv3.ResponseMapper {
	return &hcmv3.ResponseMapper{
		Filter:       repliesFor("UH"),
		HeadersToAdd: []*corev3.HeaderValueOption{setHeader(ReasonHeader, clusterValue(unavailableKey))},
	}
}
