package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/programtest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// An argument of serve is parsed into one server, or rejected with the reason.
func TestParseListenSpec(t *testing.T) {
	t.Parallel()
	tests := []struct {
		name    string
		arg     string
		want    listenSpec
		wantErr string
	}{
		{name: "http", arg: "http:8080", want: listenSpec{protocol: port.HTTP, number: 8080}},
		{name: "alias", arg: "grpc:9090", want: listenSpec{protocol: port.H2, number: 9090}},
		{
			name: "late, on loopback", arg: "tcp:5432,delay=3s,bind=127.0.0.1",
			want: listenSpec{protocol: port.TCP, number: 5432, delay: 3 * time.Second, bind: "127.0.0.1"},
		},
		{name: "IPv6 only", arg: "http:8080,bind=::,v6only", want: listenSpec{protocol: port.HTTP, number: 8080, bind: "::", v6only: true}},
		{name: "no protocol", arg: "8080", wantErr: `"8080": want protocol:port`},
		{name: "unknown protocol", arg: "udp:53", wantErr: `unknown protocol "udp"`},
		{name: "bad port", arg: "http:0", wantErr: `port "0": must not be 0`},
		{name: "bad delay", arg: "http:80,delay=soon", wantErr: `invalid duration "soon"`},
		{name: "bad percentage", arg: "http:80,fail=101", wantErr: `fail=101: want a percentage`},
		{name: "unknown option", arg: "http:80,tls=yes", wantErr: `unknown option "tls"`},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got, err := parseListenSpec(tt.arg)
			if tt.wantErr != "" {
				if err == nil || !strings.Contains(err.Error(), tt.wantErr) {
					t.Fatalf("parseListenSpec(%q) = %v, want an error with %q", tt.arg, err, tt.wantErr)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(tt.want, got, cmp.AllowUnexported(listenSpec{})); diff != "" {
				t.Errorf("parseListenSpec(%q) (-want +got):\n%s", tt.arg, diff)
			}
		})
	}
}

// A server fails an exact share of its requests, and a server that needs it fails the same requests.
func TestFailures(t *testing.T) {
	t.Parallel()
	loopback, ports := freeAddress(t)
	startServers(t, "http:"+ports[0]+",fail=3,bind="+loopback, "http:"+ports[1]+",needs=http://"+loopback+":"+ports[0]+"/,bind="+loopback)
	for _, number := range ports[:2] {
		var stdout bytes.Buffer
		code := run(t.Context(), []string{"get", "-n", "100", "http://" + loopback + ":" + number + "/"}, &stdout, io.Discard)
		if code != 0 || !strings.Contains(stdout.String(), `{"200 p1:`+number+`":97,"500":3}`) {
			t.Errorf("exit %d: %s", code, &stdout)
		}
	}
}

// Each client command reports which pod and port responded, for every port protocol.
func TestServersAndClients(t *testing.T) {
	t.Parallel()
	loopback, ports := freeAddress(t)
	http, h2, tcp := loopback+":"+ports[0], loopback+":"+ports[1], loopback+":"+ports[2]
	startServers(t, "http:"+ports[0]+",bind="+loopback, "h2:"+ports[1]+",bind="+loopback, "tcp:"+ports[2]+",bind="+loopback)

	tests := []struct {
		name string
		args []string
		want []string
	}{
		{name: "http/1.1", args: []string{"get", "-n", "3", "http://" + http + "/"}, want: []string{`"200 p1:` + ports[0] + `":3`}},
		{
			name: "reach, where only the right protocol gets a response",
			args: []string{"reach", "http://" + http + "/", "http://" + tcp + "/", "tcp://" + tcp + "/hello"},
			want: []string{`"port":` + ports[0] + `},{"pod":"","port":0,"error":"`, `"port":` + ports[2] + `}]`},
		},
		{name: "reach waits for an expected call", args: []string{"reach", "-expect=1", "-timeout=1ns", "http://" + http + "/"}, want: []string{`[{"pod":"p1"`}},
		{name: "h2c on an http port", args: []string{"get", "-h2", "http://" + http + "/"}, want: []string{`"200 p1:` + ports[0] + `":1`}},
		{name: "another address", args: []string{"get", "-dial", http, "http://nowhere.test/"}, want: []string{`"200 p1:` + ports[0] + `":1`}},
		{name: "a status", args: []string{"get", "http://" + http + "/status/418"}, want: []string{`"418 p1:` + ports[0] + `":1`}},
		{name: "h2c on an h2 port", args: []string{"get", "-h2", "http://" + h2 + "/"}, want: []string{`"200 p1:` + ports[1] + `":1`}},
		{name: "http/1.1 on an h2 port fails", args: []string{"get", "http://" + h2 + "/"}, want: []string{`"error: `}},
		{
			name: "grpc", args: []string{"grpc", h2},
			want: []string{`"code":"OK"`, `"health":"SERVING"`, `"pod":"p1"`, `"port":` + ports[1], `"authority":"` + h2 + `"`},
		},
		{
			name: "tcp", args: []string{"tcp", tcp, "abc"},
			want: []string{`"banner":"hello from p1 port ` + ports[2] + `"`, `"echo":"abc"`},
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			var stdout, stderr bytes.Buffer
			if code := run(t.Context(), tt.args, &stdout, &stderr); code != 0 {
				t.Fatalf("exit %d: %s", code, &stderr)
			}
			for _, want := range tt.want {
				if !strings.Contains(stdout.String(), want) {
					t.Errorf("printed %s, want it to contain %s", &stdout, want)
				}
			}
		})
	}
}

// For each kind of call, the call command reports the pod, port and version that responded.
func TestCall(t *testing.T) {
	t.Parallel()
	loopback, ports := freeAddress(t)
	startServers(t, "-version=v2", "http:"+ports[0]+",bind="+loopback, "tcp:"+ports[1]+",bind="+loopback)
	http, tcp := loopback+":"+ports[0]+"?rate=100&calls=20", loopback+":"+ports[1]+"?rate=100&calls=20"
	args := []string{"call", "-duration=3s", "http://" + http, "post://" + http, "grpc://" + http, "grpc://" + http + "&hold=150ms", "tcp://" + tcp, "tcp://" + tcp + "&hold=1h"}
	var stdout, stderr bytes.Buffer
	if code := run(t.Context(), args, &stdout, &stderr); code != 0 {
		t.Fatalf("exit %d: %s", code, &stderr)
	}
	kinds := make(map[string]int)
	for line := range strings.Lines(stdout.String()) {
		var got answer.Call
		if err := json.Unmarshal([]byte(line), &got); err != nil {
			t.Fatalf("%v: %s", err, line)
		}
		if got.Outcome != answer.Answered || got.Origin != (answer.Origin{Pod: "p1", Version: "v2", Port: got.Asked}) {
			t.Errorf("got %s", line)
		}
		kinds[got.Kind]++
	}
	for _, kind := range []string{"http", "post", "grpc", "grpc stream", "tcp", "tcp held"} {
		if kinds[kind] == 0 {
			t.Errorf("no call is %s: %v", kind, kinds)
		}
	}
}

// A server with a delay refuses connections until the delay has passed.
func TestServeDelay(t *testing.T) {
	t.Parallel()
	loopback, ports := freeAddress(t)
	startServers(t, "http:"+ports[0]+",bind="+loopback, "http:"+ports[1]+",bind="+loopback+",delay=1h")
	if conn, err := net.Dial("tcp", loopback+":"+ports[1]); err == nil {
		_ = conn.Close()
		t.Errorf("port %s with a delay of an hour accepts connections", ports[1])
	}
}

// With invalid arguments the program exits with 2 and prints what it expects.
func TestUsage(t *testing.T) {
	t.Parallel()
	for _, args := range [][]string{{}, {"dance"}, {"serve"}, {"serve", "8080"}, {"get"}, {"grpc"}, {"call"}, {"call", "udp://x:1?rate=1"}, {"tcp"}, {"reach"}, {"reach", "udp://x:1"}, {"lookup"}, {"lookup", "-type", "Q", "x"}} {
		var stdout, stderr bytes.Buffer
		if code := run(t.Context(), args, &stdout, &stderr); code != 2 || stdout.Len() != 0 {
			t.Errorf("podserver %q: exit %d, printed %q, %q; want exit 2", args, code, &stdout, &stderr)
		}
	}
}

// --help prints to standard output and exits with 0. At the top level it lists the commands with their arguments,
// and for a command it lists the flags.
func TestHelp(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		args []string
		want []string
	}{
		{[]string{"--help"}, []string{"usage: podserver", "\n  serve ", "\n  get ", "\n  grpc ", "\n  call ", "\n  tcp ", "\n  lookup "}},
		{[]string{"-h"}, []string{"usage: podserver"}},
		{[]string{"help"}, []string{"usage: podserver"}},
		{[]string{"serve", "--help"}, []string{"usage: podserver serve [FLAGS] PROTOCOL:PORT", "-name string"}},
		{[]string{"get", "-h"}, []string{"usage: podserver get [FLAGS] URL", "-keepalive"}},
		{[]string{"grpc", "--help"}, []string{"usage: podserver grpc [FLAGS] HOST:PORT", "-timeout"}},
		{[]string{"tcp", "--help"}, []string{"usage: podserver tcp [FLAGS] HOST:PORT", "-client-first"}},
		{[]string{"lookup", "--help"}, []string{"usage: podserver lookup [FLAGS] NAME", "-resolv-conf"}},
	} {
		var stdout, stderr bytes.Buffer
		if code := run(t.Context(), tt.args, &stdout, &stderr); code != 0 || stderr.Len() != 0 {
			t.Errorf("podserver %q: exit %d, %q; want exit 0", tt.args, code, &stderr)
		}
		for _, want := range tt.want {
			if !strings.Contains(stdout.String(), want) {
				t.Errorf("podserver %q: %q is not in\n%s", tt.args, want, &stdout)
			}
		}
	}
}

// freeAddress returns a random loopback address and three ports that are free on it. The ports
// are not ephemeral, so they stay free until the test listens on them.
func freeAddress(t *testing.T) (loopback string, ports []string) {
	t.Helper()
	return programtest.FreeAddress(t, 18080, 18081, 18082).String(), []string{"18080", "18081", "18082"}
}

// startServers runs serve with these arguments, and returns when every server without a delay
// listens.
func startServers(t *testing.T, args ...string) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	reader, writer := io.Pipe()
	wait.LimitPipe(t, reader)
	done := make(chan int, 1)
	var stderr bytes.Buffer
	go func() {
		done <- run(ctx, append([]string{"serve", "--name", "p1"}, args...), writer, &stderr)
		_ = writer.Close()
	}()
	t.Cleanup(func() {
		cancel()
		if code := <-done; code != 0 {
			t.Errorf("serve: exit %d: %s", code, &stderr)
		}
	})
	immediate := 0
	for _, arg := range args {
		if !strings.HasPrefix(arg, "-") && !strings.Contains(arg, "delay") {
			immediate++
		}
	}
	listening := make(chan struct{}, len(args))
	go func() {
		defer close(listening)
		for lines := bufio.NewScanner(reader); lines.Scan(); {
			if strings.Contains(lines.Text(), "msg=listening") {
				listening <- struct{}{}
			}
		}
	}()
	for range immediate {
		if _, ok := <-listening; !ok {
			t.Fatalf("serve ended: %s", &stderr)
		}
	}
}
