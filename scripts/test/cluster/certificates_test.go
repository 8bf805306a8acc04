package cluster

import (
	"bufio"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	applycorev1 "k8s.io/client-go/applyconfigurations/core/v1"

	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/pkitest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const (
	certificatesNamespace = "rotated"
	signerDeployment      = "deployment/portolan-signer"
)

// caReport is the output of `ca status`.
type caReport struct {
	CA struct {
		Phase    string
		Signing  struct{ ID, Kind, Subject string }
		Renewal  struct{ Issuer struct{ Subject string } }
		Roots    []struct{ ID string }
		Refusals []string
	}
	Nodes []struct {
		Problem      string
		Certificates map[string]int
	}
}

// No new connection between nodes fails during a rotation, the move to a company's CA, its renewal and the move back,
// although registrars and signers restart in between. A refused Secret changes nothing, even after a restart. The test
// leaves the signer changed, so it needs its own lab.
func TestCertificates(t *testing.T) {
	c := newScenario(t, certificatesNamespace)
	startCalls := c.startCertificateApps(t)
	// expectNoFailures starts calls, and returns a function that stops and checks them.
	expectNoFailures := func(t *testing.T) (finish func()) {
		t.Helper()
		loads := startCalls(t)
		return func() {
			loads.AwaitCalls(t, 40)
			logChecked(t, "0 of %d new connections failed", loads.Stop(t, load.Want{}).Requests)
		}
	}
	p384, err := ecdsa.GenerateKey(elliptic.P384(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	root := pkitest.NewRoot(t, "company root", pkitest.WithRSA(t, 4096))
	division := root.Issue(t, "division", func(ca *pkitest.CA) { ca.Key, ca.Cert.PermittedURIDomains = p384, []string{"aether.internal"} })

	t.Run("rotation", func(t *testing.T) {
		defer expectNoFailures(t)()
		before := c.readCA(t).CA.Signing
		c.rotateWithRestarts(t)
		if after := c.readCA(t).CA; after.Signing.ID == before.ID || len(after.Roots) != 1 {
			t.Errorf("before: %+v, after: %+v", before, after)
		}
	})
	t.Run("move", func(t *testing.T) {
		defer expectNoFailures(t)()
		c.writeIssuer(t, division.Issue(t, "first", pkitest.WithRSA(t, 2048)).SecretData(t))
		c.kubectl(t, "-n", meshNamespace, "create", "configmap", "portolan-extra-roots")
		c.kubectl(t, "apply", "-f", filepath.Join(c.lab.Root, "registrar/deploy/components/issuer/rbac.yaml"))
		c.patchSignerFlags(t, "--issuer-secret=portolan-issuer", "--extra-roots-configmap=portolan-extra-roots")
		c.rotateWithRestarts(t, "--to=secret")
		c.awaitIssuer(t, "CN=first")
	})
	t.Run("refusal and renewal", func(t *testing.T) {
		defer expectNoFailures(t)()
		c.writeIssuer(t, division.Issue(t, "expired", pkitest.WithValidity(-time.Hour, -time.Minute)).SecretData(t))
		c.restartSigners(t)
		wait.Within(t, waitTimeout, func() string {
			if out, _ := c.runPlugin(t, "check"); !strings.Contains(out, `portolan-issuer is refused: tls.crt: "CN=expired" expired at`) {
				return out
			}
			return ""
		})
		c.apply(t, certificatesNamespace, "{apiVersion: v1, kind: ServiceAccount, metadata: {name: late}}\n---"+
			strings.Replace(renderPod("late", "late", "node1", renderContainer("http:8080", "")), "spec: {", "spec: {serviceAccountName: late, ", 1))
		c.awaitPods(t, certificatesNamespace, "app=late", 1)
		c.awaitIssuer(t, "CN=first")

		// Ten seconds are left of the five minutes for which a renewed CA waits.
		c.writeIssuer(t, division.Issue(t, "second", pkitest.WithValidity(10*time.Second-5*time.Minute, time.Hour)).SecretData(t))
		c.restartSigners(t)
		c.restartRegistrar(t, "node1")
		c.awaitIssuer(t, "CN=second")
	})
	t.Run("intermediate as root", func(t *testing.T) {
		defer expectNoFailures(t)()
		data := division.Issue(t, "third").SecretData(t)
		data["ca.crt"] = division.PEM()
		c.writeIssuer(t, data)
		c.rotateCA(t, nil)
		c.awaitIssuer(t, "CN=third")
	})
	t.Run("cert-manager", func(t *testing.T) {
		defer expectNoFailures(t)()
		c.useCertManager(t, division)
	})
	t.Run("move back", func(t *testing.T) {
		defer expectNoFailures(t)()
		c.kubectl(t, "-n", meshNamespace, "rollout", "undo", signerDeployment)
		c.kubectl(t, "-n", meshNamespace, "rollout", "status", "--timeout=2m", signerDeployment)
		c.rotateCA(t, nil, "--to=builtin")
		if keys := c.kubectl(t, "-n", meshNamespace, "get", "secret/portolan-ca", "-o", "go-template={{range $k, $v := .data}}{{$k}} {{end}}"); keys != "ca.pem " {
			t.Errorf("the signer's Secret has the keys %q", keys)
		}
	})
	t.Run("immediate", func(t *testing.T) {
		loads := startCalls(t)
		c.rotateCA(t, nil, "--immediate", "--yes")
		for _, l := range loads {
			l.AwaitCalls(t, 40)
			if failed := l.Stop(t, load.Want{AnyFailure: true}).ListFailed(); len(failed) > 0 {
				t.Logf("%d connections failed within %s", len(failed), failed[len(failed)-1].Begin.Sub(failed[0].Begin))
			}
		}
		startCalls(t).Stop(t, load.Want{})
	})
}

// startCertificateApps starts a server on each node. It returns a function that makes each node open ten raw TCP and ten
// HTTP connections a second to the other node. Envoy reuses its connections for HTTP requests to a Service, so the
// raw TCP connections, and the HTTP connections to a pod IP, are those that need a handshake.
func (c *cluster) startCertificateApps(t *testing.T) (startCalls func(*testing.T) load.Group) {
	t.Helper()
	c.setServicesLabel(t, certificatesNamespace, mutualTLS)
	manifests := clients + "\n---\n"
	for _, node := range []string{"node1", "node2"} {
		name := "on-" + node
		manifests += renderPod(name, name, node, renderContainer("http:8080 tcp:7000", "")) +
			renderService(name, name, "ports: [{name: http, port: 80, targetPort: 8080}, {name: lines, port: 7000}]")
	}
	c.apply(t, certificatesNamespace, manifests)
	callers := c.awaitPods(t, certificatesNamespace, "app=client", nodes)
	targets := map[*corev1.Pod][]string{}
	for from, to := range map[string]string{"node1": "on-node2", "node2": "on-node1"} {
		caller, server := podOnNode(t, callers, from), c.awaitPods(t, certificatesNamespace, "app="+to, 1)[0]
		byIP := "http://" + server.Status.PodIP + ":8080"
		c.awaitResponses(t, caller, "http://"+to+"/", mutualTLS, to+":8080")
		// Plaintext would pass the test without any certificate.
		c.kubectl(t, "-n", certificatesNamespace, "annotate", "pod", to, "inbound.aether.io/strict=true")
		targets[caller] = []string{"tcp://" + to + ":7000?rate=10", "http://" + to + "?rate=10&fresh=true", byIP + "?rate=10&fresh=true"}
	}
	return func(t *testing.T) (loads load.Group) {
		t.Helper()
		for caller := range targets {
			l := load.Call(t, c.enterPod(caller), targets[caller]...)
			l.AwaitCalls(t, 30)
			loads = append(loads, l)
		}
		return loads
	}
}

// rotateWithRestarts restarts a registrar and the signers in each of the first two steps. The command is stopped
// meanwhile, because it could otherwise finish the step first.
func (c *cluster) rotateWithRestarts(t *testing.T, args ...string) {
	t.Helper()
	steps := []struct{ line, phase, node string }{{"step 1 of 3", "trusting", "node1"}, {"step 2 of 3", "reissuing", "node2"}}
	c.rotateCA(t, func(line string, group int) {
		if len(steps) == 0 || !strings.Contains(line, steps[0].line) {
			return
		}
		signalGroup(t, group, syscall.SIGSTOP)
		defer signalGroup(t, group, syscall.SIGCONT)
		c.restartRegistrar(t, steps[0].node)
		c.restartSigners(t)
		if phase := c.readCA(t).CA.Phase; phase != steps[0].phase {
			t.Errorf("the phase after the restarts is %s, want %s", phase, steps[0].phase)
		}
		steps = steps[1:]
	}, args...)
	if len(steps) > 0 {
		t.Errorf("nothing was restarted in %v", steps)
	}
}

func signalGroup(t *testing.T, group int, signal syscall.Signal) {
	t.Helper()
	if err := syscall.Kill(-group, signal); err != nil {
		t.Fatal(err)
	}
}

// rotateCA runs `ca rotate`, and passes each line of its output and its process group to onLine, unless that is nil.
func (c *cluster) rotateCA(t *testing.T, onLine func(line string, group int), args ...string) {
	t.Helper()
	cmd := c.portolanCommand(t.Context(), t, append([]string{"ca", "rotate", "--timeout=4m"}, args...)...)
	out, err := cmd.StdoutPipe()
	if cmd.Stderr = t.Output(); err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	for lines := bufio.NewScanner(out); lines.Scan(); {
		if t.Log(lines.Text()); onLine != nil {
			onLine(lines.Text(), cmd.Process.Pid)
		}
	}
	if err := cmd.Wait(); err != nil {
		t.Fatal(err)
	}
	c.awaitRegistrarsReady(t.Context(), t)
}

func (c *cluster) restartRegistrar(t *testing.T, node string) {
	t.Helper()
	c.kubectl(t, "-n", meshNamespace, "delete", "pods", "-l", "app.kubernetes.io/name=portolan-registrar", "--field-selector=spec.nodeName="+node)
}

func (c *cluster) restartSigners(t *testing.T) {
	t.Helper()
	c.kubectl(t, "-n", meshNamespace, "delete", "pods", "-l", "app.kubernetes.io/name=portolan-signer")
}

func (c *cluster) patchSignerFlags(t *testing.T, flags ...string) {
	t.Helper()
	var patch []string
	for _, flag := range flags {
		patch = append(patch, fmt.Sprintf(`{"op": "add", "path": "/spec/template/spec/containers/0/args/-", "value": %q}`, flag))
	}
	c.kubectl(t, "-n", meshNamespace, "patch", signerDeployment, "--type=json", "--patch", "["+strings.Join(patch, ",")+"]")
	c.kubectl(t, "-n", meshNamespace, "rollout", "status", "--timeout=2m", signerDeployment)
}

func (c *cluster) writeIssuer(t *testing.T, data map[string][]byte) {
	t.Helper()
	c.writeTLSSecret(t, "portolan-issuer", data)
}

func (c *cluster) writeTLSSecret(t *testing.T, name string, data map[string][]byte) {
	t.Helper()
	secret := applycorev1.Secret(name, meshNamespace).WithType(corev1.SecretTypeTLS).WithData(data)
	if _, err := c.client.CoreV1().Secrets(meshNamespace).Apply(t.Context(), secret, metav1.ApplyOptions{FieldManager: "test"}); err != nil {
		t.Fatal(err)
	}
}

func (c *cluster) readCA(t *testing.T) (r caReport) {
	t.Helper()
	out, err := c.runPlugin(t, "ca", "status", "-o", "json")
	if err == nil {
		err = json.Unmarshal([]byte(out), &r)
	}
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return r
}

// awaitIssuer waits until the CA with this subject has signed all certificates, and only its root is trusted.
func (c *cluster) awaitIssuer(t *testing.T, subject string) {
	t.Helper()
	wait.Within(t, waitTimeout, func() string {
		r := c.readCA(t)
		isDone := r.CA.Signing.Subject == subject && len(r.CA.Roots) == 1 && len(r.Nodes) == nodes
		for _, n := range r.Nodes {
			isDone = isDone && n.Problem == "" && len(n.Certificates) == 1 && n.Certificates[r.CA.Signing.ID] > 0
		}
		if !isDone {
			return fmt.Sprintf("want %s: %+v", subject, r)
		}
		return ""
	})
	out, _ := c.runPlugin(t, "ca", "status")
	t.Log(out)
}
