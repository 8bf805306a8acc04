package outcome

import (
	"cmp"
	"slices"
	"strings"
)

// The mesh's reasons for refusing a call. They appear in the x-portolan-reason header, the reason label and the access
// log, so they contain no request data.
const (
	ReasonUnknownName     = "no such name"
	ReasonUnservedPort    = "no such port"
	ReasonTooManyNames    = "too many unknown names"
	ReasonUnknownSubset   = "no service to select pods of"
	ReasonNotExported     = "not exported"
	ReasonWithdrawnPort   = "pod does not serve the port"
	ReasonOtherPort       = "wrong port or service"
	ReasonUnlistedUpgrade = "protocol: upgrade not supported"
	ReasonBodyOfUpgrade   = "protocol: upgrade with a body"
	ReasonAbsentCluster   = "no such name or port"
	ReasonNoReadyPod      = "no ready pod"
	ReasonNoMatchingPod   = "no ready pod matches"
	ReasonNoSubset        = "too many subsets or no registrar"
	ReasonNoRegistrar     = "no registrar"
	ReasonOtherIdentity   = "not allowed: certificate refused"
	ReasonNotAllowed      = "not allowed"
	ReasonUnreachedPod    = "pod not reached"
	ReasonUnreachedApp    = "application not reached"
	ReasonClosedEarly     = "connection ended without an answer"
	ReasonInvalidResponse = "protocol: invalid response"
	ReasonInvalidRequest  = "protocol: invalid request"
	ReasonLargeHeaders    = "protocol: headers too large"
	ReasonConnect         = "protocol: CONNECT not supported"
	// ReasonNotRetried is for a request whose body outgrew Envoy's buffer while it waited for a retry. Envoy no longer
	// knows why the previous attempt failed.
	ReasonNotRetried = "body too large to retry"
	// ReasonTimeout is for a request whose route's timeout expired. It counts as failed, but not as refused.
	ReasonTimeout = "route timeout"
	// ReasonNoRule is for a request to a port with routes that matches none of their rules.
	ReasonNoRule = "no route matches"
	// ReasonNoBackend is for the share of a rule's requests whose backend is missing or not permitted.
	ReasonNoBackend = "route has no such backend"
	// ReasonUnknownFilter is for a rule with a filter that the mesh does not implement.
	ReasonUnknownFilter = "route has an unsupported filter"
	// ReasonRateLimited is for a request beyond a port's rate limit. It counts as refused, but not as failed.
	ReasonRateLimited = "rate limited"
	// ReasonInjectedFault is for a request that a pod's fault annotation aborted. It counts as failed, but not as refused.
	ReasonInjectedFault = "injected fault"
	// ReasonConnectionLimit is for a connection beyond the limit of the caller's pod. It counts as refused, but not as failed.
	ReasonConnectionLimit = "connection limit"
	// ReasonNotHTTP is for a connection to an HTTP port whose first bytes are not HTTP.
	ReasonNotHTTP = "not http"
	// ReasonNoRequest is for a connection to an HTTP port on which the client waited without sending a request. It may
	// be an HTTP client's spare connection, or a client that expects the server to send first.
	ReasonNoRequest = "no request"
)

// meaning is what one of the mesh's reasons says about a call.
type meaning struct {
	// failure is empty for a refusal that is not a failure.
	failure Failure
	// text is empty if the reason is plain enough.
	text string
}

func lookupReason(reason string) (meaning, bool) {
	switch reason {
	case ReasonUnknownName, ReasonNotExported, ReasonOtherPort:
		return meaning{}, true
	case ReasonNoRule:
		return describeAs(NoMatchingRule), true
	case ReasonNoBackend:
		return meaning{InvalidRoute, "the route's backend is missing or not permitted"}, true
	case ReasonUnknownFilter:
		return meaning{InvalidRoute, "the route has an unsupported filter"}, true
	case ReasonNotAllowed:
		return meaning{text: "not allowed by the access rule"}, true
	case ReasonRateLimited:
		return meaning{text: "over the port's rate limit"}, true
	case ReasonConnectionLimit:
		return meaning{text: "the caller is at its connection limit"}, true
	case ReasonInjectedFault:
		return describeAs(InjectedFault), true
	case ReasonUnknownSubset:
		return meaning{text: "the request selects pods of an unknown service"}, true
	case ReasonUnlistedUpgrade:
		return meaning{UnsupportedRequest, "an HTTP port does not support this upgrade"}, true
	case ReasonConnect:
		return meaning{UnsupportedRequest, "an HTTP port does not support CONNECT"}, true
	case ReasonInvalidRequest:
		return describeAs(InvalidRequest), true
	case ReasonLargeHeaders:
		return meaning{InvalidRequest, "the request's headers exceed the mesh's limits"}, true
	case ReasonNoRequest:
		return meaning{text: "the client connected to an HTTP port and sent no request"}, true
	case ReasonUnservedPort, ReasonTooManyNames, ReasonAbsentCluster, ReasonWithdrawnPort, ReasonNoSubset:
		return meaning{failure: NoRoute}, true
	case ReasonNoRegistrar:
		return meaning{NoRoute, "the registrar on the caller's node does not respond"}, true
	case ReasonNoReadyPod, ReasonNoMatchingPod:
		return meaning{failure: NoReadyPod}, true
	case ReasonOtherIdentity:
		return meaning{PodNotReached, "a certificate was rejected"}, true
	case ReasonUnreachedPod:
		return describeAs(PodNotReached), true
	case ReasonUnreachedApp:
		return describeAs(ApplicationNotReached), true
	case ReasonClosedEarly:
		return describeAs(ConnectionClosed), true
	case ReasonNotRetried:
		return describeAs(NotRetried), true
	case ReasonTimeout:
		return describeAs(Timeout), true
	case ReasonInvalidResponse:
		return meaning{ProtocolError, "the application did not respond in the port's protocol"}, true
	case ReasonBodyOfUpgrade:
		return meaning{ProtocolError, "an HTTP port does not support an upgrade with a body"}, true
	case ReasonNotHTTP:
		return describeAs(NotHTTP), true
	}
	return meaning{}, false
}

// ClassifyReason returns the failure that one of the mesh's reasons indicates, or "" if it indicates none.
func ClassifyReason(reason string) Failure {
	known, _ := lookupReason(reason)
	return known.failure
}

// IsUnused reports whether a connection only closed without a request. Envoy counts it with the refusals, but it is neither a
// denial nor a failure, because healthy HTTP clients also leave spare connections unused.
func IsUnused(reason string) bool { return reason == ReasonNoRequest }

// IsDenial reports whether the mesh refused a call for a reason that is no failure, such as an access rule. A rate
// limit or a connection limit is no denial, because it admits the caller.
func IsDenial(reason string) bool {
	known, ok := lookupReason(reason)
	return ok && known.failure == "" && !IsUnused(reason) && reason != ReasonRateLimited && reason != ReasonConnectionLimit
}

func describeAs(f Failure) meaning { return meaning{f, f.Describe()} }

// DescribeReason returns a short phrase for one of the mesh's reasons, for Envoy's response flags in short or long
// form, or for a transport error. Any other text is returned unchanged, except that "-" becomes "".
func DescribeReason(reason string) string {
	if known, ok := lookupReason(reason); ok {
		return cmp.Or(known.text, reason)
	}
	if reason == "-" {
		return ""
	}
	return cmp.Or(describeFlags(reason), describeTransportError(reason), reason)
}

// describeFlags describes the flag that says the most about the cause, or returns "" if it knows none of them.
func describeFlags(flags string) string {
	for _, flag := range []struct{ short, long, text string }{
		{"UF", "UpstreamConnectionFailure", "the connection could not be opened"},
		{"UH", "NoHealthyUpstream", NoReadyPod.Describe()},
		{"NC", "NoClusterFound", NoRoute.Describe()},
		{"NR", "NoRouteFound", NoRoute.Describe()},
		{"UO", "UpstreamOverflow", "too many retries are in progress"},
		{"UPE", "UpstreamProtocolError", "the response was invalid"},
		{"UC", "UpstreamConnectionTermination", "the server closed the connection"},
		{"UR", "UpstreamRemoteReset", "the server reset the stream"},
		{"DPE", "DownstreamProtocolError", "the request was not valid HTTP"},
		{"DC", "DownstreamConnectionTermination", "the client closed the connection"},
		{"DR", "DownstreamRemoteReset", "the client canceled the request"},
		{"LR", "LocalReset", "Envoy reset the connection"},
		{"OM", "OverloadManagerTerminated", "Envoy is low on memory"},
		{"NFCF", "NoFilterConfigFound", "Envoy has not loaded the access rule"},
		{"URX", "UpstreamRetryLimitExceeded", "every attempt failed"},
	} {
		if hasFlag(flags, flag.short, flag.long) {
			return flag.text
		}
	}
	return ""
}

// describeTransportError describes an error of a socket or of BoringSSL, or returns "" if it does not recognize it.
// Envoy labels socket errors during a handshake as TLS errors too, so they are tested early.
func describeTransportError(reason string) string {
	// Envoy replaces spaces with underscores in some fields.
	reason = strings.ReplaceAll(strings.ToLower(reason), "_", " ")
	for _, kind := range []struct {
		text  string
		signs []string
	}{
		// This error quotes identities, which may contain any of the other signs.
		{"a certificate has an unexpected identity", []string{"san matcher"}},
		{"the connection timed out", []string{"timed out", "timeout"}},
		{"the connection was refused", []string{"connection refused"}},
		{"the connection was reset", []string{"connection reset", "broken pipe"}},
		{"no network route to the pod", []string{"no route to host", "is unreachable"}},
		{"the client sent no certificate", []string{"did not return a certificate", "certificate required"}},
		{"a certificate has expired", []string{"certificate expired", "certificate has expired"}},
		{"a certificate is from an untrusted CA", []string{"unknown ca", "issuer certificate", "self signed", "self-signed"}},
		{"a certificate was rejected", []string{"certificate"}},
		{"a certificate is not loaded yet", []string{"secret is not supplied"}},
		{"the peer does not use TLS", []string{"wrong version number", "http request", "https proxy request"}},
		{"the peer does not support TLS 1.3", []string{"unsupported protocol", "alert protocol version"}},
		{"the TLS handshake failed", []string{"tls error", "openssl"}},
		{"the connection could not be opened", []string{"connect error"}},
	} {
		if slices.ContainsFunc(kind.signs, func(sign string) bool { return strings.Contains(reason, sign) }) {
			return kind.text
		}
	}
	return ""
}

// DelayDescription says what happens to the connections of a client that expects the server of an HTTP port to send first.
const DelayDescription = "never reached the server, because the port is declared as HTTP and the client sent no request"
