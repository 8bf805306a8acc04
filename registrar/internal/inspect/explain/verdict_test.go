package explain_test

import (
	"maps"
	"net/netip"
	"slices"
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

// edits turn the facts of a working call into a case.
type edits []func(*explain.Facts)

// recordCases compares the answers for the cases with the test's golden file.
func recordCases(t *testing.T, newFacts func() explain.Facts, cases map[string]edits) {
	t.Helper()
	g := newGolden(t)
	for _, name := range slices.Sorted(maps.Keys(cases)) {
		f := newFacts()
		for _, edit := range cases[name] {
			edit(&f)
		}
		g.explain(name, f)
	}
}

func readAs(r explain.Reading) func(*explain.Facts) {
	return func(f *explain.Facts) { f.Call.Reading = r }
}

func withHeader(name string) func(*explain.Facts) {
	return func(f *explain.Facts) { f.Request.Headers = map[string][]string{name: {"a"}} }
}

func withRule(t *testing.T, key, value string) func(*explain.Facts) {
	t.Helper()
	rule := resolveRule(t, annotations{key: value}, nil)
	return func(f *explain.Facts) { setRules(f, rule) }
}

func stopEnvoy(f *explain.Facts)     { f.Missing = []string{"no Envoy"} }
func useSandbox(f *explain.Facts)    { f.Caller.RuntimeClass = "kata" }
func removeService(f *explain.Facts) { f.Service, f.Pods = nil, nil }
func removePort(f *explain.Facts)    { f.Service.Route = nil }

func refuseRoute(f *explain.Facts) {
	f.RefusedRoutes = []explain.RefusedRoute{{Route: "HTTPRoute shop/typo", Message: "no such port"}}
}

func logFailure(f *explain.Facts) { f.Failures = []explain.Failure{{Time: f.Time, Result: "503"}} }

// keepPlaintext gives the caller of a Kubernetes Service a connection from before it joined the mesh.
func keepPlaintext(f *explain.Facts) {
	f.Kube.Bypasses.Found = []status.Bypass{{Namespace: "shop", Pod: "client", Address: netip.MustParseAddrPort("10.96.0.5:80"), Connections: 1}}
}

// The findings on a call to a mesh hostname form one verdict.
func TestHostnameFindings(t *testing.T) {
	t.Parallel()
	short, nothing := readAs(explain.ReadAsMeshService), readAs(explain.ReadAsNothing)
	unnamed := func(f *explain.Facts) { f.Caller.Services, f.Caller.Unnamed = true, true }
	foreign := func(f *explain.Facts) { f.Call, _ = explain.ParseCall("www.example.org", domain) }
	ownName := func(f *explain.Facts) { f.Caller.OwnName, f.Caller.Pod = f.Call.Host, f.Pods[0].Name }
	dryRun := withRule(t, annotation.KeyDryRun, "9090=none")
	recordCases(t, func() explain.Facts { return newWorkingFacts(t, "payments:9090") }, map[string]edits{
		"short name":                {short, refuseRoute},
		"short name, doubt":         {short, useSandbox, func(f *explain.Facts) { f.Call.Unverified = "no API" }},
		"short name of a pod":       {readAs(explain.ReadAsPod)},
		"short name of nothing":     {nothing, removeService, func(f *explain.Facts) { f.Namespace = "" }},
		"unnamed caller":            {nothing, removeService, unnamed},
		"unnamed caller, misplaced": {nothing, removeService, unnamed, func(f *explain.Facts) { f.Misplaced = []explain.Misplaced{{OfCaller: true, Problem: "move it"}} }},
		"unnamed caller, service":   {short, unnamed},
		"foreign, by destination":   {foreign, removeService, func(f *explain.Facts) { f.Caller.ByDestination, f.Caller.ServicesOff = true, "no label" }},
		"no port, no pods":          {removePort, func(f *explain.Facts) { f.Service.Ports, f.Pods = "", nil }},
		"no pods":                   {logFailure, refuseRoute, func(f *explain.Facts) { f.Pods = nil }},
		"own name":                  {ownName, logFailure},
		"own name, default port":    {ownName, func(f *explain.Facts) { f.Call.Port = 0 }},
		"own name, closed port":     {ownName, func(f *explain.Facts) { f.Pods[0].Health = "unhealthy" }},
		"raw TCP":                   {withCalls(1, 0, "", func(f *explain.Facts) { f.Evidence.RawTCP = true })},
		"CONNECT":                   {withCalls(1, 1, outcome.UnsupportedRequest)},
		"denied, calls failed":      {withRule(t, annotation.KeyAllow, "9090=none"), withCalls(1, 1, outcome.ServerError)},
		"dry run, calls failed":     {dryRun, withCalls(1, 1, outcome.ServerError)},
		"dry run, unknown rule":     {dryRun, func(f *explain.Facts) { f.Pods[1].Access = nil }},
		"doubt, calls succeeded":    {useSandbox, withCalls(2, 0, ""), withHeader("host"), func(f *explain.Facts) { f.Path = nil }},
		"doubt, a call failed":      {useSandbox, withCalls(4, 1, outcome.ServerError)},
		"doubt, old failures":       {useSandbox, withCalls(1, 1, outcome.NoReadyPod)},
		"subset": {withHeader("x-aether-subset-version"), func(f *explain.Facts) {
			f.Balancing = newBalancing(setting.Balancing{Algorithm: annotation.RoundRobin, EjectAfter: 3}, f.Pods[0].Name)
		}},
	})
}

// The findings on a call to a Kubernetes Service or a pod IP form one verdict, which names a short target's Service once.
func TestServiceFindings(t *testing.T) {
	t.Parallel()
	onePod := func(f *explain.Facts) {
		f.Kube.Direct, f.Kube.Service.Hostname, f.Kube.Service.ClusterIPs, f.Kube.Endpoints = true, "web-1", nil, f.Kube.Endpoints[:1]
	}
	noEndpoints := func(f *explain.Facts) { f.Kube.Endpoints = nil }
	outside := func(f *explain.Facts) { bypassMesh(f, "10.1.0.9") }
	recordCases(t, func() explain.Facts {
		f := newServiceFacts(t, "web:80")
		f.Call.Reading = explain.ReadAsKubeService
		return f
	}, map[string]edits{
		"both kinds of service": {func(f *explain.Facts) { f.Similar, f.Call.Port = []string{"web.shop.aether.internal"}, 0 }},
		"may not exist":         {outside, noEndpoints, func(f *explain.Facts) { f.Kube.Service.Found = false }},
		"wrong domain":          {func(f *explain.Facts) { f.Kube.Domain, f.Caller.ClusterDomain = "cluster.local", "corp" }},
		"unmatched selector":    {noEndpoints, logFailure, func(f *explain.Facts) { f.Kube.Service.UnmatchedSelector = "app=wbe" }},
		"no TCP port":           {func(f *explain.Facts) { f.Kube.Service.Protocol, f.Kube.Service.Ports = "", nil }},
		"no ClusterIP":          {func(f *explain.Facts) { f.Kube.Service.ClusterIPs, f.Kube.Service.NotCarried = nil, "alias" }},
		"no endpoints":          {noEndpoints},
		"caller has a fault":    {logFailure, func(f *explain.Facts) { f.Caller.Fault = "no loopback" }},
		"caller outside":        {outside, logFailure, withRule(t, annotation.KeyDryRun, "8080=mesh")},
		"denied":                {withRule(t, annotation.KeyAllow, "8080=none"), keepPlaintext},
		"calls failed":          {withCalls(1, 1, outcome.ServerError)},
		"delayed":               {withCalls(2, 0, "", func(f *explain.Facts) { f.Evidence.Delayed = 1 })},
		"on demand":             {func(f *explain.Facts) { f.Kube.Endpoints[0].Listening, f.Kube.Endpoints[0].OnDemand = nil, true }},
		"TLS on an HTTP port":   {func(f *explain.Facts) { f.Call.Scheme, f.Kube.Endpoints[0].ServesHTTP = "https", true }},
		"CONNECT": {func(f *explain.Facts) {
			f.Kube.Endpoints[0].Rejections = []explain.Rejection{{Account: "default/checkout", Calls: 1, Connect: 1}}
		}},
		"other listeners": {func(f *explain.Facts) {
			f.Kube.Endpoints[0].Listening, f.Kube.Endpoints[0].Listeners = new(false), "port 81"
		}},
		"headers":                  {withHeader("x-aether-pod")},
		"pod's name":               {onePod},
		"pod's name, no pod":       {onePod, noEndpoints},
		"pod's name, reserved":     {onePod, func(f *explain.Facts) { f.Call.Port = 15008 }},
		"pod IP":                   {callAddress, readAs(explain.ReadAsPod)},
		"old connection":           {keepPlaintext, refuseRoute},
		"old connection, doubt":    {keepPlaintext, useSandbox},
		"old connection, failure":  {keepPlaintext, stopEnvoy, refuseRoute},
		"old connections not seen": {func(f *explain.Facts) { f.Kube.Bypasses.Problems = []string{"cannot list the sockets"} }},
	})
}

// The verdict on a port with routes combines the findings on the caller, the rule and the backend that does worst.
func TestRoutedFindings(t *testing.T) {
	t.Parallel()
	at := func(name string, edit func(*explain.Facts)) func(*explain.Facts) {
		return func(f *explain.Facts) { edit(f.Routing.Backends[name]) }
	}
	byHostname := func(f *explain.Facts) {
		routing, request := f.Routing, f.Request
		*f = newWorkingFacts(t, "payments:9090")
		f.Routing, f.Request, f.Call.Reading = routing, request, explain.ReadAsMeshService
		for name := range routing.Backends {
			backend := newWorkingFacts(t, "payments.aether.internal:9090")
			backend.IsBackend, routing.Backends[name] = true, &backend
		}
	}
	outdated := func(f *explain.Facts) { f.Routing.Problem = "rejected" }
	dryRun, deny := withRule(t, annotation.KeyDryRun, "8080=none"), withRule(t, annotation.KeyAllow, "8080=none")
	recordCases(t, func() explain.Facts {
		f := newServiceFacts(t, "web:80")
		f.Call.Reading = explain.ReadAsKubeService
		addRoutes(t, &f)
		return f
	}, map[string]edits{
		"no Envoy":                 {stopEnvoy, logFailure, keepPlaintext},
		"sandbox":                  {useSandbox, refuseRoute},
		"old connection":           {keepPlaintext, logFailure},
		"dry run and failure":      {at(stable, dryRun), at(canary, deny)},
		"two failures":             {at(stable, deny), at(canary, func(f *explain.Facts) { f.Kube.Endpoints = nil })},
		"outdated, denied":         {outdated, at(stable, dryRun), at(canary, deny), keepPlaintext},
		"no rule, old connection":  {keepPlaintext, func(f *explain.Facts) { f.Request = explain.Request{} }},
		"hostname":                 {byHostname},
		"hostname, Host header":    {byHostname, withHeader("host")},
		"hostname, selects pods":   {byHostname, withHeader("x-aether-pod")},
		"hostname, no such port":   {byHostname, at(canary, removePort)},
		"hostname, no service":     {byHostname, at(canary, removeService)},
		"hostname, empty selector": {byHostname, at(canary, func(f *explain.Facts) { f.HasSelector, f.Pods = true, nil })},
		"hostname, raw TCP":        {byHostname, at(canary, func(f *explain.Facts) { f.Service.Route.Protocol = "tcp" })},
		"hostname, misplaced": {byHostname, at(canary, func(f *explain.Facts) {
			f.Pods, f.Misplaced = nil, []explain.Misplaced{{Problem: "move it"}}
		})},
		"gRPC, no request": {func(f *explain.Facts) {
			f.Request, f.Routing.Scope.Rules[0].Route.Kind = explain.Request{}, model.GRPCRoute
		}},
	})
}
