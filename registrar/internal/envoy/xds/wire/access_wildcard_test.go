package wire_test

import (
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
	"github.com/portolan-mesh/portolan/registrar/internal/record"
)

// "*" admits common IDs, which arrive unchanged, and Envoy agrees with access.Rule.Decide about characters throughout Unicode.
func TestWirePathWildcard(t *testing.T) {
	t.Parallel()
	m := newPathMesh(t)
	m.servePaths(8080)
	const text = "8080=none; 8080 GET /users/*/orders=mesh; 8080 /users/boss/orders/all=none"
	m.setRule(text)
	clients := m.listLiteralClients(ownID(webPath), 8080)
	request := func(id string) literalRequest {
		return literalRequest{method: "GET", target: "/users/" + id + "/orders/all"}
	}
	for _, web := range clients {
		for _, id := range []string{"ann%40example.com", "auth0%7C1", "J%C3%BCrgen", "J%c3%bcrgen", "a+b", "1,2", "dXNlcg==", "%2B%2c%3D"} {
			web.checkArrival(request(id))
		}
		for _, id := range []string{"a%2Fb", "a%20b", "%2540", "%C3", "%C0%AF", "%ED%A0%80", "a%EF%BC%8Fb", "%EF%BD%82oss", "bo%C3%9F", "boss+"} {
			web.checkRefusal(request(id))
		}
	}
	rule := resourcetest.ParseRule(t, text)
	step := rune(1)
	if testing.Short() {
		step = 13
	}
	for c := rune(0x80); c < 0x20000; c += step * (1 + min(c>>8, 62)) {
		r := request(url.PathEscape(string(c)))
		want := rule.Decide(access.Call{Port: 8080, Caller: access.Caller{ID: ownID(webPath)}, TrustDomain: trustDomain, Method: r.method, Path: r.target})
		if got := clients[0].send(r).status; (got == http.StatusOK) != (want.Result == access.Allowed) {
			t.Errorf("%U: got %d, want the result %d", c, got, want.Result)
		}
	}
}

// The 403 repeats the path as plain text of a limited length, without the query.
func TestWirePathInRefusal(t *testing.T) {
	t.Parallel()
	m := newPathMesh(t)
	m.setRule("8080=none")
	long := "/" + strings.Repeat("a", record.MaxPath-1)
	for _, web := range m.listLiteralClients(ownID(webPath), 8080) {
		for target, want := range map[string]string{"/<b>%0d%0ax:%20%REQ(host)%?token=secret": "/<b>%0d%0ax:%20%REQ(host)%", long + "b": long} {
			got := m.sendRequest(web.client, guardedName, func(r *http.Request) { r.URL.Opaque, r.URL.RawQuery, _ = strings.Cut(target, "?") })
			if !strings.HasSuffix(got.body, webPath+" to send GET "+want+"\n") || got.header.Get("Content-Type") != "text/plain" || got.header.Get("X") != "" {
				t.Errorf("%s: got %d %q %v", web.name, got.status, got.body, got.header)
			}
		}
	}
}
