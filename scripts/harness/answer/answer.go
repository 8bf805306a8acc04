// Package answer defines the JSON output of podserver's servers and clients, which the test
// harness reads.
package answer

import "net/http"

// Echo is the response of an HTTP server. It identifies the server and describes the request as received.
type Echo struct {
	Origin

	// Protocol is the request's HTTP version, for example HTTP/1.1 or HTTP/2.0.
	Protocol string `json:"protocol"`
	// Authority is the Host header or :authority.
	Authority string `json:"authority"`
	// Method and Path are taken from the request line.
	Method string `json:"method"`
	Path   string `json:"path"`
	// XFCC is x-forwarded-client-cert: the caller's identity.
	XFCC string `json:"xfcc,omitempty"`
	// Remote is the peer address of the connection.
	Remote string `json:"remote"`
	// Bytes is the length of the request's body.
	Bytes int64 `json:"bytes,omitempty"`
	// Headers are all headers of the request.
	Headers http.Header `json:"headers"`
}

// OrderHeader identifies a request in the ledger of `podserver serve`.
const OrderHeader = "X-Order"

// Tally is the result of `podserver get`.
type Tally struct {
	// Requests is the number of requests sent.
	Requests int `json:"requests"`
	// Answers counts the responses. The keys are "200 payments-1:8080" for a response from a pod, "503" for a
	// response that did not come from a pod, and "error: ..." for a request without a response.
	Answers map[string]int `json:"answers"`
	// Callers counts the values of x-forwarded-client-cert that the pods received.
	Callers map[string]int `json:"callers,omitempty"`
	// MaxMillis is the latency of the slowest request.
	MaxMillis int64 `json:"maxMillis"`
}

// GRPC is the result of a gRPC call.
type GRPC struct {
	// Code is the gRPC status code, "OK" on success.
	Code string `json:"code"`
	// Message of the status.
	Message string `json:"message,omitempty"`
	// Health is the status that the health service returned.
	Health string `json:"health,omitempty"`
	// Origin is the server that responded.
	Origin

	// Authority and XFCC are the values that the server received.
	Authority string `json:"authority,omitempty"`
	XFCC      string `json:"xfcc,omitempty"`
}

// TCP is the result of a raw TCP connection.
type TCP struct {
	// Banner is the line that the server sent first.
	Banner string `json:"banner"`
	// Echo is the last line that the server echoed, and Lines is the number of echoed lines.
	Echo  string `json:"echo"`
	Lines int    `json:"lines"`
	// Error is the error that terminated the connection, if any.
	Error string `json:"error,omitempty"`
	// Millis is the time from dialing to the last line.
	Millis int64 `json:"millis"`
}

// DNS is the result of a DNS query.
type DNS struct {
	// Name and Type are taken from the query.
	Name string `json:"name"`
	Type string `json:"type"`
	// Rcode is NOERROR, NXDOMAIN and so on.
	Rcode string `json:"rcode"`
	// Addresses of the answer section.
	Addresses []string `json:"addresses"`
	// TTL is the lowest TTL of the records, or the SOA's TTL for a negative response, in seconds.
	TTL uint32 `json:"ttl"`
	// Authoritative is the AA flag, which is not set in a response from a cache.
	Authoritative bool `json:"authoritative"`
	// Error is set if there was no response.
	Error string `json:"error,omitempty"`
}
