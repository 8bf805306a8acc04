package explain_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
)

const checkoutID = "spiffe://" + domain + "/ns/default/sa/checkout"

// The advice opens no path but the explained one, and offers no command if that is impossible.
func TestAdviceOpensOnlyTheRequest(t *testing.T) {
	t.Parallel()
	const closed, listed = "9090=ns/shop/sa/web; 9090 /admin=none", "9090=none; 9090 GET /orders=ns/shop/sa/web"
	const both = "9090=ns/default/sa/checkout ns/shop/sa/web; 9090 /admin=none"
	for _, tt := range []struct{ rule, path, want string }{
		{closed, "", both},
		{closed, "/", both},
		{closed, "/cart?user=7", closed + "; 9090 /cart=ns/default/sa/checkout ns/shop/sa/web"},
		{closed, "/admin/health", closed + "; 9090 /admin/health=ns/default/sa/checkout"},
		{closed, "/admin/a%20b", ""},
		{closed, "/ADMIN", ""},
		{closed, "/a/../b", ""},
		{listed, "", ""},
		{listed, "/orders", "9090=none; 9090 GET /orders=ns/default/sa/checkout ns/shop/sa/web"},
		{listed, "/cart", listed + "; 9090 GET /cart=ns/default/sa/checkout"},
	} {
		f, pod := newWorkingFacts(t, "payments:9090"), annotations{annotation.KeyAllow: tt.rule}
		f.Request.Path = tt.path
		setRules(&f, resolveRule(t, pod, nil))
		advice := explain.Explain(f).Advice
		want, _ := access.Parse(tt.want, access.Origin{})
		if edited, _, ok := runAdvice(t, advice, pod, nil); ok != (tt.want != "") || ok && edited[annotation.KeyAllow] != want.String() || strings.Contains(advice, "in place of") {
			t.Errorf("%s, path %q: want the rule %q, got the advice: %s", tt.rule, tt.path, tt.want, advice)
		}
	}
}

// A key for the service would replace the stricter rule of another workload, so the pod template gets the entry.
func TestAdviceSparesOtherWorkloads(t *testing.T) {
	t.Parallel()
	f, namespace := newWorkingFacts(t, "payments:9090"), annotations{annotation.KeyAllow: "*=ns/ops/sa/*"}
	pods := forgetRules(&f)
	f.SetRule(pods[0], resolveRule(t, nil, namespace))
	f.SetRule(pods[1], resolveRule(t, annotations{annotation.KeyAllow: "9090=none"}, namespace))
	if advice := explain.Explain(f).Advice; !strings.Contains(advice, "patch deployment payments") {
		t.Errorf("got the advice: %s", advice)
	}
}

var (
	annotateCommand = regexp.MustCompile(`: kubectl annotate --overwrite namespace default '?([^=']+)=([^']+)'?$`)
	patchCommand    = regexp.MustCompile(`: kubectl -n default patch deployment payments -p '([^']+)'$`)
)

// runAdvice returns the annotations that the command in the advice leaves. ok is false if it has no command.
func runAdvice(t *testing.T, advice string, pod, namespace annotations) (newPod, newNamespace annotations, ok bool) {
	t.Helper()
	newPod, newNamespace = annotations{}, annotations{}
	maps.Copy(newPod, pod)
	maps.Copy(newNamespace, namespace)
	if m := annotateCommand.FindStringSubmatch(advice); m != nil {
		newNamespace[m[1]] = m[2]
		return newPod, newNamespace, true
	}
	m := patchCommand.FindStringSubmatch(advice)
	if m == nil {
		return nil, nil, false
	}
	var patch struct {
		Spec struct {
			Template struct {
				Metadata struct{ Annotations annotations }
			}
		}
	}
	if err := json.Unmarshal([]byte(m[1]), &patch); err != nil {
		t.Fatal(err)
	}
	maps.Copy(newPod, patch.Spec.Template.Metadata.Annotations)
	return newPod, newNamespace, true
}

// addRandomPaths adds request entries to the keys that have an entry for port 9090.
func addRandomPaths(random *rand.Rand, keys annotations) annotations {
	names := []string{"/a", "/a/b", "/a/b/c", "/a.json", "/b", "GET /a", "HEAD /a", "POST /a/b", "GET /", "/*/b", "/a/*", "POST /*/c"}
	lists := []string{"none", "none", "mesh", "ns/shop/sa/a", "ns/ops/sa/a", "ns/default/sa/checkout"}
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		if key != annotation.KeyStrict && !strings.Contains(keys[key], "9090=") && random.IntN(2) == 0 {
			keys[key] += ";9090=" + lists[random.IntN(len(lists))]
		}
		if strings.Contains(keys[key], "9090=") {
			for _, i := range random.Perm(len(names))[:random.IntN(5)] {
				keys[key] += fmt.Sprintf(";9090 %s=%s", names[i], lists[random.IntN(len(lists))])
			}
		}
	}
	return keys
}

var probedPaths = []string{"/", "/a", "/a/b", "/a/b/c", "/a/c", "/a.json", "/b", "/b/b", "/c", "/c/a", "/c/a/b", "/A/b"}

// listProbes returns requests of the explained caller and of others.
func listProbes() (calls []access.Call) {
	for _, id := range []string{checkoutID, "spiffe://" + domain + "/ns/shop/sa/a", "spiffe://" + domain + "/ns/ops/sa/a"} {
		for _, method := range []string{"GET", "HEAD", "POST"} {
			for _, path := range probedPaths {
				calls = append(calls, access.Call{Port: 9090, Caller: access.Caller{ID: id}, TrustDomain: domain, Method: method, Path: path})
			}
		}
	}
	return calls
}

// checkAdmission returns an error unless the new rule admits the call, and otherwise only gives its caller other requests
// that the same entry refused.
func checkAdmission(before, after access.Rule, call access.Call) error {
	if after.Decide(call).Result != access.Allowed {
		return fmt.Errorf("%+v is still refused", call)
	}
	for _, port := range []uint16{80, 8080, 7} {
		if !before.Find(port).HasSameCallers(after.Find(port)) {
			return fmt.Errorf("port %d has changed", port)
		}
	}
	refusal := before.Decide(call).Request
	for _, probe := range listProbes() {
		was := before.Decide(probe)
		isSameEntry := refusal == nil || was.Request.Name() == refusal.Name()
		if was.Result != after.Decide(probe).Result && (was.Result == access.Allowed || probe.Caller != call.Caller || !isSameEntry) {
			return fmt.Errorf("the result for %+v has changed", probe)
		}
	}
	return nil
}

// For random rules and requests, the advised command admits the request. It changes nothing for other callers, entries, ports
// and services, it drops no hidden entry, and the advice for a dry run leaves the enforced rule alone.
func TestAdvisedCommandAdmitsOnlyTheRequest(t *testing.T) {
	t.Parallel()
	random, commands := rand.New(rand.NewPCG(5, 6)), map[string]int{}
	for round := range 1000 {
		pod, namespace := addRandomPaths(random, newRandomKeys(random, false)), addRandomPaths(random, newRandomKeys(random, true))
		call := listProbes()[random.IntN(3*len(probedPaths))]
		f, before := newWorkingFacts(t, "payments:9090"), resolveRule(t, pod, namespace)
		f.Request = explain.Request{Method: call.Method, Path: call.Path}
		setRules(&f, before)
		answer := explain.Explain(f)
		newPod, newNamespace, ok := runAdvice(t, answer.Advice, pod, namespace)
		if !ok {
			if answer.Denied && len(before.Rule.Find(9090).Requests) == 0 {
				t.Fatalf("round %d: no command for %s: %s", round, before.Rule, answer.Advice)
			}
			continue
		}
		after := resolveRule(t, newPod, newNamespace)
		err := checkAdmission(before.Rule, after.Rule, call)
		if answer.DryRunDenied {
			if err = checkAdmission(before.DryRun, after.DryRun, call); !before.Rule.Equal(after.Rule) {
				err = fmt.Errorf("the enforced rule is now %s", after.Rule)
			}
		}
		if err != nil || namespace[annotation.KeyAllow] != newNamespace[annotation.KeyAllow] || namespace[annotation.KeyDryRun] != newNamespace[annotation.KeyDryRun] {
			t.Fatalf("round %d: %v\npod: %q\nnamespace: %q\n%s %s: %s", round, err, pod, namespace, call.Method, call.Path, answer.Advice)
		}
		if was, is := resolveRule(t, pod, nil).Rule, resolveRule(t, newPod, nil).Rule; !was.Find(80).HasSameCallers(is.Find(80)) {
			t.Fatalf("round %d: the pod's rule %s has become %s", round, was, is)
		}
		commands[fmt.Sprint(answer.DryRunDenied, maps.Equal(pod, newPod), len(before.Rule.Find(9090).Requests) > 0)]++
	}
	if len(commands) != 8 {
		t.Errorf("not every kind of command occurred: %v", commands)
	}
}
