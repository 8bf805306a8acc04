package wire_test

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// serveDescriptions responds with the target, the content types and the body of each request. The response has the content types
// that the query lists.
func (p callPath) serveDescriptions() {
	p.Helper()
	p.server.ServeHTTP(p, ":8080", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		w.Header()["Content-Type"] = r.URL.Query()["type"]
		_, _ = fmt.Fprintf(w, "%s %v %s", r.RequestURI, r.Header["Content-Type"], body)
	}))
}

// Equal values of Content-Type become one in both directions. Different values stay.
func TestWireRepeatedContentType(t *testing.T) {
	t.Parallel()
	forEachCallPath(t, listCallRoutes(), func(p callPath) {
		p.serveDescriptions()
		for types, want := range map[string]string{"a/json a/json": "a/json", "a/b a/b a/b": "a/b", "a/b a/c": "a/b,a/c"} {
			target := "/?type=" + strings.ReplaceAll(types, " ", "&type=")
			got := p.dial().exchange("POST "+target, "Content-Type: "+strings.ReplaceAll(types, " ", "\r\nContent-Type: ")+"\r\n"+formatBody("{}"))
			if got.body != target+" ["+want+"] {}" || !slices.Equal(got.header["Content-Type"], []string{want}) {
				p.Errorf("%s: the server got %q, and the client %q", types, got.body, got.header["Content-Type"])
			}
		}
	})
}

// A target with bytes above 127 works as any request of a connection, also if it is pipelined or split. A body that looks like
// such a request stays unchanged.
func TestWireUnescapedTarget(t *testing.T) {
	t.Parallel()
	forEachCallPath(t, listCallRoutes(), func(p callPath) {
		p.serveDescriptions()
		const body, want = "GET /ü HTTP/1.1\r\n", "/search?q=m%C3%BCnchen [] GET /ü HTTP/1.1\r\n"
		c, text := p.dial(), p.formatRequest("POST /search?q=münchen", formatBody(body))
		check := func(how string) {
			if got := c.readWhole(http.MethodPost); got.body != want {
				p.Fatalf("%s: got %d %q", how, got.status, got.body)
			}
		}
		for _, how := range []string{"first", "second"} {
			c.send(text)
			check(how)
		}
		c.send(text + text)
		check("before a pipelined request")
		check("pipelined")
		for _, at := range []int{strings.Index(text, "ü") + 1, len(text) - len(body)} {
			c.send(text[:at])
			_ = passTimeouts(p.Context())
			c.send(text[at:])
			check(fmt.Sprint("split at ", at))
		}
	})
}

// An upgrade whose request has a body fails, and reaches no server. Other chunked requests pass.
func TestWireUpgradeWithBody(t *testing.T) {
	t.Parallel()
	forEachCallPath(t, listCallRoutes(), func(p callPath) {
		p.serveDescriptions()
		const chunks = "\r\n\r\n2\r\n{}\r\n0\r\n\r\n"
		for _, rest := range []string{formatBody("{}"), "Transfer-Encoding: chunked" + chunks, "transfer-encoding: CHUNKED" + chunks} {
			got := p.dial().exchange("POST /", "Connection: Upgrade\r\nUpgrade: tcp\r\n"+rest)
			if describeResult(got) != "501 "+outcome.ReasonBodyOfUpgrade || !strings.HasPrefix(got.body, "portolan: ") {
				p.Errorf("%q: got %s %q", rest, describeResult(got), got.body)
			}
		}
		for _, headers := range []string{"", "Connection: close\r\n", "Connection: Upgrade\r\nUpgrade: h2c\r\n"} {
			got := p.dial().exchange("POST /", headers+"Transfer-Encoding: chunked"+chunks)
			if got.body != "/ [] {}" {
				p.Errorf("%q: got %s %q", headers, describeResult(got), got.body)
			}
		}
	})
}
