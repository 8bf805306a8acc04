package collect

import (
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/metrics"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// addRequests counts a caller's requests to port 8080 as Envoy does under the pod's dry run. A request is a path, or a
// method and a path.
func (f Facts) addRequests(p Pod, account string, requests ...string) {
	count := metrics.InboundCount{Passed: uint64(len(requests)), DryRun: map[metrics.DryRunResult]uint64{}}
	for _, request := range requests {
		method, path, ok := strings.Cut(request, " ")
		if !ok {
			method, path = "GET", request
		}
		d := p.Access.DryRun.Decide(access.Call{Port: 8080, Caller: access.Caller{ID: openFrom(account, 8080).ID}, TrustDomain: trustDomain, Method: method, Path: path})
		count.DryRun[metrics.DryRunResult{Entry: stats.NameDryRunEntry(d.Entry, d.Request), Allowed: d.Result == access.Allowed}]++
	}
	f.Calls[callFrom(account, "8080")] = count
}

// A caller that only some entries admit is shown with them, unless the port is raw TCP.
func TestReportRequestEntries(t *testing.T) {
	t.Parallel()
	pod := newPod(t, "one", "8080=mesh; 8080 /admin=ns/shop/sa/cli; 8080 /admin/health=mesh; 7000=mesh; 7000 /admin=none", "")
	pod.Ports = append(pod.Ports, port.Port{Number: 7000, Protocol: port.TCP})
	f := newFacts("node1", pod)
	f.Calls = metrics.InboundCounts{callFrom("cli", "8080"): {Passed: 1}, callFrom("web", "8080"): {Passed: 2, Refused: 1}, callFrom("web", "7000"): {Refused: 1}}
	wantText(t, f.BuildReport(""), `
shop/payments, calls since 2026-01-02 11:00:00 UTC
  port 7000: 7000=mesh; 7000 /admin=none (inbound.aether.io/allow on the pod)
    note: the port is declared as tcp, so only callers that all its entries admit can connect
    ns/shop/sa/web  refused  1 refused
  port 8080: 8080=mesh; 8080 /admin=ns/shop/sa/cli; 8080 /admin/health=mesh (inbound.aether.io/allow on the pod)
    ns/shop/sa/cli  allowed                 1 passed
    ns/shop/sa/web  depends on the request  2 passed, 1 refused
      admitted by the entries for 8080, 8080 /admin/health
  other ports: *=anyone (the default)
`)
}

// The report and the metric say that a dry run would refuse a request only if the current dry run has decided it.
func TestReportTrials(t *testing.T) {
	t.Parallel()
	pod := newPod(t, "one", "", "8080=mesh; 8080 /admin=ns/shop/sa/cli")
	pod.Identity.TrustDomain = trustDomain
	f := newFacts("node1", pod)
	f.addRequests(pod, "cli", "/admin")
	f.addRequests(pod, "web", "/", "/", "/admin", "/x/../y")
	f.addRequests(newPod(t, "one", "", "8080=none; 8080 /admin=none"), "earlier", "/admin")
	raw := callFrom("raw", "8080")
	raw.Protocol = port.TCP.String()
	f.Calls[raw] = metrics.InboundCount{Passed: 1}
	var r Recorder
	r.RecordOpen(pod.Pod, model.OpenCall{Port: 8080, CallerID: openFrom("stream", 8080).ID, Method: "GET", Path: "/admin/log", At: noon()})
	r.RecordOpen(pod.Pod, model.OpenCall{Port: 8080, CallerID: openFrom("tunnel", 8080).ID, At: noon()})
	f.Open, _ = r.ListOpen(noon())
	f.Limits = fillTable(stats.DryRunSeries, model.ServiceKey{Namespace: "shop"})
	wantText(t, f.BuildReport(""), `
the result is incomplete: Envoy has too many counters for the dry runs with paths of namespace shop to count new results; it drops a counter after one to two hours without a call
shop/payments, calls since 2026-01-02 11:00:00 UTC
  port 8080: *=anyone (the default)
    dry run: 8080=mesh; 8080 /admin=ns/shop/sa/cli (inbound.aether.io/dry-run on the pod)
    ns/shop/sa/cli      allowed           1 passed
      dry run of 8080 /admin: 1 would pass, 0 would be refused
    ns/shop/sa/earlier  allowed           1 passed
      dry run: no request counted since it changed
    ns/shop/sa/raw      allowed           1 passed
      dry run: raw TCP is not inspected
    ns/shop/sa/stream   would be refused  connected
      dry run of 8080 /admin: 0 would pass, 1 would be refused
    ns/shop/sa/tunnel   allowed           connected
      dry run: raw TCP is not inspected
    ns/shop/sa/web      would be refused  4 passed
      dry run of 8080: 2 would pass, 0 would be refused
      dry run of 8080 /admin: 0 would pass, 1 would be refused
      dry run of ambiguous requests: 0 would pass, 1 would be refused
  other ports: *=anyone (the default)
`)
	wantSeries(t, NewMeter(), f,
		"access_would_refuse port=8080 protocol=http source_service=stream via=mesh 1",
		"access_would_refuse port=8080 protocol=http source_service=web via=mesh 2")
}

// A proposal keeps the paths of the dry run or the rule, and has a problem if it opens a closed path.
func TestProposeRequestEntries(t *testing.T) {
	t.Parallel()
	const paths = "8080=none; 8080 /admin=none"
	for name, tt := range map[string]struct {
		rule, dryRun, web string
		edit              func(*Facts)
		// want has accounts without "ns/shop/sa/".
		want, warning, problem string
	}{
		"dry run": {dryRun: paths, web: "/", want: "8080=web; 8080 /admin=cli"},
		"ambiguous": {
			dryRun: paths, web: "/a/../b", want: "8080=none; 8080 /admin=cli",
			warning: "sent ambiguous requests to port 8080, which pass only if every entry admits the caller: ns/shop/sa/web",
		},
		"plaintext": {
			dryRun: paths, web: "/", edit: func(f *Facts) { f.Pods[0].addPlaintext("10.1.0.7", 8080, 1, 0) },
			want: "8080=web 10.1.0.7/32; 8080 /admin=cli 10.1.0.7/32", warning: "is not inspected: 10.1.0.7/32",
		},
		"not counted": {
			dryRun: paths, web: "/", edit: func(f *Facts) { f.Calls[callFrom("job", "8080")] = metrics.InboundCount{Passed: 1} },
			want: "8080=job web; 8080 /admin=cli", problem: "counted no request of ns/shop/sa/job",
		},
		"different dry runs": {
			dryRun: paths, web: "/", edit: func(f *Facts) { f.Pods = append(f.Pods, newPod(t, "two", "", "8080=none")) },
			want: "8080=web; 8080 /admin=cli", problem: "different dry runs",
		},
		"no dry run": {
			rule: "8080=mesh; 8080 /admin=ns/shop/sa/cli; 9090=mesh; 9090 /a=mesh", web: "/",
			want: "8080=cli web; 8080 /admin=cli; 9090=none; 9090 /a=none", warning: "keep every entry that admits them now",
		},
		"dry run without paths": {rule: "8080=mesh; 8080 /admin=ns/shop/sa/cli", dryRun: "8080=mesh", web: "/", want: "8080=cli web; 8080 /admin=cli", warning: "keep every entry"},
		"same paths":            {rule: "8080=mesh; 8080 /admin=ns/shop/sa/cli", dryRun: paths, web: "/", want: "8080=web; 8080 /admin=cli"},
		"dropped path": {
			rule: "8080=mesh; 8080 /debug=none", dryRun: paths, web: "/", want: "8080=web; 8080 /admin=cli",
			warning: "drops entries of the current rule for port 8080: 8080 /debug", problem: `refuses: ns/shop/sa/web under "8080 /debug";`,
		},
		"more specific path": {
			rule: "8080=mesh; 8080 POST /*/b=none", dryRun: "8080=none; 8080 POST /*/b=none; 8080 /a/*=none", web: "/a/c",
			want: "8080=cli; 8080 POST /*/b=none; 8080 /a/*=web", problem: `refuses: ns/shop/sa/web under "8080 POST /*/b";`,
		},
	} {
		pod := newPod(t, "one", tt.rule, tt.dryRun)
		f := newFacts("node1", pod)
		f.addRequests(pod, "web", tt.web)
		f.addRequests(pod, "cli", "/admin")
		if tt.edit != nil {
			tt.edit(&f)
		}
		got := f.BuildReport("").Propose(noon())[0]
		matches := func(texts []string, want string) bool {
			return (len(texts) == 0) == (want == "") && strings.Contains(strings.Join(texts, "\n"), want)
		}
		if strings.ReplaceAll(got.Value, "ns/shop/sa/", "") != tt.want+"; *=none" || !matches(got.Warnings, tt.warning) || !matches(got.Problems, tt.problem) {
			t.Errorf("%s: got %q with the warnings %q and the problems %q", name, got.Value, got.Warnings, got.Problems)
		}
	}
}
