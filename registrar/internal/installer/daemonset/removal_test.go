package daemonset

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	kubeappsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/portolan-mesh/portolan/scripts/harness/apiservertest"
)

const name = "portolan-registrar"

var shared apiservertest.Shared

func TestMain(m *testing.M) {
	defer shared.Close()
	m.Run()
}

// On a real API server: Removed returns true for a DaemonSet that is deleted or terminating, false for an
// existing DaemonSet, and an error without a valid response.
func TestRemoved(t *testing.T) {
	t.Parallel()
	const namespace = "portolan-system"
	server := apiservertest.Start(t)
	admin := kubernetes.NewForConfigOrDie(server.Admin())
	noRights := server.PodAccount(t, namespace, "powerless", "node1") // also creates the namespace
	strange := httptest.NewServer(http.NotFoundHandler())
	defer strange.Close()
	hanging := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }))
	defer hanging.Close()
	expired := rest.AnonymousClientConfig(server.Admin())
	expired.BearerToken = "expired"
	sets := admin.AppsV1().DaemonSets(namespace)

	check := func(what string, cfg *rest.Config, want bool, wantErr string) {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		if wantErr == "deadline exceeded" {
			cancel()
			ctx, cancel = context.WithTimeout(t.Context(), 200*time.Millisecond)
		}
		defer cancel()
		got, err := removalFor(cfg, namespace).Removed(ctx)
		switch {
		case got != want, wantErr == "" && err != nil:
			t.Errorf("%s: removed %v, %v, want %v", what, got, err, want)
		case wantErr != "" && (err == nil || !strings.Contains(err.Error(), wantErr) || !strings.Contains(err.Error(), namespace+"/"+name)):
			t.Errorf("%s: error %v, want one with %q that names the DaemonSet", what, err, wantErr)
		}
	}

	check("never there", server.Admin(), true, "")
	if _, err := sets.Create(t.Context(), daemonSet(), metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	check("there", server.Admin(), false, "")
	check("no rights", noRights, false, "forbidden")
	check("expired token", expired, false, "nauthorized")
	check("a 404 that is not the API's", &rest.Config{Host: strange.URL}, false, "could not find")
	check("no answer", &rest.Config{Host: hanging.URL}, false, "deadline exceeded")
	server.Stop(t)
	check("no API server", server.Admin(), false, "conn") // the connection is refused, or the existing connection is closed
	server.Restart(t)
	foreground := metav1.DeletePropagationForeground // no controller runs, so the DaemonSet stays terminating
	if err := sets.Delete(t.Context(), name, metav1.DeleteOptions{PropagationPolicy: &foreground}); err != nil {
		t.Fatal(err)
	}
	check("in deletion", server.Admin(), true, "")
}

// `kubectl delete -k` deletes the account and its permissions before the DaemonSet, so the API server refuses
// the final request. Removed then relies on the deletion that the watches have seen.
func TestRemovedWithItsRights(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		what   string
		remove func(ctx context.Context, admin kubernetes.Interface, namespace string) error
	}{
		{"the DaemonSet", func(ctx context.Context, admin kubernetes.Interface, namespace string) error {
			return admin.AppsV1().DaemonSets(namespace).Delete(ctx, name, metav1.DeleteOptions{})
		}},
		{"its namespace", func(ctx context.Context, admin kubernetes.Interface, namespace string) error {
			return admin.CoreV1().Namespaces().Delete(ctx, namespace, metav1.DeleteOptions{})
		}},
	} {
		t.Run(tt.what, func(t *testing.T) {
			t.Parallel()
			server := shared.Server(t)
			namespace := server.UniqueName("portolan-system")
			admin := kubernetes.NewForConfigOrDie(server.Admin())
			account := server.PodAccount(t, namespace, name, "node1")
			binding := grantAccess(t, admin, namespace)
			if _, err := admin.AppsV1().DaemonSets(namespace).Create(t.Context(), daemonSet(), metav1.CreateOptions{}); err != nil {
				t.Fatal(err)
			}
			watches := make(chan string, 100)
			account.Wrap(func(next http.RoundTripper) http.RoundTripper { return watchCounter{next, watches} })
			r := removalFor(account, namespace)
			ctx, stop := context.WithCancel(t.Context())
			ended := make(chan struct{})
			go func() { defer close(ended); r.Run(ctx) }()
			defer func() { stop(); <-ended }()
			timeout, end := context.WithTimeout(t.Context(), time.Minute)
			defer end()
			for seen := map[string]bool{}; len(seen) < 2; {
				select {
				case path := <-watches:
					seen[path] = true
				case <-timeout.Done():
					t.Fatalf("only watches of %v", seen)
				}
			}
			if removed, err := r.Removed(t.Context()); removed || err != nil {
				t.Fatalf("before: %v, %v", removed, err)
			}
			if err := admin.RbacV1().ClusterRoleBindings().Delete(t.Context(), binding, metav1.DeleteOptions{}); err != nil {
				t.Fatal(err)
			}
			deadline := time.Now().Add(time.Minute)
			for ; ; time.Sleep(10 * time.Millisecond) {
				removed, err := r.Removed(t.Context())
				if removed || time.Now().After(deadline) {
					t.Fatalf("without rights: %v, %v, want an error", removed, err)
				}
				if err != nil {
					break
				}
			}
			if err := tt.remove(t.Context(), admin, namespace); err != nil {
				t.Fatal(err)
			}
			for ; ; time.Sleep(10 * time.Millisecond) {
				removed, err := r.Removed(t.Context())
				if removed {
					return
				}
				if time.Now().After(deadline) {
					t.Fatalf("after the removal: %v, %v", removed, err)
				}
			}
		})
	}
}

// watchCounter reports every watch that the API server has accepted.
type watchCounter struct {
	next    http.RoundTripper
	watches chan<- string
}

func (w watchCounter) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := w.next.RoundTrip(r)
	if err == nil && resp.StatusCode == http.StatusOK && r.URL.Query().Get("watch") != "" {
		w.watches <- r.URL.Path
	}
	return resp, err
}

func removalFor(cfg *rest.Config, namespace string) *Removal {
	return New(Config{Client: kubernetes.NewForConfigOrDie(cfg), Namespace: namespace, Name: name, Log: slog.New(slog.DiscardHandler)})
}

// grantAccess gives the account the permissions from the manifests and returns the binding's name. Role and
// binding are cluster-wide, so they are named after the test's namespace.
func grantAccess(t *testing.T, admin kubernetes.Interface, namespace string) string {
	t.Helper()
	verbs := []string{"get", "list", "watch"}
	role := &rbacv1.ClusterRole{Name: namespace, Rules: []rbacv1.PolicyRule{
		{APIGroups: []string{"apps"}, Resources: []string{"daemonsets"}, ResourceNames: []string{name}, Verbs: verbs},
		{APIGroups: []string{""}, Resources: []string{"namespaces"}, Verbs: verbs},
	}}
	binding := &rbacv1.ClusterRoleBinding{
		Name:     namespace,
		RoleRef:  rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: namespace},
		Subjects: []rbacv1.Subject{{Kind: "ServiceAccount", Namespace: namespace, Name: name}},
	}
	if _, err := admin.RbacV1().ClusterRoles().Create(t.Context(), role, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	if _, err := admin.RbacV1().ClusterRoleBindings().Create(t.Context(), binding, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	return binding.Name
}

func daemonSet() *kubeappsv1.DaemonSet {
	labels := map[string]string{"app": name}
	return &kubeappsv1.DaemonSet{
		Name: name,
		Spec: kubeappsv1.DaemonSetSpec{
			Selector: &metav1.LabelSelector{MatchLabels: labels},
			Template: corev1.PodTemplateSpec{
				ObjectMeta: metav1.ObjectMeta{Labels: labels},
				Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "c", Image: "i"}}},
			},
		},
	}
}
