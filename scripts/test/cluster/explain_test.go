package cluster

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/scripts/harness/checktext"
	"github.com/portolan-mesh/portolan/scripts/harness/explaintest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// runPlugin runs `kubectl portolan` with these arguments, and returns its standard output.
func (c *cluster) runPlugin(t *testing.T, args ...string) (string, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	out, err := c.portolanCommand(ctx, t, explaintest.AddVerbose(checktext.AddVerbose(args))...).Output()
	return explaintest.CutOpening(t, checktext.Unfold(string(out))), err
}

func (c *cluster) portolanCommand(ctx context.Context, t *testing.T, args ...string) *exec.Cmd {
	t.Helper()
	plugin, pathVariable := c.installPlugin(t)
	cmd := c.lab.Command(ctx, append([]string{plugin}, args...)...)
	cmd.Env = append(cmd.Env, pathVariable)
	return cmd
}

// installPlugin writes kubectl-portolan and the administrator's kubectl to a new directory. It returns the plugin's
// path, and an environment variable that puts the directory first in PATH.
func (c *cluster) installPlugin(t *testing.T) (plugin, pathVariable string) {
	t.Helper()
	dir := t.TempDir()
	kubectl := fmt.Sprintf("#!/bin/sh\nexec %q kubectl --kubeconfig=%q \"$@\"\n", filepath.Join(c.lab.Root, "bin/lab/hyperkube"), filepath.Join(c.lab.Dir, "kubeconfig"))
	plugin = filepath.Join(dir, "kubectl-portolan")
	// If another test forked now, its child would hold the script open for writing, and running it would fail with ETXTBSY.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	if err := os.WriteFile(filepath.Join(dir, "kubectl"), []byte(kubectl), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(filepath.Join(c.lab.Root, "bin/registrar"), plugin); err != nil {
		t.Fatal(err)
	}
	return plugin, "PATH=" + dir + ":" + os.Getenv("PATH")
}

// explainCall returns the verdict that `kubectl portolan explain` prints for a call. The error is nil if the
// call works.
func (c *cluster) explainCall(t *testing.T, caller *corev1.Pod, call string) (string, error) {
	t.Helper()
	out, err := c.runPlugin(t, "explain", caller.Namespace+"/"+caller.Name, call)
	verdict, _, _ := strings.Cut(out, "\n")
	return verdict, err
}

// failureCase is a deliberately caused failure.
type failureCase struct {
	name, caller, call string
	make               func(*testing.T)
	// cause and fix are expected in the verdict of `kubectl portolan explain`. fix is a pattern whose group
	// captures what the user types.
	cause, fix string
	// follow applies the fix and returns the call that should then work.
	follow func(t *testing.T, typed string) (call string)
}

// `kubectl portolan explain` names the cause of a failed call, even if it is on another node, and the fix in its
// verdict repairs the call.
func TestExplain(t *testing.T) {
	const namespace, bypassed = "explained", "kube-system"
	const service, ports = "endpoint.aether.io/service", "endpoint.aether.io/ports"
	c := newScenario(t, namespace)
	on2 := func(manifest string) string {
		return strings.Replace(manifest, "\nspec:\n", "\nspec:\n  nodeName: node2\n", 1)
	}
	const probed = `, readinessProbe: {periodSeconds: 1, tcpSocket: {port: 7001}}}`
	unready := strings.Replace(on2(barePod("unready", map[string]string{service: "unready", ports: "8080"})), `"http:8080"]}`, `"http:8080"]`+probed, 1)
	c.apply(t, namespace, strings.Join([]string{
		clients, on2(barePod("late", map[string]string{service: "late", ports: "9099"})),
		on2(barePod("slip", map[string]string{service: "slip", "endpoint.aether.io/port": "9099", "endpoint.aether.io/prots": "9099,8080"})),
		on2(barePod("away", map[string]string{service: "away"})), barePod("plain", nil), unready,
		strings.Replace(on2(barePod("grpc", map[string]string{service: "grpc", ports: "8080"})), "http:8080", "h2:8080", 1),
	}, "---\n"))
	inBypassed := barePod("outcast", map[string]string{service: "outcast", ports: "8080"})
	c.apply(t, bypassed, inBypassed)
	t.Cleanup(func() {
		if _, err := c.kubectlInput(context.WithoutCancel(t.Context()), "", "-n", bypassed, "delete", "pod", "outcast"); err != nil {
			t.Error(err)
		}
	})
	callers := map[string]*corev1.Pod{"plain": &c.awaitPods(t, namespace, "app=plain", 1)[0]}
	clients := c.awaitPods(t, namespace, "app=client", nodes)
	for i := range clients {
		callers[clients[i].Spec.NodeName] = &clients[i]
	}
	for _, app := range []string{"late", "slip", "away", "grpc"} {
		c.awaitPods(t, namespace, "app="+app, 1)
	}

	typeIt := func(t *testing.T, command string) string {
		t.Helper()
		return c.kubectl(t, strings.Fields(strings.TrimPrefix(command, "kubectl "))...)
	}
	const late = "late." + namespace + ":8080"
	var stopped int // PID of the registrar on node2
	for _, f := range []failureCase{
		{
			name: "port not advertised", caller: "node1", call: late, cause: "no pod of explained/late advertises port 8080, only 9099", fix: `annotate its pods: (kubectl .*)$`,
			follow: func(t *testing.T, typed string) string {
				t.Helper()
				typeIt(t, typed)
				return late
			},
		},
		{
			name: "caller outside the mesh", caller: "plain", call: late, cause: "explained/plain cannot call the mesh: no port annotation", fix: `to add it to the mesh: (kubectl .*)$`,
			follow: func(t *testing.T, typed string) string {
				t.Helper()
				typeIt(t, typed)
				return late
			},
		},
		{
			name: "annotation typo", caller: "node1", call: "slip." + namespace + ":8080",
			cause: "explained/slip: the mesh ignores the unknown annotation endpoint.aether.io/prots", fix: `write (\S+)$`,
			follow: func(t *testing.T, typed string) string {
				t.Helper()
				c.kubectl(t, "-n", namespace, "annotate", "pod", "slip", typed+"=9099,8080", "endpoint.aether.io/prots-")
				return "slip." + namespace + ":8080"
			},
		},
		{
			name: "not ready", caller: "node1", call: "unready." + namespace + ":8080", cause: "explained/unready: the pod is not Ready", fix: `check its events: (kubectl .*)$`,
			follow: func(t *testing.T, typed string) string {
				t.Helper()
				if out := typeIt(t, typed); !strings.Contains(out, "Readiness probe failed") || !strings.Contains(out, ":7001") {
					t.Errorf("%s does not say why:\n%s", typed, out)
				}
				pods, err := c.listPods(t.Context(), namespace, "app=unready")
				if err != nil || len(pods) != 1 {
					t.Fatalf("%v, %v", pods, err)
				}
				probed := c.inPod(t.Context(), &pods[0], "serve", "http:7001") // until the test ends
				if err := probed.Start(); err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { _ = probed.Wait() }) // the error only reports the canceled context
				return "unready." + namespace + ":8080"
			},
		},
		{
			name: "wrong protocol on the other node", caller: "node1", call: "grpc." + namespace + ":8080",
			make: func(t *testing.T) {
				t.Helper()
				c.awaitServing(t, namespace, "grpc", 1)
				c.sendRequests(t, callers["node1"], "-n", "10", "http://grpc."+namespace+".aether.internal:8080/")
			},
			cause: "explained/grpc: port 8080 has not responded to any HTTP/1.1 request", fix: `write (8080=h2) if it answers only HTTP/2`,
			follow: func(t *testing.T, typed string) string {
				t.Helper()
				c.kubectl(t, "-n", namespace, "annotate", "--overwrite", "pod", "grpc", ports+"="+typed)
				return "grpc." + namespace + ":8080"
			},
		},
		{
			name: "bypassed namespace", caller: "node2", call: "outcast." + bypassed + ":8080",
			cause: "kube-system/outcast: it is not in the mesh: namespace kube-system is bypassed", fix: `run the pod in (another namespace)`,
			follow: func(t *testing.T, _ string) string {
				t.Helper()
				c.apply(t, namespace, inBypassed)
				return "outcast." + namespace + ":8080"
			},
		},
		{
			name: "certificate missing", caller: "fresh", call: late,
			make: func(t *testing.T) {
				t.Helper()
				scale := func(ctx context.Context, replicas string) {
					if _, err := c.kubectlInput(ctx, "", "-n", meshNamespace, "scale", "deployment/portolan-signer", "--replicas="+replicas); err != nil {
						t.Error(err)
					}
				}
				scale(t.Context(), "0")
				t.Cleanup(func() { scale(context.WithoutCancel(t.Context()), "2") }) // in case the test fails first
				wait.Within(t, waitTimeout, func() string {
					signers, err := c.listPods(t.Context(), meshNamespace, "app.kubernetes.io/name=portolan-signer")
					if err != nil || len(signers) > 0 {
						return fmt.Sprintf("%d signers run (%v)", len(signers), err)
					}
					return ""
				})
				c.apply(t, namespace, "apiVersion: v1\nkind: ServiceAccount\nmetadata: {name: fresh}\n---\n"+
					strings.Replace(barePod("fresh", map[string]string{ports: "none"}), "\nspec:\n", "\nspec:\n  nodeName: node1\n  serviceAccountName: fresh\n", 1))
				pods, err := c.listPods(t.Context(), namespace, "app=fresh")
				if err != nil || len(pods) != 1 {
					t.Fatalf("%v, %v", pods, err)
				}
				callers["fresh"] = &pods[0]
			},
			cause: "explained/fresh cannot call the mesh: the signer has not issued a certificate for ", fix: "check that the Deployment portolan-(signer) ",
			follow: func(t *testing.T, typed string) string {
				t.Helper()
				c.kubectl(t, "-n", meshNamespace, "scale", "deployment/portolan-"+typed, "--replicas=2")
				c.awaitPods(t, namespace, "app=fresh", 1)
				return late
			},
		},
		{
			name: "registrar of the other node away", caller: "node1", call: "away." + namespace + ":8080",
			make: func(t *testing.T) {
				t.Helper()
				var err error
				if stopped, err = c.lab.Process(2, "/usr/local/bin/registrar", "run"); err == nil {
					err = syscall.Kill(stopped, syscall.SIGSTOP)
				}
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { _ = syscall.Kill(stopped, syscall.SIGCONT) }) // in case the test fails first
				c.kubectl(t, "-n", namespace, "annotate", "pod", "away", ports+"=8080")
			},
			cause: "explained/away: it is not in the mesh: no registrar is Ready on node2", fix: `so the pod's ports are not published: (kubectl .*)$`,
			follow: func(t *testing.T, typed string) string {
				t.Helper()
				if out := typeIt(t, typed); !regexp.MustCompile(`portolan-registrar-\S+ +0/1`).MatchString(out) {
					t.Errorf("%s does not show the registrar:\n%s", typed, out)
				}
				if err := syscall.Kill(stopped, syscall.SIGCONT); err != nil {
					t.Fatal(err)
				}
				return "away." + namespace + ":8080"
			},
		},
	} {
		t.Run(f.name, func(t *testing.T) {
			if f.make != nil {
				f.make(t)
			}
			caller := callers[f.caller]
			var verdict string
			var typed []string
			wait.Within(t, waitTimeout, func() string {
				var err error
				verdict, err = c.explainCall(t, caller, f.call)
				typed = regexp.MustCompile(f.fix).FindStringSubmatch(verdict)
				if err == nil || typed == nil || !strings.Contains(verdict, f.cause) {
					return fmt.Sprintf("the verdict is %s (%v)", verdict, err)
				}
				return ""
			})
			call := f.follow(t, typed[1])
			wait.Within(t, waitTimeout, func() string {
				// After failed calls, only a successful call makes the verdict a success again.
				if after, err := c.explainCall(t, caller, call); err != nil && !strings.Contains(after, "repeat the call") {
					return fmt.Sprintf("after the fix: %s (%v)", after, err)
				}
				return ""
			})
			host, port, _ := strings.Cut(call, ":")
			if n, answers := failedResponses(c.sendRequests(t, caller, "http://"+host+".aether.internal:"+port+"/")); n != 0 {
				t.Errorf("after the fix: %v", answers)
			}
			wait.Within(t, waitTimeout, func() string {
				if after, err := c.explainCall(t, caller, call); err != nil {
					return fmt.Sprintf("after a successful call: %s (%v)", after, err)
				}
				return ""
			})
			logChecked(t, "%s", verdict)
		})
	}
	// Envoy's log contains the calls that failed before the protocol was corrected.
	out, err := c.runPlugin(t, "explain", namespace+"/"+callers["node1"].Name, "grpc."+namespace+":8080")
	failures := 0
	for _, line := range regexp.MustCompile(`(?:(\d) times until )?\S+ \S+ UTC: GET /: 50`).FindAllStringSubmatch(out, -1) {
		n, _ := strconv.Atoi(line[1]) // a single failure has no count
		failures += max(n, 1)
	}
	if err != nil || !strings.Contains(out, " succeeded\n") || failures != 5 {
		t.Errorf("explain does not show the success and the last five failures (%v):\n%s", err, out)
	}
	out, err = c.runPlugin(t, "explain", "-n", namespace, "daemonset/client", "http://user:secret@late."+namespace+".aether.internal:8080/path")
	if want := "explained/client-"; err != nil || !strings.HasPrefix(out, want) || strings.Contains(out, "secret") {
		t.Errorf("explain of a workload and a URL does not start with %q (%v):\n%s", want, err, out)
	}
}

// `kubectl portolan` asks any node for its status, and checks them all.
func TestKubectlPlugin(t *testing.T) {
	c := newCluster(t)
	for i := 1; i <= nodes; i++ {
		name := fmt.Sprintf("node%d", i)
		if out, err := c.runPlugin(t, "status", name); err != nil || !strings.Contains(out, name) {
			t.Errorf("status %s: %v\n%s", name, err, out)
		}
	}
	var rows, lines []string
	for i := 1; i <= nodes; i++ {
		rows = append(rows, fmt.Sprintf(`\nnode%d ready \S+ 1\.\d+`, i))
		lines = append(lines, fmt.Sprintf("node%d data plane ok", i), fmt.Sprintf("node%d pods ok", i))
	}
	c.awaitPlugin(t, 0, []string{"status"}, append(rows, fmt.Sprintf("^%d of %[1]d nodes ready", nodes))...)
	c.awaitPlugin(t, 0, []string{"version"}, `^client \S+ registrar \S+ on node1\b.* Envoy 1\.\S+ on node1\b`)
	c.awaitPlugin(t, 0, []string{"check"}, append(lines, `\nservices ok`, `\nversions ok`, `^(healthy|warning): `, `\n\n\d+ passed`)...)
}
