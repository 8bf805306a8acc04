package outcome_test

import (
	"encoding/json"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// A log line is described only if its call failed or was refused. The wire tests check the lines that Envoy writes.
func TestLogEntry(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		fields  string
		failure outcome.Failure
		want    string
	}{
		{`"code":200,"flags":"-"`, "", ""},
		{`"code":404,"flags":"-"`, "", ""},
		{`"code":400,"flags":"DPE"`, "", ""},
		{`"code":101,"flags":"UC"`, "", ""},
		{`"code":200,"flags":"DR","grpc_status":"Unknown"`, "", ""},
		{`"flags":"-","reason":"-"`, "", ""},
		{`"code":403,"reason":"not allowed"`, "", "403, not allowed by the access rule"},
		{`"code":200,"grpc_status":"Unimplemented","reason":"no such name"`, "", "gRPC Unimplemented, no such name"},
		{`"code":500,"upstream":"10.0.0.1:15008"`, outcome.ServerError, "500, from 10.0.0.1:15008"},
		{`"code":200,"flags":"-","grpc_status":"Unknown"`, outcome.ServerError, "gRPC Unknown"},
		{`"code":504,"flags":"-"`, outcome.ServerError, "504"},
		{`"code":504,"flags":"UT,URX"`, outcome.Timeout, "504, the route's timeout expired before the response was complete"},
		{`"code":200,"flags":"UT","grpc_status":"Unavailable"`, outcome.Timeout, "gRPC Unavailable, the route's timeout expired before the response was complete"},
		{`"code":504,"flags":"UT","reason":"route timeout"`, outcome.Timeout, "504, the route's timeout expired before the response was complete"},
		{`"code":503,"flags":"-","reason":"body too large to retry"`, outcome.NotRetried, "503, an attempt failed, and the request's body is too large to retry"},
		{`"code":302,"flags":"-"`, "", ""},
		{`"code":200,"flags":"UT"`, outcome.Timeout, "200, the route's timeout expired before the response was complete"},
		{`"code":404,"reason":"no route matches"`, outcome.NoMatchingRule, "404, the request matches no rule of the port's routes"},
		{`"code":500,"reason":"route has no such backend"`, outcome.InvalidRoute, "500, the route's backend is missing or not permitted"},
		{`"code":500,"reason":"route has an unsupported filter"`, outcome.InvalidRoute, "500, the route has an unsupported filter"},
		{`"code":0,"flags":"DC"`, outcome.NoResponse, "no status, the client gave up before a response arrived"},
		{`"code":0,"flags":"DC","reason":"pod not reached"`, outcome.PodNotReached, "no status, no connection to the pod"},
		{`"code":200,"flags":"UR","grpc_status":"Unknown"`, outcome.BrokenResponse, "200, the response broke off"},
		{`"code":503,"flags":"UC","reason":"connection ended without an answer"`, outcome.ConnectionClosed, "503, the connection closed before a response arrived"},
		{`"flags":"UH","reason":"NoHealthyUpstream"`, outcome.NoReadyPod, "connection failed, no ready pod"},
		{`"flags":"NC","reason":"NoClusterFound"`, outcome.NoRoute, "connection failed, no pod serves this name and port"},
		{`"flags":"NR","reason":"not http"`, outcome.NotHTTP, "connection failed, the client uses TLS or raw TCP on an HTTP port"},
		{`"flags":"UF,URX","tls_failure":"delayed_connect_error:_Connection_refused"`, outcome.PodNotReached, "connection failed, the connection was refused"},
	} {
		var entry outcome.LogEntry
		if err := json.Unmarshal([]byte("{"+tt.fields+"}"), &entry); err != nil {
			t.Fatal(err)
		}
		if failure, got := entry.Classify(), entry.Describe(); failure != tt.failure || got != tt.want {
			t.Errorf("%s: got %q and %q, want %q and %q", tt.fields, failure, got, tt.failure, tt.want)
		}
	}
}

// Envoy's flags and errors become plain words, and a network error during a handshake is not blamed on a certificate.
func TestDescribeReason(t *testing.T) {
	t.Parallel()
	for reason, want := range map[string]string{
		"-":             "",
		"no such port":  "no such port",
		"something new": "something new",
		"verify cert failed: SAN matcher, certificate SANs are [spiffe://td/ns/a/sa/timeout]": "a certificate has an unexpected identity",
		"UF,URX": "the connection could not be opened",
		"UpstreamConnectionFailure,UpstreamRetryLimitExceeded":                                                                       "the connection could not be opened",
		"TLS_error:|33554542:system_library:OPENSSL_internal:Connection_timed_out:TLS_error_end":                                     "the connection timed out",
		"TLS_error:|33554536:system library:OPENSSL_internal:Connection reset by peer:TLS_error_end":                                 "the connection was reset",
		"TLS_error:|268435648:SSL_routines:OPENSSL_internal:PEER_DID_NOT_RETURN_A_CERTIFICATE:TLS_error_end":                         "the client sent no certificate",
		"TLS_error:|268435581:SSL routines:OPENSSL_internal:CERTIFICATE_VERIFY_FAILED:verify cert failed: SAN matcher:TLS_error_end": "a certificate has an unexpected identity",
		"TLS_error:|268436504:SSL_routines:OPENSSL_internal:TLSV1_ALERT_UNKNOWN_CA:TLS_error_end":                                    "a certificate is from an untrusted CA",
		"TLS_error:|268435703:SSL_routines:OPENSSL_internal:WRONG_VERSION_NUMBER:TLS_error_end":                                      "the peer does not use TLS",
		"TLS_error:|268435640:SSL_routines:OPENSSL_internal:NO_SHARED_CIPHER:TLS_error_end":                                          "the TLS handshake failed",
	} {
		if got := outcome.DescribeReason(reason); got != want {
			t.Errorf("%s: got %q, want %q", reason, got, want)
		}
	}
}
