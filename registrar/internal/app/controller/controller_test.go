package controller

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	clientgo "k8s.io/client-go/kubernetes"

	"github.com/portolan-mesh/portolan/registrar/internal/app/apptest"
	"github.com/portolan-mesh/portolan/scripts/harness/apiservertest"
	"github.com/portolan-mesh/portolan/scripts/harness/programtest"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const (
	// narrowRole lacks the permissions for routes.
	narrowRole = `
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: portolan-controller}
rules:
- {apiGroups: [""], resources: [nodes], verbs: [list, watch]}
- {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [list]}
- {apiGroups: [endpoint.aether.io], resources: [serviceendpoints], verbs: [list, delete, administer]}`
	route = `
apiVersion: gateway.networking.k8s.io/v1
kind: GRPCRoute
metadata: {name: canary}
spec: {parentRefs: [{group: endpoint.aether.io, kind: MeshService, name: orders}]}`
	failedNode = `
apiVersion: v1
kind: Node
metadata: {name: portolan-node}
status: {conditions: [{type: Ready, status: Unknown, lastTransitionTime: %q}]}`
	heartbeat = `
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata: {name: healthy, namespace: kube-node-lease}
spec: {renewTime: %q}`
	endpoint = `
apiVersion: endpoint.aether.io/v1alpha1
kind: ServiceEndpoint
metadata: {name: orders-1}
spec: {addresses: [10.88.0.4], clusterName: orders.default.aether.internal, containerID: a, generation: 1, health: Healthy, ip: 10.88.0.4,
  nodeName: portolan-node, podName: orders-1, podUID: a, port: 8080, ports: "8080", service: orders, serviceAccount: shop,
  sinceUnixNanos: 1, trustDomain: aether.internal, uid: a-eth0, weight: 1}`
)

func readManifest(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(repo.Path("registrar/deploy/" + name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// TestMain makes the test binary act as the registrar for startController.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "controller" {
		os.Exit(apptest.NewProgram(NewCommand)(os.Args[1:], os.Stdout, os.Stderr))
	}
	os.Exit(m.Run())
}

// startController runs the command until the test has finished. It needs its own process, because it replaces klog's global logger,
// which the clients of all tests read.
func startController(t *testing.T, args ...string) *programtest.Program {
	t.Helper()
	controller := programtest.Start(t, filepath.Join(t.TempDir(), "log"), os.Args[0], append([]string{"controller"}, args...)...)
	t.Cleanup(func() {
		controller.Signal(t, syscall.SIGTERM)
		if err := controller.Wait(); err != nil || t.Failed() { // the race detector sets the exit status too
			t.Errorf("the controller exits with %v, and has logged:\n%s", err, controller.Log())
		}
	})
	return controller
}

// Without the permissions for routes, the controller still removes the endpoints of a failed node. It writes the status
// of routes as soon as it has them, with its Lease in the namespace that the flag names. It is Ready only
// while it can use the API server.
func TestMissingPermissions(t *testing.T) {
	t.Parallel()
	server := apiservertest.Start(t)
	kubeconfig := apiservertest.WriteKubeconfig(t, server.PodAccount(t, "mesh", "portolan-controller", "healthy"), "")
	rbac := strings.ReplaceAll(readManifest(t, "rbac/controller.yaml"), "portolan-system", "mesh")
	server.InstallGatewayAPI(t, "grpcroutes")
	for _, manifest := range []string{rbac, narrowRole, readManifest(t, "crd/endpoint.aether.io_serviceendpoints.yaml"), route, endpoint} {
		server.Apply(t, manifest)
	}
	server.Apply(t, fmt.Sprintf(failedNode, time.Now().Format(time.RFC3339)))
	address := programtest.FreeAddress(t, 15074).String() + ":15074"
	controller := startController(t, "--kubeconfig="+kubeconfig, "--namespace=mesh", "--after=0", "--http-address="+address)
	admin := clientgo.NewForConfigOrDie(server.Admin()).CoreV1().RESTClient()
	wait.Until(t, "the endpoint is removed, and the missing permission is logged", func() bool {
		server.Apply(t, fmt.Sprintf(heartbeat, time.Now().Format(metav1.RFC3339Micro)))
		err := admin.Get().AbsPath("/apis/endpoint.aether.io/v1alpha1/namespaces/default/serviceendpoints/orders-1").Do(t.Context()).Error()
		return apierrors.IsNotFound(err) && strings.Contains(controller.Log(), "apply the ClusterRole portolan-controller")
	})
	server.Apply(t, rbac)
	wait.Until(t, "the route has a status", func() bool {
		got, _ := admin.Get().AbsPath("/apis/gateway.networking.k8s.io/v1/namespaces/default/grpcroutes/canary").DoRaw(t.Context())
		return strings.Contains(string(got), "The route applies to MeshService default/orders")
	})
	awaitReadiness(t, address, http.StatusOK)
	server.Stop(t)
	awaitReadiness(t, address, http.StatusServiceUnavailable)
}

func awaitReadiness(t *testing.T, address string, want int) {
	t.Helper()
	wait.Until(t, fmt.Sprint("/readyz responds with ", want), func() bool {
		response, err := http.Get("http://" + address + "/readyz")
		return err == nil && response.Body.Close() == nil && response.StatusCode == want
	})
}
