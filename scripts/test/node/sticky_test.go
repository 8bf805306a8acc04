package node

import (
	"fmt"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// stickyUsers is a prime, so that round robin gives the users other pods when they call again.
const stickyUsers = 31

// mapUsers returns the result of each user's request, whose header is prefix and the user's number.
func (c httpCall) mapUsers(t *testing.T, header, prefix string) (results []string) {
	t.Helper()
	client := httpClientIn(c.from)
	defer client.CloseIdleConnections()
	for i := range stickyUsers {
		results = append(results, c.with(c.path, header, prefix+strconv.Itoa(i)).send(t.Context(), client))
	}
	return results
}

// awaitStickiness waits until the users reach all of these results, and keep theirs or not. It returns each user's result.
func (c httpCall) awaitStickiness(t *testing.T, want bool, header, prefix string, results ...string) (got []string) {
	t.Helper()
	wait.Within(t, readyTimeout, func() string {
		got = c.mapUsers(t, header, prefix)
		if again := c.mapUsers(t, header, prefix); slices.Equal(got, again) != want || !slices.Equal(slices.Compact(slices.Sorted(slices.Values(got))), results) {
			return fmt.Sprintf("%s: got %v and then %v, want sticky to be %t", c.address, got, again, want)
		}
		return ""
	})
	return got
}

// awaitNewUsers waits until the new users on one connection get different cookies and all of these results, and keep their results.
func (c httpCall) awaitNewUsers(t *testing.T, results ...string) {
	t.Helper()
	client := httpClientIn(c.from)
	defer client.CloseIdleConnections()
	wait.Within(t, readyTimeout, func() string {
		var served []string
		cookies := map[string]bool{}
		for range stickyUsers {
			jar, err := cookiejar.New(nil)
			must(t, err)
			user := &http.Client{Transport: client.Transport, Timeout: client.Timeout, Jar: jar}
			first := c.send(t.Context(), user)
			if next := c.send(t.Context(), user); next != first {
				return fmt.Sprintf("%s: a new user got %s and then %s", c.address, first, next)
			}
			served, cookies[fmt.Sprint(jar.Cookies(&url.URL{Scheme: "http", Host: c.address}))] = append(served, first), true
		}
		if len(cookies) != stickyUsers || !slices.Equal(slices.Compact(slices.Sorted(slices.Values(served))), results) {
			return fmt.Sprintf("%s: the new users got %v with the cookies %v", c.address, served, cookies)
		}
		return ""
	})
}

// checkStickySessions checks that a key is added, changed and removed without a failed request, and that a restart moves no
// user. The mesh hostname is not sticky.
func (s balancingScene) checkStickySessions(t *testing.T) {
	all, balance := listBalancedResults(), func(value string) map[string]string { return map[string]string{annotation.KeyLoadBalancing: value} }
	stop := floodWith(t, []httpCall{s.byService, s.byHostname}, all...)
	s.annotatePods(t, balance("8080=header:x-user"))
	s.byService.awaitStickiness(t, true, "X-User", "", all...)
	awaitInspected(t, s.node, explainService, 0, `sticky by header x-user\n\s+each value keeps its pod`)
	awaitInspected(t, s.node, explainHostname, 0, `round-robin.*\n\s+stickiness by header x-user has no effect on a mesh hostname`)
	runPlugin := installPlugin(t, s.node)
	wait.Within(t, readyTimeout, func() string {
		if out := string(runPlugin("top", "-n", shop, "--interval=1s", "--by=pod")); !strings.Contains(out, "sticky by header x-user") {
			return out
		}
		return ""
	})
	s.byHostname.awaitStickiness(t, false, "X-User", "", all...)

	s.service.Annotate(t, balance("80=cookie:Session"))
	want := s.byService.awaitStickiness(t, true, "Cookie", "Session=", all...)
	stop()
	must(t, s.node.Registrar.Stop(t.Context()))
	must(t, s.node.StartRegistrar(t.Context()))
	restartEnvoy(t, s.node)
	if got := s.byService.awaitStickiness(t, true, "Cookie", "Session=", all...); !slices.Equal(got, want) {
		t.Errorf("after a restart, the users got %v, want %v", got, want)
	}

	defer floodWith(t, []httpCall{s.byService}, all...)()
	s.annotatePods(t, balance(""))
	s.service.Annotate(t, balance(""))
	s.byService.awaitStickiness(t, false, "Cookie", "Session=", all...)
}

// checkStickyBackend checks that a route's requests and copies select the same pods as the calls to the backend itself, that each
// new user gets another cookie, and that a mirror's cookie does not reach the caller.
func (s routeScene) checkStickyBackend(t *testing.T) {
	t.Parallel()
	first, firstPod, _ := s.addRecorder(t, "sticky-1")
	_, secondPod, _ := s.addRecorder(t, "sticky-2")
	backend, parent := s.createService(t, shop, "sticky", firstPod, secondPod), s.createParent(t, "before-sticky")
	backend.Annotate(t, map[string]string{annotation.KeyLoadBalancing: "cookie:route:1h"})
	defer backend.Annotate(t, map[string]string{annotation.KeyLoadBalancing: ""}) // the route table must return to its first version
	s.ApplyRoute(t, routeOn(parent, 80), matchPrefix("/routed")+sendTo(80, "sticky"), mirrorTo(controlplane.ServiceRef("sticky", 80))+sendTo(80, "v1"))
	pods, call := []string{"sticky-1:8080", "sticky-2:8080"}, s.call(parent, 80)
	want := s.call(backend, 80).awaitStickiness(t, true, "Cookie", "route=", pods...)
	if got := call.with("/routed").awaitStickiness(t, true, "Cookie", "route=", pods...); !slices.Equal(got, want) {
		t.Errorf("through the route, the users got %v, want %v", got, want)
	}
	s.call(backend, 80).awaitNewUsers(t, pods...)
	call.with("/routed").awaitNewUsers(t, pods...)
	cookie := "route=" + strconv.Itoa(slices.Index(want, pods[0]))
	call.with("/copied", "Cookie", cookie).open(t).count(10)
	first.await(t, "/copied", 10)

	for path, wantCookies := range map[string]int{"/routed": 1, "/mirrored": 0} {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+call.address+path, http.NoBody)
		must(t, err)
		request.Close = true
		response, err := httpClientIn(s.client).Do(request)
		must(t, err)
		if must(t, response.Body.Close()); response.StatusCode != http.StatusOK || len(response.Cookies()) != wantCookies {
			t.Errorf("%s: got %s with the cookies %v", path, response.Status, response.Cookies())
		}
	}
}
