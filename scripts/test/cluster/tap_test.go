package cluster

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/portolan-mesh/portolan/scripts/harness/programtest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// tapUser is the Role of docs/reference/tap.md for the ServiceAccount developer. In the namespace tap-ops, that account can
// read pods, but not forward ports.
const tapUser = `
apiVersion: v1
kind: ServiceAccount
metadata: {name: developer}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: tap}
rules:
- {apiGroups: [""], resources: [pods], verbs: [get, list]}
%s
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: tap}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: tap}
subjects: [{kind: ServiceAccount, namespace: tap-shop, name: developer}]
---
`

const tapRules = `- {apiGroups: [""], resources: [pods/portforward], verbs: [create]}
- {apiGroups: [""], resources: [services], verbs: [get]}
- {apiGroups: [apps], resources: [deployments, statefulsets, daemonsets], verbs: [get]}`

// A user with permissions in only one namespace finds the failing path and the failing gRPC method of an unmodified
// application, with one command each. For another namespace, the error names the missing permission.
func TestTap(t *testing.T) {
	t.Parallel()
	const shop, ops = "tap-shop", "tap-ops"
	c := newScenario(t, shop, ops)
	c.kubectl(t, "label", "namespace", shop, "aether.io/services=true")
	plain := renderContainer("http:8080", "")
	c.apply(t, ops, fmt.Sprintf(tapUser, "")+renderPod("cli", "cli", "node1", plain))
	c.apply(t, shop, fmt.Sprintf(tapUser, tapRules)+renderDaemonSet("payments", renderContainer("http:8080 h2:9090", ""))+
		renderService("payments", "payments", "ports: [{name: http, port: 80, targetPort: 8080}, {name: grpc, port: 9090}]")+
		renderPod("web", "web", "node2", plain)+
		strings.Replace(renderPod("outsider", "outsider", "node1", plain), "labels: {", `labels: {aether.io/services: "false", `, 1))
	user := c.newLimitedUser(t, shop)
	servers := c.awaitPods(t, shop, "app=payments", nodes)
	c.awaitPods(t, shop, "app=outsider", 1)
	c.awaitPods(t, ops, "app=cli", 1)
	web := &c.awaitPods(t, shop, "app=web", 1)[0]

	for args, want := range map[string]string{
		"-n " + ops + " cli":       "you lack permission to create pods/portforward in the namespace " + ops,
		"-n default -l app=web":    "you lack permission to list pods in the namespace default",
		"-n " + shop + " outsider": "the pod is not in the mesh",
	} {
		if out, err := user.newCommand(t, strings.Fields(args)...).CombinedOutput(); err == nil || !strings.Contains(string(out), want) {
			t.Errorf("tap %s: %s (%v), want %q", args, out, err, want)
		}
	}
	c.awaitTapPorts(t, servers)
	paths, methods := user.startTap(t, "-n", shop, "ds/payments", "--failed"), user.startTap(t, "-n", shop, "svc/payments", "--failed", "--port=9090")
	for _, tap := range []*programtest.Program{paths, methods} {
		wait.Output(t, waitTimeout, tap.Log, `(?s)(: watching.*){2}`)
	}
	// podserver does not implement Refund. The calls are repeated until the Service has endpoints.
	call := func() {
		_ = c.inPod(t.Context(), web, "get", "http://payments/orders", "http://payments/status/500").Run()
		_ = c.inPod(t.Context(), web, "grpc", "payments:9090").Run()
		_ = c.inPod(t.Context(), web, "grpc", "-method=/shop.Payments/Refund", "payments:9090").Run()
	}
	for tap, pattern := range map[*programtest.Program]string{
		paths:   `in tap-shop/web -> payments-\w+:8080 GET /status/500 500`,
		methods: `in tap-shop/web -> payments-\w+:9090 gRPC /shop.Payments/Refund Unimplemented`,
	} {
		wait.Output(t, waitTimeout, func() string { call(); return tap.Log() }, pattern)
	}
	found := paths.Log() + methods.Log()
	// A call that timed out has failed, so it may appear without its status.
	if strings.Contains(found, "/orders 200") || strings.Contains(found, "Health/Check OK") {
		t.Errorf("--failed printed successful calls:\n%s", found)
	}

	paths.Signal(t, syscall.SIGINT)
	if err := paths.Wait(); err != nil {
		t.Errorf("after Ctrl-C: %v", err)
	}
	c.kubectl(t, "-n", shop, "delete", "--wait=false", "ds/payments")
	wait.Output(t, waitTimeout, methods.Log, `(?s)(: the pod has terminated.*){2}`)
	if err := methods.Wait(); err != nil {
		t.Errorf("after the pods' deletion: %v", err)
	}
	logChecked(t, "a user of one namespace sees:\n%s", found)
}

// awaitTapPorts waits until the registrars serve port 15006 of the pods. The plugin waits only a few seconds for a
// registrar that learns late that a pod is Ready.
func (c *cluster) awaitTapPorts(t *testing.T, pods []corev1.Pod) {
	t.Helper()
	for i := range pods {
		wait.Within(t, waitTimeout, func() string {
			// The registrar refuses every request that is not from tap.
			if got := c.sendRequests(t, &pods[i], "http://127.0.0.1:15006/").Answers; got["403"] == 0 {
				return fmt.Sprintf("port 15006 of %s: %v, want 403", pods[i].Name, got)
			}
			return ""
		})
	}
}

// limitedUser runs the plugin with the permissions of the ServiceAccount developer.
type limitedUser struct {
	cluster    *cluster
	kubeconfig string
}

func (c *cluster) newLimitedUser(t *testing.T, namespace string) limitedUser {
	t.Helper()
	config, err := clientcmd.LoadFromFile(filepath.Join(c.lab.Dir, "kubeconfig"))
	if err == nil {
		err = clientcmdapi.FlattenConfig(config)
	}
	if err != nil {
		t.Fatal(err)
	}
	token := strings.TrimSpace(c.kubectl(t, "-n", namespace, "create", "token", "developer"))
	for name := range config.AuthInfos {
		config.AuthInfos[name] = &clientcmdapi.AuthInfo{Token: token}
	}
	u := limitedUser{c, filepath.Join(t.TempDir(), "kubeconfig")}
	if err := clientcmd.WriteToFile(*config, u.kubeconfig); err != nil {
		t.Fatal(err)
	}
	return u
}

func (u limitedUser) newCommand(t *testing.T, args ...string) *exec.Cmd {
	t.Helper()
	return u.cluster.portolanCommand(t.Context(), t, append([]string{"tap", "--kubeconfig=" + u.kubeconfig}, args...)...)
}

func (u limitedUser) startTap(t *testing.T, args ...string) *programtest.Program {
	t.Helper()
	return programtest.StartCommand(t, u.newCommand(t, args...))
}
