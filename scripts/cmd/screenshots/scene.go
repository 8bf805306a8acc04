package main

import (
	"net/http"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
)

// The scene is a shop that is healthy at first. Then six incidents begin, which the comments number. No name hints at them,
// so that a reader of the output has to find them.

// workload is a set of pods with a Service of the same name. Namespaces other than outsideNamespace join by their label.
type workload struct {
	namespace, name string
	// pods holds the suffixes of the pods' names.
	pods []string
	// latency is the mean time of a healthy request. A workload without it serves raw TCP on tcpPort, or nothing.
	latency time.Duration
	tcpPort int32
	// needs is a URL that each request waits for.
	needs string
	// fault applies once the incidents have begun, and so do the annotations.
	fault       fault
	annotations map[string]string
}

// fault changes the responses of a workload. An empty pod or path selects all.
type fault struct {
	pod, path string
	delay     time.Duration
	status    int
	// alternates spares every second request, so that a retry succeeds.
	alternates bool
}

const outsideNamespace = "legacy"

func listWorkloads() []workload {
	const ms = time.Millisecond
	one, two := []string{"x7k2p"}, []string{"b4n8q", "t9w5z"}
	return []workload{
		{namespace: "edge", name: "gateway", pods: one},
		{namespace: "shop", name: "storefront", pods: two, latency: 15 * ms},
		{namespace: "shop", name: "checkout", pods: one, latency: 20 * ms, needs: "shipping/api/quote"},
		// 1: a slow service, for which checkout waits.
		{namespace: "shop", name: "shipping", pods: two, latency: 3 * ms, fault: fault{delay: time.Second}},
		// 2: one slow pod of two.
		{namespace: "shop", name: "catalog", pods: two, latency: 6 * ms, fault: fault{pod: "t9w5z", delay: 700 * ms}},
		// 3: a failing path.
		{namespace: "shop", name: "cart", pods: two, latency: 4 * ms, fault: fault{path: "/api/coupons", status: http.StatusInternalServerError}},
		{namespace: "shop", name: "payments", pods: two, latency: 25 * ms},
		// 4: a failing canary, which the route's retries hide.
		{namespace: "shop", name: "payments-v2", pods: one, latency: 25 * ms, fault: fault{status: http.StatusServiceUnavailable, alternates: true}},
		{namespace: "shop", name: "search", pods: one, latency: 12 * ms},
		// 6: a new access rule, which omits the caller mailer.
		{namespace: "shop", name: "accounts", pods: one, latency: 5 * ms, annotations: map[string]string{annotation.KeyAllow: "8080=ns/shop/sa/storefront"}},
		{namespace: "shop", name: "mailer", pods: one},
		{namespace: "data", name: "redis", pods: one, tcpPort: 6379},
		{namespace: outsideNamespace, name: "reports", pods: one},
	}
}

// listRoutes returns the rules of the HTTPRoutes in shop, by parent.
func listRoutes(hasIncidents bool) map[string][]string {
	routes := map[string][]string{
		"payments": {
			"matches: [{path: {value: /api/refunds}}], backendRefs: [{name: payments, port: 80}]",
			"retry: {codes: [503], attempts: 3, backoff: 10ms}, backendRefs: [{name: payments, port: 80, weight: 75}, {name: payments-v2, port: 80, weight: 25}]",
		},
	}
	if hasIncidents {
		// 5: a new route without a final rule, so that /api/suggest matches nothing.
		routes["search"] = []string{"matches: [{path: {value: /api/search}}], timeouts: {request: 2s}, backendRefs: [{name: search, port: 80}]"}
	}
	return routes
}

// call is a stream of calls from a workload's pods.
type call struct {
	// to is a workload, followed by a path unless it serves raw TCP.
	from, to string
	// rate is the mean number of calls per second.
	rate float64
}

// listCalls returns the traffic. The calls from outsideNamespace are plaintext, and stop early.
func listCalls() []call {
	return []call{
		{"gateway", "storefront/", 12},
		{"gateway", "checkout/api/orders", 4},
		{"storefront", "catalog/api/products", 10},
		{"storefront", "cart/api/items", 4},
		{"storefront", "cart/api/coupons", 2},
		{"storefront", "search/api/search", 3},
		{"storefront", "search/api/suggest", 2},
		{"storefront", "accounts/api/profile", 3},
		{"mailer", "accounts/api/profile", 1},
		{"checkout", "payments/api/charges", 6},
		{"checkout", "payments/api/refunds", 1},
		{"cart", "redis", 2},
		{"reports", "redis", 1},
	}
}
