package console

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	pagetext "github.com/portolan-mesh/portolan/scripts/harness/page"
)

// An explanation follows the edge from a pod of its caller, by the name that reaches the port. It runs only for an edge
// that the console has seen, and only if the user asks for it.
func TestExplain(t *testing.T) {
	t.Parallel()
	const api = "caller=shop/web&service=shop/api&port=8080"
	for _, tt := range []struct {
		query, header, value string
		status               int
		// call is empty if nothing may run.
		call, text string
	}{
		{api, "Sec-Fetch-Site", "same-origin", 200, "shop/web-1 api.shop.aether.internal:8080", "fails the verdict"},
		{api, "Sec-Fetch-Site", "none", 200, "shop/web-1 api.shop.aether.internal:8080", "failed path 0 of 1"},
		{"caller=shop/default&service=shop/cart&port=80", "", "", 200, "shop/web-1 cart.shop.svc:80", "registrar explain shop/web-1 cart.shop.svc:80"},
		{"caller=shop/default&service=shop/cart&port=8080", "", "", 200, "shop/web-1 cart.shop.svc:80", ""},
		{"caller=shop/web&service=shop/cache&port=6379", "", "", 200, "shop/web-1 [fd00::7]:6379", "explain shop/web-1 '[fd00::7]:6379'"},
		{"caller=shop/web&service=tax@east&port=443", "", "", 200, "shop/web-1 tax.east.aether.internal:443", ""},
		{"caller=shop/web&host=typo.aether.internal", "", "", 200, "shop/web-1 typo.aether.internal", "unknown The explanation failed: no response"},
		{"caller=shop/web&host=--help", "", "", 200, "", "is not a hostname"},
		{"caller=shop/api&service=shop/api&port=8080", "", "", 200, "", "no running pod of shop/api"},
		{"caller=spiffe://east/ns/a/sa/b&service=shop/api&port=8080", "", "", 200, "", "not a pod of this mesh"},
		{"caller=shop/web&service=shop/api&port=22", "", "", 404, "", "has not seen this call"},
		{api, "Sec-Fetch-Site", "cross-site", 403, "", "Explain now"},
		{api, "Sec-Fetch-Site", "same-site", 403, "", "Explain now"},
		{api, "Sec-Purpose", "prefetch", 403, "", "Explain now"},
	} {
		s, call := newTestServer(shopReading(1), shopReading(2)), ""
		s.source.Explain = func(_ context.Context, pod, target string, _ explain.Request) (explain.Answer, error) {
			if call = pod + " " + target; strings.HasPrefix(target, "typo") {
				return explain.Answer{}, errors.New("no response")
			}
			return explain.Answer{Summary: "the verdict", Steps: []explain.Step{{Name: "path", Result: explain.StepFailed, Text: "0 of 1", Fault: "the verdict"}}}, nil
		}
		status, body := getPage(t, s, "/explain?"+tt.query, func(r *http.Request) { r.Header.Set(tt.header, tt.value) })
		if status != tt.status || call != tt.call || !strings.Contains(pagetext.ExtractText(body), tt.text) || strings.Contains(body, "data-live") || strings.Contains(body, "http-equiv") {
			t.Errorf("%+v: status %d, call %q:\n%s", tt, status, call, pagetext.ExtractText(body))
		}
	}
}

// If explain finds that a call works, the page shows plain success only if the edge has no failures.
func TestExplainSuccess(t *testing.T) {
	t.Parallel()
	s := newTestServer(shopReading(1), shopReading(2))
	s.source.Explain = func(context.Context, string, string, explain.Request) (explain.Answer, error) {
		return explain.Answer{Works: true, Summary: "the verdict"}, nil
	}
	checkText(t, s, "/explain?caller=shop/web&service=shop/cache&port=6379", "reaches the verdict")
	checkText(t, s, "/explain?caller=shop/web&service=shop/api&port=9090", "not every call the verdict", "gRPC Unavailable")
}

// The badge is not grey while calls fail, and the steps that passed are folded.
func TestExplainOpensWithFailures(t *testing.T) {
	t.Parallel()
	s := newTestServer(shopReading(1), shopReading(2))
	answer := explain.Answer{Unknown: true, Summary: "the summary", Advice: "the advice", Steps: explain.Steps{
		{Name: "caller", Result: explain.StepPassed, Text: "folded"}, {Name: "rule", Result: explain.StepUnknown, Text: "shown"},
	}}
	s.source.Explain = func(context.Context, string, string, explain.Request) (explain.Answer, error) { return answer, nil }
	const url = "/explain?caller=shop/web&service=shop/api&port=9090"
	checkText(t, s, url, "not every call the summary")
	answer.SomeCallsFailed = true
	checkText(t, s, url, "calls fail the summary Next the advice unknown rule shown passed caller")
	_, body := getPage(t, s, url, func(*http.Request) {})
	if open, folded, _ := strings.Cut(body, "<details>"); strings.Contains(open, "folded") || !strings.Contains(folded, "folded") {
		t.Errorf("the step that passed is not in the details:\n%s", body)
	}
}

// Only the page's own form describes a request. Its text returns only in the form's fields, and as text.
func TestExplainRequest(t *testing.T) {
	t.Parallel()
	const form = "method=post&path=/a%3Fsecret%22%3E%3Cb%3E&headers=X-A:+secret%3C/textarea%3E%3Cb%3E%0D%0A%0D%0Ax-b:2"
	for _, tt := range []struct {
		method, site, query, body string
		status                    int
		want                      string
	}{
		{"POST", "same-origin", "", form, 200, `api.shop.aether.internal:8080 {POST /a?secret"><b> map[x-a:[secret</textarea><b>] x-b:[2]]}`},
		{"GET", "same-origin", "&" + form, "", 200, "api.shop.aether.internal:8080 {  map[]}"},
		{"POST", "cross-site", "", form, 403, ""},
		{"POST", "same-site", "", form, 403, ""},
		{"POST", "same-origin", "", "path=.example.org/", 400, ""},
		{"POST", "same-origin", "", "headers=secret", 400, ""},
		{"POST", "same-origin", "", "method=a+b", 400, ""},
		{"POST", "same-origin", "", "path=/" + strings.Repeat("a", http.DefaultMaxHeaderBytes), 400, ""},
	} {
		s, got := newTestServer(shopReading(1), shopReading(2)), ""
		s.source.Explain = func(_ context.Context, _, target string, request explain.Request) (explain.Answer, error) {
			got = fmt.Sprintf("%s {%s %s %v}", target, request.Method, request.Path, request.Headers)
			return explain.Answer{}, nil
		}
		status, body := getPage(t, s, "/explain?caller=shop/web&service=shop/api&port=8080"+tt.query, func(r *http.Request) {
			r.Method, r.Body = tt.method, io.NopCloser(strings.NewReader(tt.body))
			r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
			r.Header.Set("Sec-Fetch-Site", tt.site)
		})
		outside := regexp.MustCompile(`(?s)<form method="post".*</form>`).ReplaceAllString(body, "")
		if status != tt.status || got != tt.want || strings.Contains(outside, "secret") || strings.Contains(body, `secret"`) || strings.Contains(body, "secret<") && status != 400 {
			t.Errorf("%s %s %.80s: status %d, call %q:\n%s", tt.method, tt.site, tt.body, status, got, body)
		}
	}
}

// The failed requests are dark, and the words that only say where they come from are gray.
func TestExplainEmphasizesFacts(t *testing.T) {
	t.Parallel()
	s := newTestServer(shopReading(1), shopReading(2))
	at := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	answer := explain.Explain(explain.Facts{Missing: []string{"Envoy"}, Failures: []explain.Failure{{Time: at, Method: "GET", Path: "/a", Result: "500"}}})
	answer.Steps = append(answer.Steps, explain.Step{
		TextParts: explain.Line{Before: "1 of 2 succeeded", Aside: " (sampled at noon)"},
		Notes:     []string{"2 times until noon: 503", "1 failed (sampled at random)"},
		NoteParts: []explain.Line{{Before: "2 times ", Aside: "until noon: ", After: "503"}},
	})
	s.source.Explain = func(context.Context, string, string, explain.Request) (explain.Answer, error) { return answer, nil }
	const url = "/explain?caller=shop/web&service=shop/api&port=9090"
	checkText(t, s, url, "in the last hour 2026-01-02 03:04:05 UTC: GET /a: 500", "(sampled at noon)")
	_, body := getPage(t, s, url)
	dark := pagetext.ExtractText(regexp.MustCompile(`<small>.*?</small>|<p class="quiet">.*?</p>`).ReplaceAllString(body, ""))
	for _, want := range []string{"last failures GET /a: 500", "1 of 2 succeeded 2 times 503 1 failed (sampled at random)", "Observed calls the application returned an error"} {
		if !strings.Contains(dark, want) {
			t.Errorf("the dark text lacks %q:\n%s", want, dark)
		}
	}
}
