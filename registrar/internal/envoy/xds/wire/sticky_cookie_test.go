package wire_test

import (
	"fmt"
	"net/http"
	"net/netip"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes/routestest"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// newCookieMesh returns a mesh whose route table draws values for the Service's cookie.
func newCookieMesh(t *testing.T, value string) stickyMesh {
	t.Helper()
	m := newStickyMesh(t, false, value)
	m.xds.Set(resource.ServiceRoutes(resource.NewCookieHost([]netip.AddrPort{m.clusterIP(1, httpPort)})))
	return m
}

// logIn sends a request without the cookie. It returns the pod and the new cookie, which must lead to the same pod.
func (m stickyMesh) logIn(c *http.Client, headers ...string) (pod string, cookie *http.Cookie) {
	m.Helper()
	first := m.sendRequest(c, "web", addHeaders(headers...))
	cookie, err := http.ParseSetCookie(first.header.Get("Set-Cookie"))
	if err != nil || len(first.header["Set-Cookie"]) != 1 {
		m.Fatalf("got %d with the cookies %q (%v)", first.status, first.header["Set-Cookie"], err)
	}
	if seen := fmt.Sprint(first.seen.Header); strings.Contains(seen, cookie.Value) || strings.Contains(seen, "Portolan") {
		m.Errorf("the application got the headers %s", seen)
	}
	next := m.sendRequest(c, "web", addHeaders("Cookie: "+cookie.Name+"="+cookie.Value))
	if next.seen.Server != first.seen.Server || next.header.Get("Set-Cookie") != "" {
		m.Errorf("%s has set %s, which leads to %s and the cookie %q", first.seen.Server, cookie, next.seen.Server, next.header["Set-Cookie"])
	}
	return first.seen.Server, cookie
}

// checkNewUsers checks that the users on one connection get different cookies and this many pods.
func (m stickyMesh) checkNewUsers(c *http.Client, wantPods int) {
	m.Helper()
	const users = 60
	var pods, values []string
	for range users {
		pod, cookie := m.logIn(c)
		pods, values = append(pods, pod), append(values, cookie.Value)
	}
	if countDistinct(values) != users || countDistinct(pods) != wantPods {
		m.Errorf("%d users got %d values and %d pods, want %d pods", users, countDistinct(values), countDistinct(pods), wantPods)
	}
}

// Each new user gets a random cookie, which leads to the pod that served the first request, even if that request was retried.
func TestWireStickyNewUsers(t *testing.T) {
	t.Parallel()
	m := newCookieMesh(t, "cookie:route:8h")
	pods := append(m.addPlainEndpoints(2), m.addMeshEndpoint(2))
	m.setPods(pods...)
	m.checkNewUsers(m.client, len(pods))
	m.setPods(append(pods, m.endpointAt(m.plain, 9100))...) // nothing listens there
	m.checkNewUsers(m.caller.Client(t, m.clusterIP(1, httpPort).String(), true), len(pods))
}

// The cookie has the documented attributes.
func TestWireStickyCookieAttributes(t *testing.T) {
	t.Parallel()
	m := newCookieMesh(t, "round-robin")
	pods := m.addPlainEndpoints(3)
	for value, want := range map[string]http.Cookie{
		"cookie:Route:1h": {Name: "Route", MaxAge: 3600}, "cookie:a%b*+:0s": {Name: "a%b*+"}, "cookie:__Host-route:1s": {Name: "__Host-route", MaxAge: 1, Secure: true},
	} {
		m.setBalancing(annotation.KeyLoadBalancing, value)
		m.setPods(pods...)
		if _, got := m.logIn(m.client); got.Name != want.Name || got.MaxAge != want.MaxAge || got.Secure != want.Secure || got.Path != "/" || !got.HttpOnly {
			t.Errorf("%s: got the cookie %s", value, got.Raw)
		}
	}
}

// An existing cookie stays, and selects the same pod as if the mesh only read it. Similar and empty cookies do not count.
func TestWireStickyExistingCookie(t *testing.T) {
	t.Parallel()
	m := newCookieMesh(t, "cookie:route")
	pods := m.addPlainEndpoints(3)
	m.setPods(pods...)
	var want []string
	for i := range 10 {
		want = append(want, m.callWith(m.client, fmt.Sprint("Cookie: route=", i)))
	}
	m.setBalancing(annotation.KeyLoadBalancing, "cookie:route:8h")
	m.setPods(pods...)
	for _, format := range []string{"route=%d", `route="%d"`, "a=b;route=%d", "a=\xe9; route=%d; b=\xff", "a=b\nCookie: route=%d"} {
		for i, pod := range want {
			got := m.sendRequest(m.client, "web", addHeaders(strings.Split("Cookie: "+fmt.Sprintf(format, i), "\n")...))
			if got.seen.Server != pod || got.header.Get("Set-Cookie") != "" {
				t.Errorf("%q with %d: got %s and the cookie %q, want %s", format, i, got.seen.Server, got.header["Set-Cookie"], pod)
			}
		}
	}
	for _, other := range []string{"route=", `route=""; a=b`, "Route=1", "my-route=1; route2=1", "a=route=1", "prefs=lang=de,route=5", "a=b\nCookie: c=d,route=5"} {
		m.logIn(m.client, strings.Split("Cookie: "+other, "\n")...)
	}
}

// Each backend of a weighted route decides for itself whether it sets a cookie. A route's retry does not change the cookie's pod.
func TestWireStickyCookieOfBackend(t *testing.T) {
	t.Parallel()
	m := newStickyMesh(t, false, "round-robin")
	result := compileRoute(t, routestest.New(t, model.HTTPRoute, "default/r", "{SERVICE, name: web}", `
{matches: [{headers: [{name: x-split, value: "1"}]}], backendRefs: [{name: web, port: 80}, {name: other, port: 80}]},
{retry: {codes: [503], attempts: 3}, backendRefs: [{name: web, port: 80}]}`))
	m.xds.Set(resource.ServiceRoutes(resource.NewRoutedService(m.clusterIP(1, httpPort).Addr(), resource.RoutedPort{
		Number: httpPort, Routes: result.Ports[httpPort], TrustDomain: trustDomain, SetsCookie: true,
	})))
	pods := m.addPlainEndpoints(4)
	m.setKubeBackend("other", pods[3])
	m.setBalancing(annotation.KeyLoadBalancing, "cookie:route:8h")
	m.setKubeBackend("web", pods[:3]...)
	m.envoy.AwaitWorkers()
	for range 60 {
		first := m.sendRequest(m.client, "web", addHeaders("X-Split: 1"))
		pair, _, hasCookie := strings.Cut(first.header.Get("Set-Cookie"), ";")
		if hasCookie != (first.seen.Server != pods[3].PodName) || hasCookie && m.callWith(m.client, "Cookie: "+pair) != first.seen.Server {
			t.Errorf("%s has set the cookie %q, which is missing, unwanted or for another pod", first.seen.Server, pair)
		}
	}

	m.plain.ServeHTTP(t, ":9100", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) }))
	m.setKubeBackend("web", pods[0], pods[1], pods[2], m.endpointAt(m.plain, 9100))
	m.envoy.Eventually("no cluster is warming", func() bool { return m.envoy.Stat("cluster_manager.warming_clusters") == 0 })
	m.envoy.AwaitWorkers()
	m.checkNewUsers(m.client, 3)
}
