package explain_test

import (
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// If only some pods abort, deny or limit a call, the answer depends on whether the route's retries reach another pod.
func TestSomePodsStopTheCall(t *testing.T) {
	t.Parallel()
	const (
		aborts  = "an injected fault aborts every request with 503"
		denies  = "the access rule of shop/web-1 denies ns/default/sa/checkout on port 8080"
		retried = "retries reach another pod: "
	)
	abort, late := withLimits(t, "", "8080 from=mesh abort=503"+until), withLimits(t, "", "8080 from=mesh delay=2s abort=503"+until)
	deny := withRule(t, annotation.KeyAllow, "8080=none")
	retry := func(attempts, code uint32) model.RouteRule {
		return model.RouteRule{Retry: &model.RouteRetry{Attempts: attempts, Codes: []uint32{code}}}
	}
	hurried := retry(1, 503)
	hurried.Timeout = time.Second
	stick := func(f *explain.Facts) {
		abort(f)
		f.Balancing = &explain.Balancing{}
		f.Balancing.Algorithm = "header:x-user"
	}
	for name, tt := range map[string]struct {
		edit   func(*explain.Facts)
		pods   int
		rule   model.RouteRule
		method string
		works  bool
		want   string
	}{
		"retried":            {abort, 1, retry(1, 503), "", true, retried + aborts + " at 1 of 3 pods"},
		"retried POST":       {abort, 2, retry(2, 503), "POST", true, retried + aborts + " at 2 of 3 pods"},
		"no retries":         {abort, 1, model.RouteRule{}, "", true, "some calls fail: " + aborts + " at 1 of 3 pods"},
		"no attempts":        {abort, 1, retry(0, 503), "", true, "some calls fail: " + aborts + " at 1 of 3 pods"},
		"another status":     {abort, 1, retry(3, 500), "", true, "some calls fail: " + aborts + " at 1 of 3 pods"},
		"too few attempts":   {abort, 2, retry(1, 503), "", true, "retries may not suffice: " + aborts + " at 2 of 3 pods"},
		"timeout":            {late, 1, hurried, "", true, "retries may not suffice: " + aborts + " after 2s at 1 of 3 pods"},
		"all pods":           {abort, 3, retry(5, 503), "", false, aborts},
		"sticky":             {stick, 1, model.RouteRule{}, "", true, "some sessions always fail: " + aborts + " at 1 of 3 pods"},
		"sticky and retried": {stick, 1, retry(1, 503), "", true, retried + aborts + " at 1 of 3 pods"},
		"denied":             {deny, 1, retry(3, 503), "", false, "some calls are denied: " + denies},
		"denial retried":     {deny, 1, retry(1, 403), "", true, retried + denies},
		"denied POST":        {deny, 1, retry(1, 403), "POST", false, "some calls are denied: " + denies},
		"denied everywhere":  {deny, 3, retry(5, 403), "", false, strings.Replace(denies, "web-1", "web", 1)},
		"limited": {
			withLimits(t, "8080=5", "", withLatest(80, 9, "", 0)), 1,
			model.RouteRule{},
			"", true,
			"the call works, but 9 of the last 89 calls exceeded a rate limit, and got 429",
		},
	} {
		f, backend := newServiceFacts(t, "web:80"), newServiceFacts(t, "stable.shop.svc:80")
		addRoutes(t, &f)
		tt.edit(&backend)
		for i := tt.pods; i < len(backend.Kube.Endpoints); i++ {
			backend.Kube.Endpoints[i].Access = newOpenPort()
		}
		backend.IsBackend = true
		tt.rule.Backends = []model.RouteBackend{newBackend("stable", 1)}
		f.Routing.Scope.Rules[1].Rule, f.Routing.Backends[stable], f.Request.Method = &tt.rule, &backend, tt.method
		if a := explain.Explain(f); a.Works != tt.works || a.Unknown || a.Summary != tt.want || a.Partial != (!tt.works && tt.pods < 3) {
			t.Errorf("%s: got %t and %q, want %t and %q", name, a.Works, a.Summary, tt.works, tt.want)
		}
	}
}
