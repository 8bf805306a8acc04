package node

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/explaintest"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// failureCase is a deliberately caused failure.
type failureCase struct {
	name         string
	make         func(*testing.T)
	caller, call string
	// cause and fix are patterns for the first line of `registrar explain`. They only identify the finding, because
	// package tests assert its wording. The groups of fix capture what the user types.
	cause, fix string
	// follow applies the fix, and returns the call that should then work and its expected result.
	follow func(t *testing.T, typed []string) (call, answer string)
}

// The first line of `registrar explain` names the cause of each failure, and the fix that it suggests repairs the
// call.
func TestExplain(t *testing.T) {
	// The registrar must not repair a capture before the test has asked it for an explanation.
	n := startNode(t, node.Options{RegistrarFlags: []string{"--sweep-interval=1h"}})
	pods := map[string]*node.Pod{}
	add := func(t *testing.T, name string, annotations map[string]string, listen ...string) {
		t.Helper()
		spec := node.PodSpec{Name: name, Annotations: annotations}
		if len(listen) > 0 {
			spec.Servers = []node.Server{{Container: "app", Listen: listen}}
		}
		if name == "till" {
			spec.Namespace = "shop"
		}
		pods[name] = addPod(t, n, spec)
	}
	const ports = "endpoint.aether.io/ports"
	for name, listen := range map[string][]string{
		"payments 8080,9090=h2": {"http:8080", "h2:9090"}, "till 8080": {"http:8080"}, "db 5432=tcp": {"tcp:5432"}, "web 8080": {"http:8080", "http:80"},
		"idle 8080": nil, "hidden 8080": {"http:8080,bind=127.0.0.2"}, "grpc 9090": {"h2:9090"}, "late 8080": {"http:8080", "http:7777"},
		"client none": nil, "proxy none": nil, "flushed none": nil, "down none": nil,
	} {
		name, advertised, _ := strings.Cut(name, " ")
		add(t, name, map[string]string{ports: advertised}, listen...)
	}
	const excludePorts, excludeRanges = "capture.aether.io/exclude-outbound-ports", "capture.aether.io/exclude-outbound-ip-ranges"
	add(t, "port", map[string]string{ports: "none", excludePorts: "3306,9090"})
	add(t, "range", map[string]string{ports: "none", excludeRanges: "198.18.0.0/15"})
	add(t, "resolver", map[string]string{ports: "none", excludePorts: "53"})
	waitHealthy(t, n, 9090, 1)

	// recreate recreates a pod with this annotation value, or without the annotation.
	recreate := func(t *testing.T, name, key, value string) {
		t.Helper()
		spec := pods[name].Spec
		removePod(t, pods[name])
		annotations := maps.Clone(spec.Annotations)
		if annotations[key] = value; value == "" {
			delete(annotations, key)
		}
		var listen []string
		for _, s := range spec.Servers {
			listen = s.Listen
		}
		add(t, name, annotations, listen...)
	}
	const payments, reached = "payments.aether.internal:9090", "200 payments:9090"
	annotate := func(call, answer string) func(*testing.T, []string) (string, string) {
		return func(t *testing.T, typed []string) (string, string) {
			t.Helper()
			recreate(t, typed[0], typed[1], typed[2])
			return call, answer
		}
	}
	callOther := func(answer string) func(*testing.T, []string) (string, string) {
		return func(_ *testing.T, typed []string) (string, string) { return typed[0], answer }
	}
	exclude := func(pod, key, value string) func(*testing.T, []string) (string, string) {
		return func(t *testing.T, _ []string) (string, string) {
			t.Helper()
			recreate(t, pod, key, value)
			return payments, reached
		}
	}
	listen := func(pod string) func(*testing.T, []string) (string, string) {
		return func(t *testing.T, typed []string) (string, string) {
			t.Helper()
			for _, server := range pods[pod].Servers() {
				if err := server.Stop(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			startServer(t, pods[pod], "right", "http:8080,bind="+typed[0])
			return pod + ".aether.internal:8080", "200 " + pod + ":8080"
		}
	}
	const giveAnnotation = `annotate default/(\S+) with (\S+): "(\S+)" and recreate it`
	for _, f := range []failureCase{
		{
			name: "unknown name", call: "paymints.aether.internal:9090",
			cause: "paymints.aether.internal does not match", fix: "`registrar (status)`",
			follow: func(t *testing.T, typed []string) (string, string) {
				t.Helper()
				out, err := exec.CommandContext(t.Context(), n.Binary("registrar"), typed...).Output()
				if err != nil || !strings.Contains(string(out), "payments.aether.internal") {
					t.Errorf("%v: %s", err, out)
				}
				return payments, reached
			},
		},
		{
			name: "name of another namespace", call: "till.aether.internal:8080",
			cause: "till.aether.internal does not match", fix: `call (\S+)$`, follow: callOther("200 till:8080"),
		},
		{
			name: "name of a Kubernetes Service", call: "till.shop.svc.cluster.local:8080",
			cause: "till.shop.svc.cluster.local is not a mesh hostname", fix: `call (\S+)$`, follow: callOther("200 till:8080"),
		},
		{
			name: "foreign Host", caller: "proxy", call: "www.example.org", cause: "www.example.org is not a mesh hostname", fix: giveAnnotation,
			follow: func(t *testing.T, typed []string) (string, string) {
				t.Helper()
				recreate(t, typed[0], typed[1], typed[2])
				got, err := pods["proxy"].Curl(t.Context(), "-H", "Host: www.example.org", "http://"+payments+"/")
				if err != nil || got.String() != reached {
					t.Errorf("with this Host: %s (%v)", got, err)
				}
				return payments, reached
			},
		},
		{
			name: "port 80", call: "web.aether.internal:80", cause: "not the default port.*default/web", fix: giveAnnotation,
			follow: annotate("web.aether.internal:80", "200 web:80"),
		},
		{
			name: "port not advertised", call: "late.aether.internal:7777", cause: "default/late.*7777.*only 8080", fix: giveAnnotation,
			follow: annotate("late.aether.internal:7777", "200 late:7777"),
		},
		{
			name: "raw TCP without a port", call: "db.aether.internal", cause: "5432.*default/db.*raw TCP",
			fix: `connect to (\S+)`, follow: callOther("hello from db port 5432"),
		},
		{
			name: "nobody listens", call: "idle.aether.internal:8080", cause: "default/idle.*nothing listens on port 8080",
			fix: `listen on .*(0\.0\.0\.0)`, follow: listen("idle"),
		},
		{
			name: "listens at another address", call: "hidden.aether.internal:8080", cause: "127.0.0.2",
			fix: `listen on .*(0\.0\.0\.0)`, follow: listen("hidden"),
		},
		{
			name: "wrong protocol", call: "grpc.aether.internal:9090", cause: "default/grpc.*9090.*HTTP/1.1",
			make: func(t *testing.T) {
				t.Helper()
				if _, err := pods["client"].Get(t.Context(), "-n", "10", "http://grpc.aether.internal:9090/"); err != nil {
					t.Fatal(err)
				}
			},
			fix: `in (\S+) write (\S+) if it answers only HTTP/2`,
			follow: func(t *testing.T, typed []string) (string, string) {
				t.Helper()
				recreate(t, "grpc", typed[0], typed[1])
				return "grpc.aether.internal:9090", "200 grpc:9090"
			},
		},
		{
			name: "port excluded from the capture", caller: "port", call: payments,
			cause: excludePorts + `="3306,9090".*default/port`, fix: "remove 9090",
			follow: exclude("port", excludePorts, "3306"),
		},
		{
			name: "services excluded from the capture", caller: "range", call: payments,
			cause: excludeRanges + `="198.18.0.0/15".*default/range.*default/payments`, fix: "remove this range",
			follow: exclude("range", excludeRanges, ""),
		},
		{
			name: "no mesh names", caller: "resolver", call: payments, cause: "default/resolver cannot resolve",
			fix: "remove port 53", follow: exclude("resolver", excludePorts, ""),
		},
		{
			name: "capture flushed", caller: "flushed", call: payments, cause: "default/flushed.*table inet portolan is missing",
			make: func(t *testing.T) {
				t.Helper()
				inPod(t, pods["flushed"], "nft", "delete", "table", "inet", "portolan")
			},
			fix: "delete the pod", follow: exclude("flushed", excludePorts, ""),
		},
		{
			name: "loopback down", caller: "down", call: payments, cause: "default/down.*the pod's loopback interface is down",
			make: func(t *testing.T) {
				t.Helper()
				inPod(t, pods["down"], "ip", "link", "set", "lo", "down")
			},
			fix: `\((ip link set lo up)\)`,
			follow: func(t *testing.T, typed []string) (string, string) {
				t.Helper()
				inPod(t, pods["down"], strings.Fields(typed[0])...)
				return payments, reached
			},
		},
		{
			name: "Envoy away", call: payments, cause: "no Envoy is connected",
			make: func(t *testing.T) {
				t.Helper()
				if err := n.Envoy.Stop(t.Context()); err != nil {
					t.Fatal(err)
				}
			},
			fix: "start the node's Envoy",
			follow: func(t *testing.T, _ []string) (string, string) {
				t.Helper()
				if err := errors.Join(n.StartEnvoy(t.Context()), n.WaitReady(t.Context())); err != nil {
					t.Fatal(err)
				}
				return payments, reached
			},
		},
		{
			name: "mesh DNS away", call: payments, cause: "mesh DNS is not connected",
			make: func(t *testing.T) {
				t.Helper()
				if err := n.DNS.Stop(t.Context()); err != nil {
					t.Fatal(err)
				}
			},
			fix: "start `registrar dns`",
			follow: func(t *testing.T, _ []string) (string, string) {
				t.Helper()
				if err := n.StartDNS(t.Context()); err != nil {
					t.Fatal(err)
				}
				return payments, reached
			},
		},
	} {
		t.Run(f.name, func(t *testing.T) {
			if f.caller == "" {
				f.caller = "client"
			}
			if f.make != nil {
				f.make(t)
			}
			var verdict string
			var typed []string
			// The registrar notices some failures only after a short delay.
			wait.Within(t, readyTimeout, func() string {
				var works bool
				verdict, works = explainCall(t, n, f.caller, f.call)
				typed = regexp.MustCompile(f.fix).FindStringSubmatch(verdict)
				if works || typed == nil || !regexp.MustCompile(f.cause).MatchString(verdict) {
					return "the verdict is " + verdict
				}
				return ""
			})
			t.Log(verdict)
			call, want := f.follow(t, typed[1:])
			wait.Within(t, readyTimeout, func() string {
				// After failed calls, only a successful call makes the verdict a success again.
				if verdict, works := explainCall(t, n, f.caller, call); !works && !strings.Contains(verdict, repeatCall) {
					return "after the fix: " + verdict
				}
				return ""
			})
			if got := callService(t, pods[f.caller], call); got != want {
				t.Errorf("after the fix %s gets %q from %s, want %q", f.caller, got, call, want)
			}
			awaitVerdict(t, n, f.caller+" "+call, 0, " reaches port ")
		})
	}
}

// fakeKubectl runs the commands of the registrar's pod on this node, and prints Envoy's log: $BIN and
// $LOG.
const fakeKubectl = `#!/bin/sh
case "$*" in
"get nodes"*) echo 'portolan-node True' ;;
"get pod "*) printf 'default/client portolan-node' ;;
*name=portolan-registrar*) echo 'portolan-node registrar-a' ;;
*name=portolan-dataplane*) echo pod/dataplane-a ;;
exec*) shift 7; exec "$BIN/$@" ;;
logs*) cat "$LOG" ;;
*/apis/*) echo '{"items": []}' ;;
esac
`

// installPlugin returns a function that runs the kubectl plugin against the node, and returns its output even if it fails.
func installPlugin(t *testing.T, n *node.Node) func(args ...string) []byte {
	t.Helper()
	dir := scratchDir(t)
	plugin := filepath.Join(dir, "kubectl-portolan")
	must(t, errors.Join(os.WriteFile(filepath.Join(dir, "kubectl"), []byte(fakeKubectl), 0o700), os.Symlink(n.Binary("registrar"), plugin)))
	return func(args ...string) []byte {
		cmd := exec.CommandContext(t.Context(), plugin, args...)
		cmd.Env = append(os.Environ(), "KUBECONFIG="+os.DevNull, "PATH="+dir+":"+os.Getenv("PATH"), "BIN="+filepath.Dir(n.Binary("registrar")), "LOG="+n.Envoy.LogPath)
		out, _ := cmd.CombinedOutput()
		return out
	}
}

// The kubectl plugin shows a call's most recent failures from Envoy's log.
func TestLastFailures(t *testing.T) {
	n := startNode(t, node.Options{})
	addPod(t, n, multiPort("payments-1"))
	client := addClient(t, n, "client")
	waitHealthy(t, n, 8080, 1)
	const call = "payments.aether.internal:7777"
	if got := callService(t, client, call); got != "503" {
		t.Fatalf("%s answers %s", call, got)
	}
	runPlugin := installPlugin(t, n)
	if got, err := client.Curl(t.Context(), "http://payments.aether.internal:8080/status/500"); !strings.HasPrefix(got.String(), "500") {
		t.Fatalf("got %s (%v), want 500", got, err)
	}
	for target, want := range map[string]string{
		call:                            `(?s)^no pod of default/payments advertises port 7777\n.* UTC: GET /: 503, no such port\n`,
		"payments.aether.internal:8080": `^1 of 1 call failed: GET /status/500 returned 500 from payments-1\nnext: check the application`,
	} {
		wait.Within(t, readyTimeout, func() string { // Envoy writes its log every few seconds
			out := runPlugin("explain", "client", target)
			if !regexp.MustCompile(want).Match(out) {
				return string(out)
			}
			t.Logf("%s", out)
			return ""
		})
	}
}

// explainCall returns the verdict that `registrar explain` prints for a call, and whether the call works.
func explainCall(t *testing.T, n *node.Node, pod, call string) (verdict string, works bool) {
	t.Helper()
	verdict, status := runExplain(t, n, pod, call)
	return verdict, status == 0
}

// runExplain returns the verdict and the exit status of `registrar explain`.
func runExplain(t *testing.T, n *node.Node, pod, call string) (verdict string, status int) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), n.Binary("registrar"), "explain", "--verbose", "--admin-socket=/run/portolan/admin.sock", pod, call)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if verdict, _, _ = strings.Cut(explaintest.CutOpening(t, string(out)), "\n"); verdict == "" {
		t.Fatalf("explain %s %s: %v, %s", pod, call, err, stderr.String())
	}
	return verdict, cmd.ProcessState.ExitCode()
}

// repeatCall is in the verdict if the latest calls failed for a cause that is gone.
const repeatCall = "repeat the call"

// awaitVerdict waits until `registrar explain` has this exit status, and its verdict matches the pattern. args
// is the caller and the target.
func awaitVerdict(t *testing.T, n *node.Node, args string, status int, pattern string) {
	t.Helper()
	wait.Within(t, readyTimeout, func() string { return describeWrongVerdict(t, n, args, status, pattern) })
}

func describeWrongVerdict(t *testing.T, n *node.Node, args string, status int, pattern string) string {
	t.Helper()
	pod, call, _ := strings.Cut(args, " ")
	if verdict, got := runExplain(t, n, pod, call); got != status || !regexp.MustCompile(pattern).MatchString(verdict) {
		return fmt.Sprintf("explain %s: exit status %d and %q, want %d and %q", args, got, verdict, status, pattern)
	}
	return ""
}

// callService calls a service, raw TCP on port 5432 and HTTP on all others, and returns the response.
func callService(t *testing.T, p *node.Pod, call string) string {
	t.Helper()
	if strings.HasSuffix(call, ":5432") {
		got, err := p.TCP(t.Context(), call)
		if err != nil {
			t.Fatal(err)
		}
		return got.Banner
	}
	got, err := p.Curl(t.Context(), "http://"+call+"/")
	if err != nil {
		t.Fatal(err)
	}
	return got.String()
}

func inPod(t *testing.T, p *node.Pod, argv ...string) {
	t.Helper()
	if _, err := p.Exec(t.Context(), argv...); err != nil {
		t.Fatal(err)
	}
}
