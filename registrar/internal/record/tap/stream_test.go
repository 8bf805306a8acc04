package tap

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/portolan-mesh/portolan/registrar/internal/record"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

func watchServer(t *testing.T, h http.Handler, pod string, f Filter, handle func(Event) error) error {
	t.Helper()
	server := httptest.NewServer(h)
	defer server.Close()
	return Client{"tcp", server.Listener.Addr().String()}.Watch(t.Context(), Pod{"shop", pod}, f, handle)
}

// A pod's handler sends only that pod's calls, whichever pod the client names, and sends them before the stream's end.
func TestStream(t *testing.T) {
	t.Parallel()
	r := newRig(record.NodeSelection{})
	var statuses []int
	err := watchServer(t, r.NewPodHandler("a"), "b", Filter{Port: 80, Path: "/x", Failed: true}, func(e Event) error {
		if e.Share == 1 {
			for _, call := range []record.Record{newCall("b", 501), newCall("a", 200), newCall("a", 502)} {
				r.Consume(call)
			}
			r.RemovePod("a", PodRemoved)
		} else if e.Record != nil {
			statuses = append(statuses, e.Record.Request.Status)
		}
		return nil
	})
	if !errors.Is(err, PodRemoved) || len(statuses) != 1 || statuses[0] != 502 {
		t.Errorf("got %v, and then %v", statuses, err)
	}
}

// A Service's port also selects the inbound calls to its target port, unless it has several. It still selects outbound calls.
func TestEitherPortNumber(t *testing.T) {
	t.Parallel()
	for number, want := range map[uint16]string{
		8081: "in 8081; out 8081",
		81:   "using the pod's port 8081, because the Service web maps 81→8081; in 8081; out 81",
		82:   "port 82 is ambiguous, because the Service admin maps 82→9092 and the Service web maps 82→8082: pass the pod's port, 8082 or 9092; out 82",
	} {
		r := newRig(record.NodeSelection{})
		var got []string
		err := watchServer(t, r.NewPodHandler("a"), "a", Filter{Port: number}, func(e Event) error {
			switch {
			case e.Note != "":
				got = append(got, e.Note)
			case e.Record != nil:
				got = append(got, fmt.Sprint(e.Record.Direction, " ", e.Record.Port))
			case e.Share == 1:
				for _, called := range []uint16{8081, 8082} {
					r.Consume(record.Record{Attachment: "a", Direction: record.Inbound, Port: called})
				}
				for _, called := range []uint16{81, 82, 8081} {
					r.Consume(record.Record{Attachment: "a", Direction: record.Outbound, Port: called})
				}
				r.RemovePod("a", PodRemoved)
			}
			return nil
		})
		if !errors.Is(err, PodRemoved) || strings.Join(got, "; ") != want {
			t.Errorf("port %d: got %q, and then %v", number, got, err)
		}
	}
}

// A client gets no event unless Envoy records the pod.
func TestRefusals(t *testing.T) {
	t.Parallel()
	r := newRig(record.NodeSelection{})
	r.cfg.AwaitEnvoy = func(context.Context) error { return errors.New("no Envoy") }
	for pod, want := range map[string]string{"a": "no Envoy", "c": errNoPod.Error()} {
		err := watchServer(t, http.HandlerFunc(r.ServeNode), pod, Filter{}, func(Event) error { return errors.New("got an event") })
		if err.Error() != want {
			t.Errorf("%s: got %v, want %s", pod, err, want)
		}
	}
}

// The requests that a web page or a forged URL can cause are refused.
func TestForgedRequests(t *testing.T) {
	t.Parallel()
	for name, edit := range map[string]func(*http.Request){
		"GET":        func(r *http.Request) { r.Method = http.MethodGet },
		"no header":  func(r *http.Request) { r.Header.Del(protocolHeader) },
		"other host": func(r *http.Request) { r.Host = "localhost:15006" },
		"body":       func(r *http.Request) { r.ContentLength = -1 },
	} {
		request, response := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+requestHost+Path, nil), httptest.NewRecorder()
		request.Header.Set(protocolHeader, protocolVersion)
		edit(request)
		if newRig(record.NodeSelection{}).NewPodHandler("a").ServeHTTP(response, request); response.Code != http.StatusForbidden {
			t.Errorf("%s: status %d", name, response.Code)
		}
	}
}

// The client neither mistakes an application for the registrar, nor passes on its control characters.
func TestOtherServers(t *testing.T) {
	t.Parallel()
	const marked = " X\r\nPortolan-Tap: 1\r\n\r\n"
	for response, want := range map[string]string{
		"HTTP/1.1 200 OK\r\n\r\n{\"share\":1}\n":                 ErrOtherServer.Error(),
		"HTTP/1.1 307 Moved\r\nLocation: /other\r\n\r\n":         ErrOtherServer.Error(),
		"-ERR unknown command\r\n":                               ErrOtherServer.Error(),
		"HTTP/1.1 503" + marked + "a\x1b[2J\n":                   "a%1B[2J",
		"HTTP/1.1 200" + marked + `{"end":"a\nb"}`:               "a%0Ab",
		"HTTP/1.1 200" + marked + `{"share":2}`:                  "the stream broke off: invalid event",
		"HTTP/1.1 200" + marked:                                  "the stream broke off: unexpected EOF",
		"HTTP/1.1 200" + marked + strings.Repeat("a", maxLine+1): "the stream broke off: bufio.Scanner: token too long",
	} {
		err := watchServer(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if conn, _, err := http.NewResponseController(w).Hijack(); err == nil {
				_, _ = io.WriteString(conn, response)
				_ = conn.Close()
			}
		}), "a", Filter{}, func(Event) error { return errors.New("got an event") })
		if err.Error() != want {
			t.Errorf("%.50q: got %v, want %s", response, err, want)
		}
	}
}

// Whatever the server sends, a record is one printable line, and belongs to the watched pod.
func FuzzReadEvents(f *testing.F) {
	const party = `{"namespace":"\u001b","service":"\n","pod":"other","identity":"\u009b","address":"\u202e"}`
	f.Add([]byte(`{"record":{"direction":"\r","source":` + party + `,"destination":` + party + `,"dialed":"\u0007","failure":"\b","reason":"\t",` +
		`"request":{"version":"\n","method":"\n","path":"/` + "\xff" + `\n","route":"\n","traceparent":"\n","grpcStatus":-1}}}`))
	f.Add([]byte(`{"share":0.5}` + "\n" + `{"record":{"direction":"in","failure":"\n"}}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		_ = readEvents(bytes.NewReader(data), Pod{"shop", "a"}, func(e Event) error {
			if e.Record == nil {
				return nil
			}
			raw, _ := json.Marshal(e.Record)
			text := FormatRecord(*e.Record, time.UTC) + string(raw)
			if !utf8.ValidString(text) || strings.ContainsFunc(text, func(c rune) bool { return !unicode.IsPrint(c) }) || e.Record.Local().Pod != "a" {
				t.Errorf("got %q", text)
			}
			return nil
		})
	})
}

// A valid filter survives the trip to the server.
func FuzzParseFilter(f *testing.F) {
	f.Add("port=80&path=/a&failed=true")
	f.Add("port=0")
	f.Add("slowerThan=1.5s")
	f.Fuzz(func(t *testing.T, text string) {
		query, _ := url.ParseQuery(text)
		if filter, err := parseFilter(query); err == nil {
			if again, err := parseFilter(filter.encode()); err != nil || again != filter {
				t.Errorf("%+v became %+v (%v)", filter, again, err)
			}
		}
	})
}

// A path selects whole segments. Neither a path nor a threshold selects a raw TCP connection.
func TestFilter(t *testing.T) {
	t.Parallel()
	call := record.Record{Port: 80, Duration: time.Second, Request: &record.Request{Path: "/orders/1"}}
	for f, want := range map[Filter]bool{
		{}: true, {Port: 80}: true, {Port: 81}: false, {Failed: true}: false, {SlowerThan: time.Second - 1}: true, {SlowerThan: time.Second}: false,
		{Path: "/"}: true, {Path: "/orders"}: true, {Path: "/orders/"}: true, {Path: "/orders/1"}: true, {Path: "/order"}: false,
		{Path: "/*"}: true, {Path: "/*/1"}: true, {Path: "/*/2"}: false, {Path: "/orders/1/*"}: false,
	} {
		if f.matches(&call) != want || (f.Path != "" || f.SlowerThan > 0) && f.matches(&record.Record{Duration: time.Hour}) {
			t.Errorf("%+v: want %t", f, want)
		}
	}
}

// A line names the parties as far as they are known.
func TestFormatRecord(t *testing.T) {
	t.Parallel()
	web, local := record.Party{Namespace: "shop", Service: "web"}, record.Party{Namespace: "shop", Service: "payments", Pod: "payments-0"}
	for want, r := range map[string]record.Record{
		"in shop/web -> payments-0:8080 GET /admin 403 not allowed 1ms": {
			Direction: record.Inbound, Source: web, Destination: local, Port: 8080, Reason: outcome.ReasonNotAllowed, Duration: time.Millisecond,
			Request: &record.Request{Method: "GET", Path: "/admin", Status: 403},
		},
		`out payments-0 -> shop/web:80 gRPC /a.B/C Internal 1.5s route="shop/canary"`: {
			Direction: record.Outbound, Source: local, Destination: web, Port: 80, Failure: outcome.ServerError, Duration: 1500 * time.Millisecond,
			Request: &record.Request{Path: "/a.B/C", Status: 200, IsGRPC: true, GRPCStatus: new(13), Route: "shop/canary"},
		},
		"in shop/web -> payments-0:8080 GET / 200 2s (injected delay)": {
			Direction: record.Inbound, Source: web, Destination: local, Port: 8080, Duration: 2 * time.Second,
			Request: &record.Request{Method: "GET", Path: "/", Status: 200, InjectedDelay: true},
		},
		"out payments-0 -> nope:80 GET / - no response <1ms": {
			Direction: record.Outbound, Source: local, Dialed: "nope:80", Failure: outcome.NoResponse, Request: &record.Request{Method: "GET", Path: "/"},
		},
		"out payments-0 -> [fd00::1]:5432 TCP pod not reached <1ms": {
			Direction: record.Outbound, Source: local, Destination: record.Party{Address: "fd00::1"}, Port: 5432, Failure: outcome.PodNotReached,
		},
	} {
		if got := FormatRecord(r, time.UTC); got != "00:00:00.000 "+want {
			t.Errorf("got %s\nwant %s", got, want)
		}
	}
}
