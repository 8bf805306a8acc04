// Package controlplane runs a real API server with the mesh's manifests and signer, so that a
// sandboxed node (package node) can join a cluster. There is no kubelet, controller or kube-proxy:
// the test creates the Pod objects, sets their readiness, and lists them in Services. Only tests
// and benchmarks import it, and they must run in a sandbox.
package controlplane

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/portolan-mesh/portolan/scripts/harness/apiservertest"
	"github.com/portolan-mesh/portolan/scripts/harness/programtest"
	"github.com/portolan-mesh/portolan/scripts/harness/sandbox"
)

const (
	meshNamespace = "portolan-system"
	// serviceRanges hold the ClusterIPs. The sandbox has no route to them, so only the mesh can
	// deliver a connection to a Service.
	serviceRanges = "10.202.0.0/24,fd00:202::/112"
	// skipValidation keeps kubectl from parsing the OpenAPI documents, which takes two thirds of its CPU time. Server-side
	// apply still rejects unknown fields.
	skipValidation = "--validate=false"
)

// ControlPlane is an API server and a signer. Both exit with the test.
type ControlPlane struct {
	// Server is the API server, which a test may stop and restart.
	Server *apiservertest.Server
	// Client has the administrator's rights.
	Client kubernetes.Interface

	// Signer is the signer that was started last.
	Signer *programtest.Program

	hyperkube string
	admin     string // the path of the administrator's kubeconfig
}

// Start applies the kustomization in the directory manifests, and starts the signer from the
// binary registrar, with additional flags.
func Start(tb testing.TB, registrar, manifests string, signerFlags ...string) *ControlPlane {
	tb.Helper()
	c := &ControlPlane{
		Server:    apiservertest.Start(tb, "--service-cluster-ip-range="+serviceRanges),
		hyperkube: programtest.Binary(tb, "HYPERKUBE", "hyperkube"),
	}
	c.Client = kubernetes.NewForConfigOrDie(c.Server.Admin())
	c.admin = apiservertest.WriteKubeconfig(tb, c.Server.Admin(), meshNamespace)
	c.allowInvalidValues(tb)
	c.Kubectl(tb, "apply", "--server-side", skipValidation, "-k", manifests)
	c.Kubectl(tb, "wait", "--for=condition=Established", "crd", "--all")
	c.StartSigner(tb, registrar, signerFlags...)
	return c
}

// allowInvalidValues lets tests store the invalid values that reach a registrar from controllers and from older objects.
// It binds the policy that rejects them to no object. Server-side apply keeps that selector, which the manifests do not set.
// The tests in registrar/deploy cover the policy.
func (c *ControlPlane) allowInvalidValues(tb testing.TB) {
	tb.Helper()
	const name = "portolan-invalid-values"
	binding := &admissionv1.ValidatingAdmissionPolicyBinding{
		Name: name,
		Spec: admissionv1.ValidatingAdmissionPolicyBindingSpec{
			PolicyName: name, ValidationActions: []admissionv1.ValidationAction{admissionv1.Deny},
			MatchResources: &admissionv1.MatchResources{ObjectSelector: &metav1.LabelSelector{MatchLabels: map[string]string{name: "true"}}},
		},
	}
	if _, err := c.Client.AdmissionregistrationV1().ValidatingAdmissionPolicyBindings().Create(tb.Context(), binding, metav1.CreateOptions{}); err != nil {
		tb.Fatal(err)
	}
}

// StartSigner starts a signer with additional flags. The previous signer must have exited.
func (c *ControlPlane) StartSigner(tb testing.TB, registrar string, flags ...string) {
	tb.Helper()
	args := []string{"signer", "--http-address=127.0.0.1:15072", "--kubeconfig=" + c.WriteKubeconfig(tb, "portolan-signer", "node2")}
	c.Signer = StartCommand(tb, registrar, append(args, flags...)...)
}

// StartCommand starts a command of the binary registrar, and prints its log if the test fails.
func StartCommand(tb testing.TB, registrar string, args ...string) *programtest.Program {
	tb.Helper()
	log := filepath.Join(tb.TempDir(), "log")
	tb.Cleanup(func() {
		if tb.Failed() {
			tb.Logf("registrar %s:\n%s", args[0], programtest.Tail(log, 20))
		}
	})
	return programtest.Start(tb, log, registrar, args...)
}

// NodeFlags returns the flags with which the registrar of the sandbox's node joins the cluster.
func (c *ControlPlane) NodeFlags(tb testing.TB) []string {
	tb.Helper()
	return []string{"--registry=kubernetes", "--cri-socket=", "--kubeconfig=" + c.WriteKubeconfig(tb, "portolan-registrar", sandbox.Hostname)}
}

// StartSecondNode starts the registrar of node2, which has no pods and no Envoy. Its files and
// sockets are in dir, named after their flags.
func (c *ControlPlane) StartSecondNode(tb testing.TB, registrar, dir string, flags ...string) *programtest.Program {
	tb.Helper()
	args := []string{
		"run", "--kubeconfig=" + c.WriteKubeconfig(tb, "portolan-registrar", "node2"), "--registry=kubernetes", "--node-name=node2",
		"--cri-socket=", "--dns-upstream=127.0.0.1", "--http-address=127.0.0.1:16070",
	}
	for _, name := range []string{"state-dir", "netns-dir", "spool-dir", "cni-socket", "xds-socket", "dns-socket", "admin-socket"} {
		args = append(args, "--"+name+"="+filepath.Join(dir, name))
	}
	// The registrar leaves its BPF file system mounted, which would keep dir from being removed.
	tb.Cleanup(func() { _ = syscall.Unmount(filepath.Join(dir, "bpf"), syscall.MNT_DETACH) })
	return StartCommand(tb, registrar, append(args, flags...)...)
}

// WriteKubeconfig returns the path of a kubeconfig for a pod of the mesh on a node.
func (c *ControlPlane) WriteKubeconfig(tb testing.TB, account, nodeName string) string {
	tb.Helper()
	return apiservertest.WriteKubeconfig(tb, c.Server.PodAccount(tb, meshNamespace, account, nodeName), meshNamespace)
}

// TryKubectl runs kubectl as the administrator and returns its standard output.
func (c *ControlPlane) TryKubectl(tb testing.TB, args ...string) (string, error) {
	tb.Helper()
	global := []string{"kubectl", "--kubeconfig=" + c.admin, "--cache-dir=" + filepath.Dir(c.admin)}
	cmd := exec.CommandContext(tb.Context(), c.hyperkube, append(global, args...)...)
	cmd.Env = append(os.Environ(), "GOGC=400") // saves a third of a short command's CPU time
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return string(out), fmt.Errorf("kubectl %q: %w: %s", args, err, stderr.String())
	}
	return string(out), nil
}

// Kubectl is like TryKubectl, but fails the test on an error.
func (c *ControlPlane) Kubectl(tb testing.TB, args ...string) string {
	tb.Helper()
	out, err := c.TryKubectl(tb, args...)
	if err != nil {
		tb.Fatal(err)
	}
	return out
}

// Apply applies a manifest and returns the object's UID.
func (c *ControlPlane) Apply(tb testing.TB, manifest string) string {
	tb.Helper()
	return c.Kubectl(tb, "apply", "--server-side", skipValidation, "-f", writeTempFile(tb, manifest), "-o", "jsonpath={.metadata.uid}")
}

func writeTempFile(tb testing.TB, content string) string {
	tb.Helper()
	path := filepath.Join(tb.TempDir(), "file.yaml")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		tb.Fatal(err)
	}
	return path
}
