package apiservertest_test

import (
	"bufio"
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	authenticationv1 "k8s.io/api/authentication/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/portolan-mesh/portolan/scripts/harness/apiservertest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// nodeKey is the user's extra field with the node of a bound token.
const nodeKey = "authentication.kubernetes.io/node-name"

var shared apiservertest.Shared

func TestMain(m *testing.M) {
	defer shared.Close()
	m.Run()
}

func clientFor(t *testing.T, config *rest.Config) kubernetes.Interface {
	t.Helper()
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		t.Fatal(err)
	}
	return client
}

func configMap(name string) *corev1.ConfigMap {
	return &corev1.ConfigMap{Name: name}
}

func whoAmI(t *testing.T, config *rest.Config) authenticationv1.UserInfo {
	t.Helper()
	review, err := clientFor(t, config).AuthenticationV1().SelfSubjectReviews().
		Create(t.Context(), &authenticationv1.SelfSubjectReview{}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return review.Status.UserInfo
}

// grantConfigMapAccess allows an account of the namespace to create and get ConfigMaps there, and returns
// when the API server enforces it.
func grantConfigMapAccess(t *testing.T, admin kubernetes.Interface, namespace, account string) {
	t.Helper()
	_, err := admin.RbacV1().Roles(namespace).Create(t.Context(), &rbacv1.Role{
		Name:  account,
		Rules: []rbacv1.PolicyRule{{APIGroups: []string{""}, Resources: []string{"configmaps"}, Verbs: []string{"create", "get"}}},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	_, err = admin.RbacV1().RoleBindings(namespace).Create(t.Context(), &rbacv1.RoleBinding{
		Name:     account,
		RoleRef:  rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "Role", Name: account},
		Subjects: []rbacv1.Subject{{Kind: rbacv1.ServiceAccountKind, Name: account, Namespace: namespace}},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	review := &authorizationv1.SubjectAccessReview{Spec: authorizationv1.SubjectAccessReviewSpec{
		User:               "system:serviceaccount:" + namespace + ":" + account,
		ResourceAttributes: &authorizationv1.ResourceAttributes{Namespace: namespace, Verb: "create", Resource: "configmaps"},
	}}
	wait.Until(t, "the role is enforced", func() bool {
		got, err := admin.AuthorizationV1().SubjectAccessReviews().Create(t.Context(), review, metav1.CreateOptions{})
		if err != nil {
			t.Fatal(err)
		}
		return got.Status.Allowed
	})
}

func TestUsers(t *testing.T) {
	t.Parallel()
	server := shared.Server(t)
	namespace := server.UniqueName("mesh")

	if got := whoAmI(t, server.Admin()); !slices.Contains(got.Groups, "system:masters") {
		t.Errorf("the administrator is %v", got)
	}
	got := whoAmI(t, server.User(rest.ImpersonationConfig{
		UserName: "ann", Groups: []string{"crew"}, Extra: map[string][]string{"ship": {"argo"}},
	}))
	if got.Username != "ann" || !slices.Contains(got.Groups, "crew") || got.Extra["ship"][0] != "argo" {
		t.Errorf("ann is %v", got)
	}
	pod := server.PodAccount(t, namespace, "registrar", "node1")
	got = whoAmI(t, pod)
	if got.Username != "system:serviceaccount:"+namespace+":registrar" || !slices.Equal(got.Extra[nodeKey], []string{"node1"}) {
		t.Errorf("the account of a pod on node1 is %v", got)
	}

	// RBAC: an account has no rights by default.
	create := func(name string) error {
		_, err := clientFor(t, pod).CoreV1().ConfigMaps(namespace).Create(t.Context(), configMap(name), metav1.CreateOptions{})
		return err
	}
	if err := create("early"); !apierrors.IsForbidden(err) {
		t.Errorf("an account without rights wrote: %v", err)
	}
	grantConfigMapAccess(t, clientFor(t, server.Admin()), namespace, "registrar")
	if err := create("late"); err != nil {
		t.Errorf("an account with the right could not write: %v", err)
	}
}

// An admission policy can check the token's node claim, as the policy for ServiceEndpoints does.
func TestAdmissionPolicy(t *testing.T) {
	t.Parallel()
	server := shared.Server(t)
	namespace := server.UniqueName("mesh")
	admin := clientFor(t, server.Admin())
	node1, node2 := server.PodAccount(t, namespace, "registrar", "node1"), server.PodAccount(t, namespace, "registrar", "node2")
	grantConfigMapAccess(t, admin, namespace, "registrar")
	createPolicy(t, admin, namespace)

	// A new policy takes effect asynchronously, so wait until it rejects node2.
	create := func(config *rest.Config, name string) error {
		_, err := clientFor(t, config).CoreV1().ConfigMaps(namespace).Create(t.Context(), configMap(name), metav1.CreateOptions{})
		return err
	}
	wait.Until(t, "node2 may not write an object of node1", func() bool {
		err := create(node2, server.UniqueName("node1"))
		denied := apierrors.IsInvalid(err) || apierrors.IsForbidden(err)
		if err != nil && !denied {
			t.Fatal(err)
		}
		return denied
	})
	if err := create(node1, "node1-own"); err != nil {
		t.Errorf("node1 may not write its own object: %v", err)
	}
}

// createPolicy creates a policy that applies only to namespace, and is named after it.
func createPolicy(t *testing.T, admin kubernetes.Interface, namespace string) {
	t.Helper()
	policies := admin.AdmissionregistrationV1()
	_, err := policies.ValidatingAdmissionPolicies().Create(t.Context(), &admissionv1.ValidatingAdmissionPolicy{
		Name: namespace,
		Spec: admissionv1.ValidatingAdmissionPolicySpec{
			MatchConstraints: &admissionv1.MatchResources{ResourceRules: []admissionv1.NamedRuleWithOperations{{
				Operations: []admissionv1.OperationType{admissionv1.Create},
				APIGroups:  []string{""}, APIVersions: []string{"v1"}, Resources: []string{"configmaps"},
			}}},
			Validations: []admissionv1.Validation{{
				Expression: `object.metadata.name.startsWith(request.userInfo.extra["` + nodeKey + `"][0] + "-")`,
			}},
		},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	_, err = policies.ValidatingAdmissionPolicyBindings().Create(t.Context(), &admissionv1.ValidatingAdmissionPolicyBinding{
		Name: namespace,
		Spec: admissionv1.ValidatingAdmissionPolicyBindingSpec{
			PolicyName: namespace, ValidationActions: []admissionv1.ValidationAction{admissionv1.Deny},
			MatchResources: &admissionv1.MatchResources{
				NamespaceSelector: &metav1.LabelSelector{MatchLabels: map[string]string{corev1.LabelMetadataName: namespace}},
			},
		},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
}

func TestPauseAndStop(t *testing.T) {
	t.Parallel()
	server := apiservertest.Start(t)
	maps := clientFor(t, server.PodAccount(t, "mesh", "registrar", "node1")).CoreV1().ConfigMaps("mesh")
	grantConfigMapAccess(t, clientFor(t, server.Admin()), "mesh", "registrar")
	if _, err := maps.Create(t.Context(), configMap("kept"), metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}

	server.Pause(t)
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	if _, err := maps.Get(ctx, "kept", metav1.GetOptions{}); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("get from a paused server: %v", err)
	}
	server.Resume(t)
	if _, err := maps.Get(t.Context(), "kept", metav1.GetOptions{}); err != nil {
		t.Errorf("get from a resumed server: %v", err)
	}

	server.Stop(t)
	if _, err := maps.Get(t.Context(), "kept", metav1.GetOptions{}); err == nil || apierrors.ReasonForError(err) != metav1.StatusReasonUnknown {
		t.Errorf("get from a stopped server: %v", err)
	}
	server.Restart(t)
	if _, err := maps.Get(t.Context(), "kept", metav1.GetOptions{}); err != nil {
		t.Errorf("get from a restarted server: %v", err)
	}
}

// childEnv is set when a test runs as its own child process.
const childEnv = "APISERVERTEST_CHILD"

// childCommand returns a command that runs the test again, with its temporary files in dir.
func childCommand(t *testing.T, dir string) *exec.Cmd {
	t.Helper()
	cmd := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$", "-test.v")
	cmd.Env = append(os.Environ(), childEnv+"=1", "TMPDIR="+dir)
	return cmd
}

// A shared server outlives the test that started it and cannot be stopped by another. A failed
// test prints the server's logs, and no file is left when the test binary exits.
func TestShared(t *testing.T) {
	t.Parallel()
	if os.Getenv(childEnv) != "" {
		var first *apiservertest.Server
		t.Run("starts", func(t *testing.T) { first = shared.Server(t) })
		t.Run("reuses", func(t *testing.T) { whoAmI(t, first.Admin()) })
		t.Run("stops", func(t *testing.T) { shared.Server(t).Stop(t) })
		t.Run("continues", func(t *testing.T) {
			if shared.Server(t) != first {
				t.Error("a second server was started")
			}
			whoAmI(t, first.Admin())
		})
		return
	}
	dir := t.TempDir()
	out, err := childCommand(t, dir).CombinedOutput()
	if err == nil {
		t.Error("the child exited with status 0 although a test failed")
	}
	for _, want := range []string{
		"PASS: TestShared/reuses", "FAIL: TestShared/stops", "PASS: TestShared/continues",
		"use apiservertest.Start", "the end of etcd.log", "the end of apiserver.log",
	} {
		if strings.Count(string(out), want) != 1 {
			t.Errorf("want %q once in the child's output:\n%s", want, out)
		}
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("temporary files are left: %v, %v", left, err)
	}
}

// The servers exit even if the test binary is killed and runs no cleanup.
func TestExitsWithTheTest(t *testing.T) {
	t.Parallel()
	for name, start := range map[string]func(testing.TB) *apiservertest.Server{
		"exclusive": func(tb testing.TB) *apiservertest.Server { tb.Helper(); return apiservertest.Start(tb) },
		"shared":    shared.Server,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if os.Getenv(childEnv) != "" {
				t.Log("serves " + start(t).Admin().Host)
				select {}
			}
			checkKilledChild(t)
		})
	}
}

// checkKilledChild kills the test's child once its server runs, and waits for the ports to close.
func checkKilledChild(t *testing.T) {
	t.Helper()
	cmd := childCommand(t, t.TempDir()) // the child does not remove its files
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	var host string
	for lines := bufio.NewScanner(out); host == "" && lines.Scan(); {
		_, host, _ = strings.Cut(lines.Text(), "serves https://")
	}
	_ = cmd.Process.Kill()
	_ = cmd.Wait()
	addr, err := netip.ParseAddrPort(host)
	if err != nil {
		t.Fatalf("the child started no server: %v", err)
	}
	for _, port := range []uint16{addr.Port(), 2379} {
		at := netip.AddrPortFrom(addr.Addr(), port).String()
		wait.Until(t, at+" is closed after its test was killed", func() bool { return !canDial(at) })
	}
}

func canDial(addr string) bool {
	conn, err := net.Dial("tcp", addr)
	if err == nil {
		_ = conn.Close()
	}
	return err == nil
}
