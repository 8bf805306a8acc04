package resource

import (
	"slices"
	"time"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	statsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/stats/v3"
	"google.golang.org/grpc/codes"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// Format strings for the mesh's reason.
const (
	reasonOfResponse = "%RESP(" + ReasonHeader + "):" + maxReason + "%"
	// reasonAtSource also has a reason if the client gave up while Envoy was still connecting. Otherwise dropped
	// packets would look like an application that hangs. Without the header the expression fails, and the log omits
	// the field.
	reasonAtSource = "%CEL(has(response.code) || has(upstream.local_address) ? " + reasonValue + " : " +
		hasInvalidHeaders + " ? '" + outcome.ReasonInvalidRequest + "' : '" + outcome.ReasonUnreachedPod + "'):" + maxReason + "%"
)

// minSilence is how long a client must wait on a connection without a request to be reported. A check for an open port
// closes its connection sooner.
const minSilence = time.Second

// failedRequest selects the requests that outcome.Request.Classify calls failed at the source, and some that the mesh
// refused. A failed gRPC call still has HTTP status 200.
func failedRequest() *accesslogv3.AccessLogFilter {
	// Envoy reports Unknown for a stream without a final status, and sets a flag if the client canceled it.
	unknown := ifAll(grpcStatus(false, codes.Unknown), ifExpression("response.flags == 0"))
	others := slices.DeleteFunc(outcome.FailedStatuses(), func(c codes.Code) bool { return c == codes.Unknown })
	return ifAny(
		ifStatusAtLeast(500), ifStatusIs(0),
		ifAll(repliesFor(outcome.BrokenFlags()...), ifStatusAtLeast(200)),
		ifAll(isGRPC(), ifAny(grpcStatus(false, others...), unknown)),
	)
}

// failedConnection selects the raw TCP connections that reached no application.
func failedConnection() *accesslogv3.AccessLogFilter { return repliesFor(outcome.UnreachedFlags()...) }

// failedRequests counts the requests that may have failed, with the tags from which the registrar classifies them. Its
// filter selects more than failedRequest does, because Envoy would compile an expression for every chain of every pod.
func failedRequests(call, reason string) *accesslogv3.AccessLog {
	l := statsLogger(buildScope(stats.CallSeries, call), &statsv3.Config{Counters: []*statsv3.Config_Counter{
		buildCounter("failed_requests", buildCallTags(call, buildOutcomeTags(reason)...)),
	}})
	l.Filter = ifAny(
		ifStatusAtLeast(500), ifStatusIs(0), repliesFor(append(outcome.BrokenFlags(), "DPE", "NR", flagAborted)...),
		ifAll(isGRPC(), grpcStatus(false, outcome.FailedStatuses()...)),
	)
	return l
}

// buildOutcomeTags returns the tags for the fields of an outcome.Request. reason is a format string.
func buildOutcomeTags(reason string) []*statsv3.Config_Tag {
	return []*statsv3.Config_Tag{
		buildTag("code", "%RESPONSE_CODE%"), buildTag("grpc_status", "%GRPC_STATUS_NUMBER%"), buildTag("flags", "%RESPONSE_FLAGS%"), buildTag("reason", reason),
	}
}

// reportNotHTTP returns a listener's logs for the connections that match no chain, because they do not begin with HTTP.
func reportNotHTTP(service model.ServiceKey, c caller) []*accesslogv3.AccessLog {
	return reportUnrouted(service, c, repliesFor("NR"), outcome.ReasonNotHTTP)
}

// reportNoRequest returns a listener's logs for the connections that close while Envoy waits for their first request.
func reportNoRequest(service model.ServiceKey, c caller) []*accesslogv3.AccessLog {
	waited := ifLasted("portolan.silence", uint32(minSilence.Milliseconds()))
	return reportUnrouted(service, c, ifAll(waited, ifExpression("xds.filter_chain_name == '' && response.flags == 0")), outcome.ReasonNoRequest)
}

// reportUnrouted counts and logs the connections that the filter selects. They have no cluster, so the registrar finds
// their destination by the dialed address.
func reportUnrouted(service model.ServiceKey, c caller, filter *accesslogv3.AccessLogFilter, reason string) []*accesslogv3.AccessLog {
	call := fromService(service, connectedPort)
	counter := statsLogger(buildScope(stats.RefusedSeries, call), &statsv3.Config{Counters: []*statsv3.Config_Counter{
		buildCounter("refused_connections", buildCallTags(call, buildTag("dialled", dialedAddress), buildTag("reason", reason))),
	}})
	counter.Filter = filter
	return []*accesslogv3.AccessLog{counter, callLog(c, unlessLogOff(filter), map[string]string{"dialled": dialedAddress, "reason": reason})}
}

// logInvalidRequests logs TLS and raw TCP that arrive at ServiceListeners for a port that the pod lists as HTTP. The caller's
// Envoy cannot log them, because it sees a raw TCP connection on which the server responds.
func logInvalidRequests(p Pod, source string) *accesslogv3.AccessLog {
	return callLog(caller{}, unlessLogOff(ifAll(repliesFor("DPE"), ifStatusIs(400))), map[string]string{
		"source": source, "called": selectedPortURL(p.servicesKey(), port.HTTP),
		"code": "%RESPONSE_CODE%", "reason": outcome.ReasonNotHTTP, "detail": "%RESPONSE_CODE_DETAILS%",
	})
}
