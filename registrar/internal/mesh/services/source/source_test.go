package source

import (
	"context"
	"log/slog"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/yaml"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/apiservertest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// watched is a Source that feeds an engine, and an administrator's client for the namespace "default".
type watched struct {
	t      *testing.T
	admin  kubernetes.Interface
	source *Source

	mu     sync.Mutex
	engine *services.Engine
}

func (w *watched) start() (stop func()) {
	ctx, cancel := context.WithCancel(w.t.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		w.source.Run(ctx, func(b services.Batch) {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.engine.Apply(b)
		})
	})
	stop = func() { cancel(); wg.Wait() }
	w.t.Cleanup(stop)
	return stop
}

// waitForTargets waits until a Service has these targets, or until it is unknown if want is "unknown".
func (w *watched) waitForTargets(name, want string) {
	w.t.Helper()
	wait.For(w.t, func() string {
		w.mu.Lock()
		defer w.mu.Unlock()
		got := []string{"unknown"}
		if v, ok := w.engine.View(model.ServiceKey{Namespace: "default", Name: name}); ok {
			got = nil
			for _, ep := range v.Ports[0].Endpoints {
				got = append(got, ep.Target.String())
			}
		}
		if text := strings.Join(got, " "); text != want {
			return name + " has the targets " + text + ", want " + want
		}
		return ""
	})
}

func (w *watched) createService(name string) {
	_, err := w.admin.CoreV1().Services("default").Create(w.t.Context(), &corev1.Service{
		Name: name, Spec: corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: 80}}},
	}, metav1.CreateOptions{})
	must(w.t, err)
}

// createSlice creates a slice with one endpoint, which is also its name.
func (w *watched) createSlice(service, address string, labels ...string) *discoveryv1.EndpointSlice {
	s := &discoveryv1.EndpointSlice{
		Name: address, Labels: map[string]string{discoveryv1.LabelServiceName: service},
		AddressType: discoveryv1.AddressTypeIPv4, Ports: []discoveryv1.EndpointPort{{Port: new(int32(8080))}},
		Endpoints: []discoveryv1.Endpoint{{Addresses: []string{address}}},
	}
	for _, label := range labels {
		s.Labels[label] = ""
	}
	s, err := w.admin.DiscoveryV1().EndpointSlices("default").Create(w.t.Context(), s, metav1.CreateOptions{})
	must(w.t, err)
	return s
}

// bindShippedRole gives a user the ClusterRole of the registrar's manifest.
func (w *watched) bindShippedRole(user string) {
	manifest, err := os.ReadFile("../../../../deploy/rbac/registrar.yaml")
	must(w.t, err)
	var role rbacv1.ClusterRole
	for decoder := yaml.NewYAMLToJSONDecoder(strings.NewReader(string(manifest))); role.Kind != "ClusterRole"; {
		role = rbacv1.ClusterRole{}
		must(w.t, decoder.Decode(&role))
	}
	_, err = w.admin.RbacV1().ClusterRoles().Create(w.t.Context(), &role, metav1.CreateOptions{})
	must(w.t, err)
	_, err = w.admin.RbacV1().ClusterRoleBindings().Create(w.t.Context(), &rbacv1.ClusterRoleBinding{
		Name: user, RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: role.Name},
		Subjects: []rbacv1.Subject{{Kind: rbacv1.UserKind, Name: user}},
	}, metav1.CreateOptions{})
	must(w.t, err)
}

// protobufChecker fails the test if a successful response is not protobuf.
type protobufChecker struct {
	t    *testing.T
	next http.RoundTripper
}

func (c protobufChecker) RoundTrip(request *http.Request) (*http.Response, error) {
	response, err := c.next.RoundTrip(request)
	if err == nil && response.StatusCode == http.StatusOK {
		if got := response.Header.Get("Content-Type"); !strings.HasPrefix(got, "application/vnd.kubernetes.protobuf") {
			c.t.Errorf("%s has the content type %s, want protobuf", request.URL.Path, got)
		}
	}
	return response, err
}

// With the shipped ClusterRole, the source delivers lists and changes as protobuf, catches up after a pause,
// and reports an outage. Without it, the error names the fix.
func TestWatch(t *testing.T) {
	t.Parallel()
	server := apiservertest.Start(t)
	config := server.User(rest.ImpersonationConfig{UserName: "registrar"})
	config.Wrap(func(next http.RoundTripper) http.RoundTripper { return protobufChecker{t, next} })
	client := kubernetes.NewForConfigOrDie(config)
	w := &watched{
		t: t, admin: kubernetes.NewForConfigOrDie(server.Admin()), engine: services.New("node1", ""),
		source: New(Config{Client: client, Log: slog.New(slog.DiscardHandler)}),
	}
	w.createService("pay")
	first := w.createSlice("pay", "10.1.0.1")
	w.createService("peers")
	w.createSlice("peers", "10.1.0.9", corev1.IsHeadlessService)
	stop := w.start()
	wait.Until(t, "the missing permission is reported", func() bool {
		err := w.source.Health()
		return err != nil && strings.Contains(err.Error(), "apply the ClusterRole")
	})
	w.bindShippedRole("registrar")
	w.waitForTargets("pay", "10.1.0.1:8080")
	w.waitForTargets("peers", "10.1.0.9:8080")
	wait.Until(t, "the source is healthy", func() bool { return w.source.Health() == nil })

	slices := w.admin.DiscoveryV1().EndpointSlices("default")
	w.createService("stock")
	w.createSlice("stock", "10.1.0.2")
	first.Labels[discoveryv1.LabelServiceName] = "stock"
	_, err := slices.Update(t.Context(), first, metav1.UpdateOptions{})
	must(t, err)
	w.waitForTargets("stock", "10.1.0.1:8080 10.1.0.2:8080")
	w.waitForTargets("pay", "")
	must(t, slices.Delete(t.Context(), "10.1.0.1", metav1.DeleteOptions{}))
	must(t, w.admin.CoreV1().Services("default").Delete(t.Context(), "pay", metav1.DeleteOptions{}))
	w.waitForTargets("stock", "10.1.0.2:8080")
	w.waitForTargets("pay", "unknown")

	stop()
	must(t, slices.Delete(t.Context(), "10.1.0.2", metav1.DeleteOptions{}))
	w.start()
	w.waitForTargets("stock", "")

	server.Stop(t)
	wait.Until(t, "the outage is reported", func() bool { return w.source.Health() != nil })
	w.waitForTargets("stock", "")
}
