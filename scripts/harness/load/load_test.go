package load

import (
	"context"
	"fmt"
	"os/exec"
	"runtime"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// recorder records the failures of a test instead of failing it.
type recorder struct {
	testing.TB

	failures []string
}

func (r *recorder) Errorf(format string, args ...any) {
	r.failures = append(r.failures, fmt.Sprintf(format, args...))
}

func (r *recorder) Fatalf(format string, args ...any) {
	r.Errorf(format, args...)
	runtime.Goexit()
}

// recordFailures returns the messages with which run fails its test.
func recordFailures(t *testing.T, run func(testing.TB)) string {
	t.Helper()
	r, done := &recorder{TB: t}, make(chan struct{})
	go func() {
		defer close(done)
		run(r)
	}()
	<-done
	return strings.Join(r.failures, "\n")
}

// scriptPod runs a shell script in place of podserver.
type scriptPod string

func (scriptPod) PodName() string { return "client" }

func (p scriptPod) PodserverCommand(ctx context.Context, args ...string) *exec.Cmd {
	return exec.CommandContext(ctx, "sh", append([]string{"-c", string(p), "podserver"}, args...)...)
}

// printAtEOF returns a pod whose client prints these lines when its standard input is closed.
func printAtEOF(lines ...string) scriptPod {
	return scriptPod("cat; echo '" + strings.Join(lines, "\n") + "'")
}

const (
	answered = `{"kind": "tcp", "pod": "a", "port": 80, "outcome": "answered"}`
	refused  = `{"kind": "tcp", "outcome": "refused", "error": "connection refused"}`
)

// Stop accepts exactly what Want describes, and reports everything else.
func TestStop(t *testing.T) {
	t.Parallel()
	twoPods := printAtEOF(`{"requests": 3, "answers": {"200 a:80": 2, "200 b:90": 1}}`)
	twoFailures := printAtEOF(`{"requests": 3, "answers": {"200 a:80": 1, "503": 2}}`)
	for _, tt := range []struct {
		name    string
		pod     scriptPod
		want    Want
		failure string
	}{
		{"successful requests", twoPods, Want{}, ""},
		{"successful calls", printAtEOF(answered, answered), Want{From: []string{"a:80"}, MinCalls: 2}, ""},
		{"failed requests", twoFailures, Want{}, `2 of 3 calls got "503", want at most 0`},
		{"a failed call", printAtEOF(answered, refused), Want{}, "connection refused"},
		{"a pod's error", printAtEOF(`{"requests": 1, "answers": {"500 a:80": 1}}`), Want{}, `got "500 a:80"`},
		{"a 200 without a pod", printAtEOF(`{"requests": 1, "answers": {"200": 1}}`), Want{}, `got "200"`},
		{"a call without a pod", printAtEOF(`{"outcome": "answered"}`), Want{}, `got "200 "`},
		{"at the tolerance", twoFailures, Want{Failures: map[string]int{"503": 2}}, ""},
		{"above the tolerance", twoFailures, Want{Failures: map[string]int{"503": 1}}, "want at most 1"},
		{"another failure's tolerance", twoFailures, Want{Failures: map[string]int{"500": Unlimited}}, `got "503"`},
		{"a tolerated outcome", printAtEOF(refused, answered), Want{Failures: map[string]int{"refused": 1}}, ""},
		{"any failure", twoFailures, Want{AnyFailure: true}, ""},
		{"no request", printAtEOF(`{"requests": 0, "answers": {}}`), Want{}, "made 0 calls, want at least 1"},
		{"no output", "cat", Want{AnyFailure: true}, "made 0 calls, want at least 1"},
		{"too few calls", twoPods, Want{MinCalls: 4}, "made 3 calls, want at least 4"},
		{"all servers", twoPods, Want{From: []string{"a:*", "*:90"}}, ""},
		{"a wrong server", twoPods, Want{From: []string{"*:80"}, AnyFailure: true}, `got "200 b:90"`},
		{"a silent server", twoPods, Want{From: []string{"*", "c:80"}}, `no response came from "c:80"`},
		{"other output", printAtEOF(answered, "{}"), Want{}, "want a call or a tally"},
		{"a truncated line", printAtEOF(answered) + `; printf '{"kind'`, Want{}, "unexpected end of JSON"},
		{"a failed command", twoPods + "; echo broken >&2; exit 3", Want{}, "exit status 3: broken"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			got := recordFailures(t, func(tb testing.TB) {
				tb.Helper()
				Call(tb, tt.pod).Stop(tb, tt.want)
			})
			if !strings.Contains(got, tt.failure) || tt.failure == "" && got != "" {
				t.Errorf("failed with %q, want %q", got, tt.failure)
			}
		})
	}
}

// Get runs until Stop, unless its arguments limit it.
func TestGet(t *testing.T) {
	t.Parallel()
	const echoArguments = scriptPod(`echo "{\"requests\": 1, \"answers\": {\"200 $*\": 1}}"`)
	for args, want := range map[string]string{
		"-numbered url":    "get -until-eof -numbered url",
		"-n 5 url":         "get -n 5 url",
		"-duration=1s url": "get -duration=1s url",
	} {
		Get(t, echoArguments, strings.Fields(args)...).Stop(t, Want{From: []string{want}})
	}
}

// A running load's calls can be read, except for a line that is still being written.
func TestRunningLoad(t *testing.T) {
	t.Parallel()
	l := Call(t, scriptPod(`printf '%s\n{"outcome":' '`+answered+`'; cat; echo '"reset"}'`))
	wait.Until(t, "the incomplete line", func() bool { return strings.HasSuffix(l.stdout.String(), ":") })
	if got := l.Read(t); len(got.Calls) != 1 || !l.Running() {
		t.Errorf("got %s, running: %t; want one call of a running load", got, l.Running())
	}
	if got := l.Stop(t, Want{Failures: map[string]int{"reset": 1}}); len(got.ListFailed()) != 1 || l.Running() {
		t.Errorf("got %s, running: %t; want one failed call of a stopped load", got, l.Running())
	}
}

// AwaitCalls counts only the calls that follow it.
func TestAwaitCalls(t *testing.T) {
	t.Parallel()
	l := Call(t, scriptPod(`while echo '`+answered+`'; do sleep 0.01; done`))
	l.AwaitCalls(t, 3)
	before := l.Read(t).Requests
	l.AwaitCalls(t, 3)
	l.Read(t).Check(t, Want{MinCalls: before + 3})
}

// AwaitCalls fails with the client's message if the client exits.
func TestEarlyExit(t *testing.T) {
	t.Parallel()
	got := recordFailures(t, func(tb testing.TB) {
		tb.Helper()
		Call(tb, scriptPod("echo invalid target >&2; exit 2")).AwaitCalls(tb, 1)
	})
	if !strings.Contains(got, "invalid target") {
		t.Errorf("failed with %q, want the client's message", got)
	}
}

// A group's busy load does not hide an idle one, and the results are added up.
func TestGroup(t *testing.T) {
	t.Parallel()
	var total Result
	got := recordFailures(t, func(tb testing.TB) {
		tb.Helper()
		total = Group{Call(tb, printAtEOF(answered)), Call(tb, scriptPod("cat"), "idle"), Call(tb, printAtEOF(answered))}.Stop(tb, Want{})
	})
	if want := "client: call idle:\nmade 0 calls, want at least 1"; got != want {
		t.Errorf("failed with %q, want %q", got, want)
	}
	if total.Requests != 2 || total.Answers["200 a:80"] != 2 || len(total.Calls) != 2 {
		t.Errorf("got %+v and %d calls, want two successful calls", total.Tally, len(total.Calls))
	}
}
