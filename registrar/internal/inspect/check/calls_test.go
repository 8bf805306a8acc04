package check

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

func newLocalPod(name string) LocalPod {
	return LocalPod{Namespace: "shop", Service: model.ServiceKey{Namespace: "shop", Name: name}, Identity: model.Identity{Namespace: "shop", Account: name}}
}

// newFailingCalls returns a node whose latest 20 calls to a ready port have all just failed.
func newFailingCalls(failure outcome.Failure) NodeFacts {
	now := time.Unix(10000, 0)
	return NodeFacts{
		Now:    now,
		Status: status.Document{Services: []status.Service{{Service: "shop/web", Ports: []status.ServicePort{{Port: 80, Protocol: "http", Advertised: 1, Healthy: 1}}}}},
		Calls: CallFacts{Pods: LocalPods{newLocalPod("a"), newLocalPod("b")}, Recent: []traffic.Recent{{
			Caller: "shop/a", Service: "shop/web", Port: "80", Protocol: "http",
			Time: now, Calls: 20, Failed: 20, Failures: map[outcome.Failure]uint64{failure: 20},
		}}},
	}
}

// setFailed changes the number of a flow's failures, which are all of one kind.
func setFailed(r *traffic.Recent, n uint64) {
	failure := findMainFailure(r.Failures)
	r.Failed, r.Failures = n, nil
	if n > 0 {
		r.Failures = map[outcome.Failure]uint64{failure: n}
	}
}

// Failed calls fail the check only while the mesh or its configuration may still cause them. They are never plainly ok.
func TestCalls(t *testing.T) {
	t.Parallel()
	type edit func(*NodeFacts, *traffic.Recent)
	unchanged := func(*NodeFacts, *traffic.Recent) {}
	elapse := func(d time.Duration) edit { return func(f *NodeFacts, _ *traffic.Recent) { f.Now = f.Now.Add(d) } }
	fail := func(n uint64) edit { return func(_ *NodeFacts, r *traffic.Recent) { setFailed(r, n) } }
	failUndated := func(n uint64) edit {
		return func(_ *NodeFacts, r *traffic.Recent) {
			setFailed(r, n)
			r.Undated = true
		}
	}
	later := func(first edit) edit {
		return func(f *NodeFacts, r *traffic.Recent) {
			first(f, r)
			f.Now = f.Now.Add(callFailureTimeout + 1)
		}
	}
	setPorts := func(ports ...status.ServicePort) edit {
		return func(f *NodeFacts, _ *traffic.Recent) { f.Status.Services[0].Ports = ports }
	}
	addCaller := func(failed uint64, after time.Duration) edit {
		return func(f *NodeFacts, r *traffic.Recent) {
			other := *r
			other.Caller, other.Time = "shop/b", r.Time.Add(after)
			setFailed(&other, failed)
			f.Calls.Recent = append(f.Calls.Recent, other)
		}
	}
	addPlaintext := func(failed uint64, after time.Duration) edit {
		return func(f *NodeFacts, r *traffic.Recent) {
			other := traffic.Recent{Flow: r.Flow, Time: r.Time.Add(after), Calls: 87, Failures: r.Failures}
			r.Plaintext, r.Calls = true, 3
			setFailed(r, 3)
			setFailed(&other, failed)
			f.Calls.Recent = append(f.Calls.Recent, other)
		}
	}
	forward := func(n uint64) edit { return func(_ *NodeFacts, r *traffic.Recent) { r.Forwarded = n } }
	deny := func(n, servedToOthers uint64) edit {
		return func(f *NodeFacts, r *traffic.Recent) {
			r.Calls, r.Failed, r.Failures, r.Denied = 20-n, 0, nil, n
			other := traffic.Recent{Flow: r.Flow, Time: r.Time, Calls: servedToOthers}
			other.Caller = "shop/b"
			f.Calls.Recent = append(f.Calls.Recent, other)
		}
	}
	forget := func(f *NodeFacts, _ *traffic.Recent) { f.Status.Services = nil }
	route := func(rule status.RouteRule, first edit) edit {
		return func(f *NodeFacts, r *traffic.Recent) {
			first(f, r)
			rule.Port = 80
			f.Status.Routes = []status.RouteParent{{Service: "shop/web", Rules: []status.RouteRule{rule}}}
		}
	}
	narrow, whole := status.RouteRule{Match: "GET"}, status.RouteRule{Match: status.AnyRequest, Backends: []status.RouteBackend{{Service: "shop/v2"}}}
	useService := func(isCarried bool) edit {
		return func(f *NodeFacts, _ *traffic.Recent) {
			f.Status.Services, f.Status.KubeServices = nil, []status.KubeService{newCarriedService("shop/web")}
			s := &f.Status.KubeServices[0]
			s.Carried, s.ClusterIPs = isCarried, []netip.Addr{netip.MustParseAddr("10.96.0.1")}
			s.Ports = []status.KubeServicePort{{Port: 80, Protocol: "http", Endpoints: 1, MutualTLS: 1}}
		}
	}
	callPodIP := func(f *NodeFacts, r *traffic.Recent) {
		f.Status.Services, r.Protocol = nil, "tcp"
		f.Records = []model.Endpoint{{Identity: model.Identity{Namespace: "shop", Account: "web"}, Metadata: map[string]string{model.ServicesKey: "1"}}}
	}
	const (
		all       = " (20 of 20 calls failed, from shop/a)"
		unreached = "shop/web port 80: no connection to the pod"
		few       = "note: " + unreached + " (3 of 90 calls failed"
	)
	for name, tt := range map[string]struct {
		failure outcome.Failure
		edit    edit
		health  Health
		want    string
	}{
		"network":           {outcome.PodNotReached, unchanged, Failing, "FAILED: " + unreached + all + ": run `explain`"},
		"configuration":     {outcome.NotHTTP, unchanged, Failing, all},
		"application":       {outcome.NoResponse, unchanged, Warning, all + ": read the logs"},
		"two callers":       {outcome.PodNotReached, addCaller(20, 0), Failing, "(40 of 40 calls failed, from shop/a and shop/b)"},
		"another succeeds":  {outcome.PodNotReached, addCaller(0, 0), Warning, "(20 of 40 calls failed, from shop/a)"},
		"another succeeded": {outcome.PodNotReached, addCaller(0, -time.Second), Failing, "(20 of 40 calls failed, from shop/a)"},
		"no more calls":     {outcome.PodNotReached, elapse(callFailureTimeout + 1), Warning, all},
		"long ago":          {outcome.PodNotReached, elapse(callWarningTimeout + 1), Healthy, "note: " + unreached + all + ": the mesh has counted no calls"},
		"some":              {outcome.PodNotReached, fail(2), Warning, "(2 of 20 calls failed"},
		"a few":             {outcome.PodNotReached, fail(1), Healthy, "note: " + unreached + " (1 of 20 calls failed"},
		"a few, in summary": {outcome.PodNotReached, fail(1), Healthy, "ok recent calls succeeded, except as noted"},
		"none":              {outcome.PodNotReached, fail(0), Healthy, "ok recent calls succeeded\n\n"},
		"silent":            {"", func(_ *NodeFacts, r *traffic.Recent) { r.Failed, r.Failures, r.Silent = 0, nil, true }, Healthy, "ok recent connections opened, but received no data"},
		"registrar is new":  {outcome.PodNotReached, func(_ *NodeFacts, r *traffic.Recent) { r.Undated = true }, Warning, "may predate the registrar's start"},
		"some, undated":     {outcome.PodNotReached, failUndated(2), Warning, "may predate"},
		"a few, undated":    {outcome.PodNotReached, failUndated(1), Healthy, "may predate"},
		"no ready pod":      {outcome.NoReadyPod, setPorts(status.ServicePort{Port: 80, Advertised: 1}), Failing, all},
		"ready again":       {outcome.NoReadyPod, unchanged, Warning, "has a ready pod now"},
		"wrong port":        {outcome.NoRoute, setPorts(status.ServicePort{Port: 81, Advertised: 1}), Warning, "correct the client, or add the port"},
		"port added":        {outcome.NoRoute, unchanged, Warning, "has a ready pod now"},
		"protocol fixed":    {outcome.NotHTTP, setPorts(status.ServicePort{Port: 80, Protocol: "tcp", Advertised: 1}), Healthy, "protocol has changed"},
		"version fixed":     {outcome.ProtocolError, setPorts(status.ServicePort{Port: 80, Protocol: "h2", Advertised: 1}), Warning, "protocol has changed"},
		"pods deleted":      {outcome.PodNotReached, setPorts(), Warning, "has no pods in the mesh now"},
		"service deleted":   {outcome.NoReadyPod, forget, Healthy, "the service no longer exists"},
		"pod address":       {outcome.PodNotReached, callPodIP, Failing, all},
		"caller deleted":    {outcome.PodNotReached, func(f *NodeFacts, _ *traffic.Recent) { f.Calls.Pods = nil }, Healthy, "the calling pod no longer exists"},
		"foreign caller":    {outcome.PodNotReached, func(_ *NodeFacts, r *traffic.Recent) { r.Caller = "spiffe://b/\x1b" }, Failing, `from spiffe://b/\x1b)`},
		"mostly the server": {outcome.ServerError, func(_ *NodeFacts, r *traffic.Recent) { r.Failures[outcome.PodNotReached] = 1 }, Warning, outcome.ServerError.Describe()},
		"no calls":          {"", func(f *NodeFacts, _ *traffic.Recent) { f.Calls.Recent = nil }, Healthy, "ok no recent calls"},
		"no counters":       {"", func(f *NodeFacts, _ *traffic.Recent) { f.Calls.Err = errors.New("refused") }, Warning, "not checked"},

		"some errors of the application": {outcome.ServerError, fail(3), Healthy, "note: shop/web port 80: the application returned an error (3 of 20 calls failed"},
		"a fifth of its calls":           {outcome.ServerError, fail(4), Warning, "(4 of 20 calls failed"},
		"its pods are deleted":           {outcome.ServerError, setPorts(), Healthy, "the called pods no longer exist"},
		"ready again for a minute":       {outcome.NoReadyPod, later(unchanged), Healthy, "the port has a ready pod now"},
		"still no ready pod":             {outcome.NoReadyPod, later(setPorts(status.ServicePort{Port: 80, Advertised: 1})), Warning, all},

		"route deleted":      {outcome.InvalidRoute, unchanged, Healthy, "no rule of the port's routes fails now"},
		"backend added":      {outcome.InvalidRoute, route(whole, unchanged), Healthy, "no rule of the port's routes fails now"},
		"final rule added":   {outcome.NoMatchingRule, route(whole, unchanged), Healthy, "has a destination now"},
		"Service is ready":   {outcome.NoReadyPod, useService(true), Healthy, "the port has a ready pod now"},
		"Service is carried": {outcome.PodNotReached, useService(true), Failing, all},
		"Service has left":   {outcome.PodNotReached, useService(false), Healthy, "the mesh no longer carries the Service"},
		"pods replaced":      {outcome.ServerError, func(f *NodeFacts, r *traffic.Recent) { f.Calls.Replaced = map[traffic.Flow]bool{r.Flow: true} }, Healthy, "have since been replaced"},
		"caller has left": {outcome.PodNotReached, func(f *NodeFacts, _ *traffic.Recent) {
			f.Calls.Pods[0].Unnamed, f.Calls.Pods[0].Services.State = true, model.ServicesStandby
		}, Healthy, "the calling pod has left the mesh"},
		"refusing Service deleted": {"", func(f *NodeFacts, r *traffic.Recent) {
			deny(20, 1)(f, r)
			forget(f, r)
		}, Healthy, "the service no longer exists"},
		"one old connection": {"", func(f *NodeFacts, r *traffic.Recent) {
			r.Protocol, r.Failed, r.Failures, r.Open = "tcp", 0, nil, 1
			f.Now = f.Now.Add(2 * callWarningTimeout)
		}, Healthy, "the mesh cannot see errors inside raw TCP"},

		"one plaintext endpoint":  {outcome.PodNotReached, addPlaintext(0, 0), Healthy, few},
		"others succeed later":    {outcome.PodNotReached, addPlaintext(0, time.Second), Healthy, few},
		"others succeeded before": {outcome.PodNotReached, addPlaintext(0, -time.Second), Failing, unreached},
		"both kinds of endpoints": {outcome.PodNotReached, addPlaintext(87, 0), Failing, "(90 of 90 calls failed"},
		"route without a backend": {outcome.InvalidRoute, route(narrow, setPorts()), Failing, outcome.InvalidRoute.Describe() + all},
		"no matching rule":        {outcome.NoMatchingRule, route(narrow, unchanged), Warning, "unless the 404 is intended, add a final rule"},
		"some match no rule":      {outcome.NoMatchingRule, route(narrow, forward(60)), Warning, "unless the 404 is intended, add a final rule"},
		"most match a rule":       {outcome.NoMatchingRule, route(narrow, forward(980)), Healthy, "(20 of 1000 calls failed"},
		"other backends work":     {outcome.PodNotReached, forward(980), Failing, all},
		"all denied":              {"", deny(20, 1), Warning, "shop/web port 80: not allowed by the access rule (20 of 21 calls refused, from shop/a)"},
		"most denied":             {"", deny(15, 1), Warning, "(15 of 21 calls refused"},
		"few denied":              {"", deny(5, 1), Healthy, "ok recent calls succeeded"},
		"others are served":       {"", deny(20, 20), Healthy, "ok recent calls succeeded"},
		"protocol fixed and call repeated": {outcome.ConnectionClosed, func(f *NodeFacts, r *traffic.Recent) {
			repeated := traffic.Recent{Flow: r.Flow, Time: r.Time, Calls: 1}
			repeated.Protocol, f.Status.Services[0].Ports[0].Protocol = "h2", "h2"
			f.Calls.Recent = append(f.Calls.Recent, repeated)
		}, Healthy, "ok recent calls succeeded\n\n"},
		"TLS through a Service": {outcome.NotHTTP, func(f *NodeFacts, r *traffic.Recent) {
			connected := traffic.Recent{Flow: r.Flow, Time: r.Time, Calls: 20}
			r.Partial, connected.Protocol, f.Status.Services[0].Ports[0].Protocol = true, "tcp", "tcp"
			f.Calls.Recent = append(f.Calls.Recent, connected)
		}, Warning, outcome.NotHTTP.Describe()},
		"caller on another node": {outcome.NotHTTP, func(f *NodeFacts, r *traffic.Recent) {
			r.Partial = true
			f.Calls.Pods, f.Records = nil, []model.Endpoint{{Identity: model.Identity{Namespace: "shop", Account: "a"}}}
		}, Warning, outcome.NotHTTP.Describe() + " (20 calls failed, from shop/a): run `explain`"},
		"empty Kubernetes Service": {outcome.NoReadyPod, func(f *NodeFacts, _ *traffic.Recent) {
			f.Status.KubeServices = []status.KubeService{{Service: "shop/web", Ports: []status.KubeServicePort{{Port: 80}}}}
		}, Failing, all},
	} {
		f := newFailingCalls(tt.failure)
		tt.edit(&f, &f.Calls.Recent[0])
		got := runCheck(t, f, "calls")
		if out := printUnfolded(t, got); got.Health() != tt.health || !strings.Contains(out, tt.want) {
			t.Errorf("%s: want %s and %q, got:\n%s", name, tt.health, tt.want, out)
		}
	}
}

// However many ports fail, the list is short and counts the rest.
func TestCallsAreLimited(t *testing.T) {
	t.Parallel()
	f := newFailingCalls(outcome.PodNotReached)
	for i := range 4999 {
		r := f.Calls.Recent[0]
		r.Service = fmt.Sprint("shop/s", i)
		f.Calls.Recent = append(f.Calls.Recent, r)
		f.Status.Services = append(f.Status.Services, status.Service{Service: r.Service, Ports: f.Status.Services[0].Ports})
	}
	if got := runCheck(t, f, callsID).Problems; len(got) != maxNotes+1 || got[maxNotes].Cause != "and 4950 more" {
		t.Errorf("got %d problems", len(got))
	}
}

// Delayed connections fail the check and name the fix, until the port is declared as tcp.
func TestDelayedCalls(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		protocol  string
		age       time.Duration
		isUndated bool
		want      Health
		text      string
	}{
		"recent":    {"http", 3 * time.Minute, false, Failing, "if the server sends first, write 80=tcp in the server's endpoint.aether.io/ports"},
		"undated":   {"http", 0, true, Warning, undatedDetail},
		"old":       {"http", 6 * time.Minute, false, Healthy, "has counted no calls"},
		"corrected": {"tcp", 0, false, Healthy, "no recent calls"},
	} {
		f := newFailingCalls("")
		r := &f.Calls.Recent[0]
		r.Failed, r.Failures, r.Delayed, r.Undated = 0, nil, r.Calls, tt.isUndated
		f.Now, f.Status.Services[0].Ports[0].Protocol = f.Now.Add(tt.age), tt.protocol
		if got := runCheck(t, f, callsID); got.Health() != tt.want || !strings.Contains(fmt.Sprint(got), tt.text) {
			t.Errorf("%s: got %+v", name, got)
		}
	}
}
