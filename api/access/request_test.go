package access_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/access"
)

const (
	requestRule = "8080=mesh; 8080 /admin=ns/ops/sa/cli; 8080 POST /orders/*/refund=ns/ops/sa/cli;" +
		"9090=none; 9090 /shop.Payments=mesh; 9090 /shop.Payments/Refund=ns/ops/sa/cli"
	webID = trustDomain + "/ns/shop/sa/web"
	cliID = trustDomain + "/ns/ops/sa/cli"
)

// describeRequest returns the result and the deciding entry for a request line such as "GET /admin".
func describeRequest(rule access.Rule, port uint16, id, line string) string {
	method, path, _ := strings.Cut(line, " ")
	d := rule.Decide(access.Call{Port: port, Caller: newCaller(id), TrustDomain: trustDomain, Method: method, Path: path})
	result := map[access.Result]string{access.Allowed: "allowed", access.Refused: "refused"}[d.Result]
	if d.IsAmbiguous {
		return result + " ambiguous"
	}
	return strings.TrimSpace(result + " " + d.Request.Name())
}

func TestParseRequestEntries(t *testing.T) {
	t.Parallel()
	for value, want := range map[string]string{
		"80 /a/ =none; 80=mesh":                  "80=mesh; 80 /a=none",
		"80=mesh\n80\tpost  /=none\n*=none":      "80=mesh; 80 POST /=none; *=none",
		"80=none; 80 /A.b_~:@-/*=mesh; 81=mesh;": "80=none; 80 /A.b_~:@-/*=mesh; 81=mesh",
	} {
		if got := mustParse(t, value).String(); got != want {
			t.Errorf("%q: got %q, want %q", value, got, want)
		}
	}
	longest := "1 " + strings.Repeat("M", access.MaxMethodLength) + " /" + strings.Repeat("a", access.MaxPathLength-1) + "=none;"
	rule := mustParse(t, longest+repeatFormat("1 /%d=none;", "", access.MaxRequestEntries-1)+repeatFormat("%d=mesh", ";", access.MaxEntries))
	if len(rule) != access.MaxEntries || len(rule[0].Requests) != access.MaxRequestEntries+1 {
		t.Errorf("a rule at the limits is read as %s", rule)
	}
}

func TestParseRequestErrors(t *testing.T) {
	t.Parallel()
	for value, want := range map[string]string{
		"80 /a=mesh":                           `"80": has only entries with a path; add "80=mesh" or "80=none"`,
		"*=mesh; 80 /a=mesh":                   "has only entries with a path",
		"*=mesh; * /a=none":                    `"* /a": a path for the port "*"`,
		"80=mesh; 80 /a=none; 80 /A/=mesh":     `"80 /A": listed twice`,
		"80=mesh; 80 /=none":                   "covers every request",
		"80=mesh; 80/a=none":                   `"80/a": not a port, method and path`,
		"80=mesh; /a=none":                     `"/a": an entry has no port`,
		"80=mesh; 80 GET=none":                 "not a port, method and path",
		"80=mesh; 80 admin=none":               "not a port, method and path",
		"80=mesh; 80 GET POST /a=none":         "not a port, method and path",
		"80=mesh; 80 GET,POST /a=none":         `"GET,POST": not a method`,
		"80=mesh; 80 /a*=none":                 `"/a*": "*" is not a whole segment`,
		"80=mesh; 80 /a/**=none":               "not a whole segment",
		"80=mesh; 80 /a//b=none":               "has an empty segment",
		"80=mesh; 80 /a/../b=none":             "has a dot segment",
		"80=mesh; 80 /a?b=none":                `"/a?b": not a path`,
		"80=mesh; 80 /a%2Fb=none":              "not a path",
		"80=mesh; 80 /{id}=none":               "not a path",
		"80=mesh; 80 /ä=none":                  "not a path",
		repeatFormat("1 /%d=none;", "", 65):    "more than 64 entries with a path",
		"1 /" + strings.Repeat("a", 200) + "=": "longer than 200 bytes",
	} {
		if _, err := access.Parse(value, access.Origin{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.60q: got %v, want %q", value, err, want)
		}
	}
}

// More segments win, then the leftmost literal segment, and then a method.
func TestMostSpecificEntryDecides(t *testing.T) {
	t.Parallel()
	names := []string{"/a/b/c", "/a/*/c", "/*/b/c", "HEAD /a/b", "GET /a/b", "/a/b", "PUT /a/*", "/a.json", "/a", "PUT /"}
	rule := mustParse(t, "80=mesh; 80 "+strings.Join(slices.Sorted(slices.Values(names)), "=mesh; 80 ")+"=mesh")
	for line, want := range map[string]string{
		"GET /a/b/c/d": "/a/b/c", "GET /a/x/c": "/a/*/c", "GET /x/b/c": "/*/b/c", "HEAD /a/b": "HEAD /a/b", "GET /a/b?c": "GET /a/b",
		"PUT /a/b": "/a/b", "PUT /a/x": "PUT /a/*", "PUT /a": "/a", "GET /a.json": "/a.json", "PUT /x": "PUT /", "GET /x": "",
	} {
		if got := describeRequest(rule, 80, webID, line); got != strings.TrimSpace("allowed "+want) {
			t.Errorf("%s: got %q, want %q", line, got, want)
		}
	}
}

// An entry refuses every similar spelling, and a caller that all entries admit can send any of them.
func TestSpellings(t *testing.T) {
	t.Parallel()
	rule := mustParse(t, requestRule)
	for want, lines := range map[string][]string{
		"allowed": {
			"GET /administrator", "GET /admin-ui", "GET /x?p=/../admin", "GET /x/admin", "GET /api/queues/%2F/q", "GET /.well-known/x",
			"GET /a%20b/100%25", "GET /orders/1/refund", "POST /orders/refund", "POST /orders/1?/refund", "GET /%ff?\xff",
		},
		"refused /admin": {
			"GET /admin", "GET /admin/x", "GET /admin?x", "GET //admin", "GET /ADMIN", "GET /%2561dmin", "GET /%41dmin", "GET /;x/admin",
			"GET /admin;x", "GET /admin.json", `GET /\admin`, "GET /%2Fadmin", "GET //host/admin", "GET /%20admin", "GET /admin?\xff",
		},
		"refused POST /orders/*/refund": {"POST /orders/1/refund", "post /orders/1/refund", "POST /orders/a%2Fb/refund", "POST /orders//refund"},
		"refused ambiguous":             {"GET /x/../admin", "GET /x/%2e%2E/admin", "GET /x/..;/admin", "GET /x/.", "GET /ad\tmin", "GET /x%00", "GET /%25%36%31dmin"},
	} {
		for _, line := range lines {
			if got := describeRequest(rule, 8080, webID, line); got != want {
				t.Errorf("%q: got %q, want %q", line, got, want)
			}
			if got := describeRequest(rule, 8080, cliID, line); !strings.HasPrefix(got, "allowed") {
				t.Errorf("%q from cli: got %q", line, got)
			}
		}
	}
	for path, want := range map[string]string{
		"/shop.Payments/Get": "allowed /shop.Payments", "/shop.Payments/RefundAll": "allowed /shop.Payments",
		"/shop.Payments/Refund": "refused /shop.Payments/Refund", "/shop.payments/Get": "refused", "/shopXPayments/Get": "refused",
	} {
		if got := describeRequest(rule, 9090, webID, "POST "+path); got != want {
			t.Errorf("%q: got %q, want %q", path, got, want)
		}
	}
}

// A call whose requests are not known passes only if every entry of the port admits the caller.
func TestCallsWithoutRequest(t *testing.T) {
	t.Parallel()
	rule := mustParse(t, requestRule+"; 80=anyone; 80 /admin=mesh 10.0.0.0/8")
	web, cli := newCaller(webID), newCaller(cliID)
	for call, want := range map[access.Call]access.Result{
		{Port: 8080, Caller: web}:                                                   access.DependsOnRequest,
		{Port: 8080, Caller: cli}:                                                   access.Allowed,
		{Port: 8080, Caller: web, IsRawTCP: true}:                                   access.Refused,
		{Port: 8080, Caller: cli, IsRawTCP: true}:                                   access.Allowed,
		{Port: 9090, Caller: cli, IsRawTCP: true}:                                   access.Refused,
		{Port: 8080, Caller: web, Method: "PUT", Path: "/", OverridesMethod: true}:  access.Refused,
		{Port: 8080, Caller: cli, Method: "PUT", Path: "/", OverridesMethod: true}:  access.Allowed,
		{Port: 80, Caller: web, Method: "PUT", Path: "/", OverridesMethod: true}:    access.Allowed,
		{Port: 80, Caller: newCaller("192.0.2.1"), Method: "GET", Path: "/healthz"}: access.Refused,
		{Port: 80, Caller: newCaller("10.0.0.1")}:                                   access.Allowed,
	} {
		call.TrustDomain = trustDomain
		if got := rule.Decide(call).Result; got != want {
			t.Errorf("%+v: got %d, want %d", call, got, want)
		}
	}
}

func TestEntryIntersect(t *testing.T) {
	t.Parallel()
	for _, tt := range [][3]string{
		{"80=mesh; 80 /a=ns/a/sa/b", "80=ns/a/sa/*", "80=ns/a/sa/*; 80 /a=ns/a/sa/b"},
		{"80=ns/a/sa/*", "80=mesh; 80 /a=none", "80=ns/a/sa/*; 80 /a=none"},
		{"80=mesh; 80 /a=ns/a/sa/*", "80=anyone; 80 /a=ns/a/sa/b", "80=mesh; 80 /a=ns/a/sa/b"},
		{"80=mesh; 80 /a=none", "80=mesh; 80 /b=ns/a/sa/b", "80=ns/a/sa/b; 80 /a=none"},
	} {
		if got := mustParse(t, tt[0])[0].Intersect(mustParse(t, tt[1])[0]).String(); got != tt[2] {
			t.Errorf("%q and %q: got %q, want %q", tt[0], tt[1], got, tt[2])
		}
	}
}

func TestMethodOverrideHeaders(t *testing.T) {
	t.Parallel()
	got := access.MethodOverrideHeaders()
	for _, name := range []string{"x-http-method-override", "x_http-method_override", "x-http-method", "x_method_override"} {
		if !slices.Contains(got, name) {
			t.Errorf("%s is missing in %v", name, got)
		}
	}
}

// OverridesMethod knows every spelling, and does not allocate for a usual request.
func TestOverridesMethod(t *testing.T) {
	for _, name := range append(access.MethodOverrideHeaders(), access.UpgradeHeader) {
		if !access.OverridesMethod("POST", map[string]string{name: ""}) {
			t.Errorf("%s does not override the method", name)
		}
	}
	usual := map[string]string{"x-http": "", access.UpgradeHeader: "websocket"}
	if n := testing.AllocsPerRun(1000, func() {
		if access.OverridesMethod("GET", usual) {
			t.Fatalf("%v overrides the method", usual)
		}
	}); n > 0 {
		t.Errorf("got %v allocations", n)
	}
}
