package kubernetes

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	authenticationv1 "k8s.io/api/authentication/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"

	"github.com/portolan-mesh/portolan/api/endpoint/v1alpha1"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// account is an account at the API server, with the backend's client.
type account struct {
	name string
	*client
}

func (c *cluster) newAccount(t *testing.T, name string, config *rest.Config) account {
	t.Helper()
	made, err := newClient(config)
	must(t, err)
	t.Cleanup(made.close)
	return account{name: name, client: made}
}

// bindRole gives a ClusterRole to a user.
func (c *cluster) bindRole(t *testing.T, role, user string) {
	t.Helper()
	_, err := c.admin.RbacV1().ClusterRoleBindings().Create(t.Context(), &rbacv1.ClusterRoleBinding{
		GenerateName: "test-",
		RoleRef:      rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: role},
		Subjects:     []rbacv1.Subject{{APIGroup: rbacv1.GroupName, Kind: rbacv1.UserKind, Name: user}},
	}, metav1.CreateOptions{})
	must(t, err)
}

// ownedObject returns the object of a pod that the API server gave a UID.
func ownedObject(t *testing.T, node, uid string) *v1alpha1.ServiceEndpoint {
	t.Helper()
	ep := newEndpoint(node, uid, 1)
	ep.PodUID = "4c0b6ad5-0000-4000-8000-000000000001"
	object, err := objectOf(ep, "")
	must(t, err)
	return object
}

// A registrar may write only its own node's endpoints. Others may at most delete,
// to clean up or to administer. No account may move an endpoint to another node.
func TestPolicy(t *testing.T) {
	c := reusePolicyCluster(t)
	registrar1 := c.newAccount(t, "registrar of n1", c.server.PodAccount(t, "portolan-system", "portolan-registrar", "n1"))
	registrar2 := c.newAccount(t, "registrar of n2", c.server.PodAccount(t, "portolan-system", "portolan-registrar", "n2"))
	pod := c.newAccount(t, "a pod's own account", c.server.PodAccount(t, "shop", "checkout", "n1"))
	user := func(name string) account {
		return c.newAccount(t, name, c.server.User(rest.ImpersonationConfig{UserName: name, Groups: []string{"system:authenticated"}}))
	}
	const collectorName, emptierName = "system:serviceaccount:kube-system:generic-garbage-collector", "system:serviceaccount:kube-system:namespace-controller"
	collector, emptier := user(collectorName), user(emptierName)
	writer, operator := user("writer"), user("operator")
	admin := c.newAccount(t, "administrator", c.server.Admin())
	// A registrar with permission by RBAC, and an operator with administrator rights.
	c.bindRole(t, "portolan-registrar-endpoints", "writer")
	c.bindRole(t, "portolan-registrar-endpoints", "operator")
	c.bindRole(t, "portolan-registrar-endpoints", collectorName) // there is no controller manager here, which would create its role
	c.bindRole(t, "portolan-registrar-endpoints", emptierName)
	administers := c.server.UniqueName("administers")
	_, err := c.admin.RbacV1().ClusterRoles().Create(t.Context(), &rbacv1.ClusterRole{
		Name:  administers,
		Rules: []rbacv1.PolicyRule{{APIGroups: []string{v1alpha1.Group}, Resources: []string{v1alpha1.Resource}, Verbs: []string{"administer"}}},
	}, metav1.CreateOptions{})
	must(t, err)
	c.bindRole(t, administers, "operator")

	object := func(uid string) *v1alpha1.ServiceEndpoint { return ownedObject(t, "n1", uid) }
	// The API server needs a moment before a policy and permissions take effect.
	wait.Until(t, "the policy works", func() bool {
		_, err := registrar2.apply(t.Context(), object("probe"))
		return apierrors.IsForbidden(err) && strings.Contains(err.Error(), "only the registrar of that node may write it, not one of node n2")
	})
	wait.Until(t, "the rights work", func() bool {
		_, err := operator.list(t.Context(), metav1.NamespaceAll, metav1.ListOptions{})
		_, err2 := registrar1.list(t.Context(), metav1.NamespaceAll, metav1.ListOptions{})
		return err == nil && err2 == nil
	})

	forbidden := func(a account, what string, err error) {
		t.Helper()
		if !apierrors.IsForbidden(err) {
			t.Errorf("%s could %s: %v", a.name, what, err)
		}
	}
	allowed := func(a account, what string, err error) {
		t.Helper()
		if err != nil {
			t.Errorf("%s could not %s: %v", a.name, what, err)
		}
	}
	others := []account{registrar2, pod, collector, emptier, writer, operator, admin}
	for _, w := range others {
		_, err := w.apply(t.Context(), object("a"))
		forbidden(w, "create an endpoint of n1", err)
	}
	made, err := registrar1.apply(t.Context(), object("a"))
	allowed(registrar1, "create an endpoint of n1", err)

	changed := object("a")
	changed.Spec.Weight = 9
	for _, w := range others {
		_, err := w.apply(t.Context(), changed)
		forbidden(w, "change an endpoint of n1", err)
	}
	_, err = registrar1.apply(t.Context(), changed)
	allowed(registrar1, "change an endpoint of n1", err)

	// A change of metadata alone is allowed, because the garbage collector removes owners.
	labeled := changed.DeepCopy()
	for i, w := range []account{collector, emptier, operator, admin} {
		labeled.Labels = map[string]string{"round": fmt.Sprint(i)}
		_, err := w.apply(t.Context(), labeled)
		allowed(w, "change metadata", err)
	}
	for _, w := range []account{registrar2, pod, writer} {
		labeled.Labels = map[string]string{"round": "x"}
		_, err := w.apply(t.Context(), labeled)
		forbidden(w, "change metadata", err)
	}

	moved := object("a")
	moved.Spec.NodeName = "n2"
	for _, w := range []account{registrar1, registrar2} {
		if _, err := w.apply(t.Context(), moved); !apierrors.IsForbidden(err) && !apierrors.IsInvalid(err) {
			t.Errorf("%s moved an endpoint to another node: %v", w.name, err)
		}
	}

	for _, w := range []account{registrar2, pod, writer} {
		forbidden(w, "delete an endpoint of n1", w.delete(t.Context(), objectKey("a"), made.UID))
	}
	for _, w := range []account{registrar1, collector, emptier, operator, admin} {
		next, err := registrar1.apply(t.Context(), object("a"))
		allowed(registrar1, "create an endpoint of n1", err)
		allowed(w, "delete an endpoint of n1", w.delete(t.Context(), objectKey("a"), next.UID))
	}

	// A token of the same account that is not bound to a node does not belong
	// to a registrar.
	token, err := c.admin.CoreV1().ServiceAccounts("portolan-system").CreateToken(t.Context(), "portolan-registrar", &authenticationv1.TokenRequest{}, metav1.CreateOptions{})
	must(t, err)
	config := rest.CopyConfig(c.server.Admin())
	config.BearerToken = token.Status.Token
	unbound := c.newAccount(t, "an unbound token", config)
	_, err = unbound.apply(t.Context(), object("a"))
	forbidden(unbound, "create an endpoint", err)
	if err == nil || !strings.Contains(err.Error(), "has no token that is bound to a pod of a node") {
		t.Errorf("the reason is %v", err)
	}
}

// Each object must be owned by its pod and by nothing else, without finalizers. So
// the garbage collector deletes an object that was written without a pod.
func TestPolicyOwner(t *testing.T) {
	c := reusePolicyCluster(t)
	registrar := c.newAccount(t, "registrar of n1", c.server.PodAccount(t, "portolan-system", "portolan-registrar", "n1"))
	const refusal = "it must have the pod of its spec as its one owner"
	refused := func(err error) bool { return apierrors.IsForbidden(err) && strings.Contains(err.Error(), refusal) }
	free := func(o *v1alpha1.ServiceEndpoint) { o.OwnerReferences = nil }
	wait.Until(t, "the policy and the rights work", func() bool {
		probe := ownedObject(t, "n1", "probe")
		free(probe)
		_, err := registrar.apply(t.Context(), probe)
		return refused(err)
	})

	_, err := registrar.apply(t.Context(), ownedObject(t, "n1", "a"))
	must(t, err)
	first := func(o *v1alpha1.ServiceEndpoint) *metav1.OwnerReference { return &o.OwnerReferences[0] }
	for name, change := range map[string]func(*v1alpha1.ServiceEndpoint){
		"no owner":        free,
		"another's name":  func(o *v1alpha1.ServiceEndpoint) { first(o).Name = "payments-2" },
		"another's UID":   func(o *v1alpha1.ServiceEndpoint) { first(o).UID = "4c0b6ad5-0000-4000-8000-000000000002" },
		"another group":   func(o *v1alpha1.ServiceEndpoint) { first(o).APIVersion = "apps/v1" },
		"another kind":    func(o *v1alpha1.ServiceEndpoint) { first(o).Kind = "ConfigMap" },
		"a second owner":  func(o *v1alpha1.ServiceEndpoint) { o.OwnerReferences = append(o.OwnerReferences, namespaceOwner()) },
		"no pod name":     func(o *v1alpha1.ServiceEndpoint) { o.Spec.PodName = "" },
		"no pod UID":      func(o *v1alpha1.ServiceEndpoint) { o.Spec.PodUID = "" },
		"a finalizer":     func(o *v1alpha1.ServiceEndpoint) { o.Finalizers = []string{"example.com/stay"} },
		"only a new name": func(o *v1alpha1.ServiceEndpoint) { o.Spec.PodName = "payments-2" },
	} {
		for what, uid := range map[string]string{"create": "b", "change": "a"} {
			o := ownedObject(t, "n1", uid)
			change(o)
			if _, err := registrar.apply(t.Context(), o); !refused(err) {
				t.Errorf("%s with %s: %v", what, name, err)
			}
		}
	}

	// Only the object of a static pod is owned by its node.
	nodes := map[string]types.UID{}
	for _, name := range []string{"n1", "n2"} {
		c.server.PodAccount(t, "portolan-system", "portolan-registrar", name)
		n, err := c.admin.CoreV1().Nodes().Get(t.Context(), name, metav1.GetOptions{})
		must(t, err)
		nodes[name] = n.UID
	}
	static := func(owner string, uid types.UID) *v1alpha1.ServiceEndpoint {
		o := ownedObject(t, "n1", "c")
		o.Spec.PodUID = "ce9dfd1633d73a68286f7e6287f4b407"
		o.OwnerReferences = []metav1.OwnerReference{{APIVersion: "v1", Kind: "Node", Name: owner, UID: uid}}
		return o
	}
	_, err = registrar.apply(t.Context(), static("n1", nodes["n1"]))
	must(t, err)
	ordinary := static("n1", nodes["n1"])
	ordinary.Spec.PodUID = ownedObject(t, "n1", "c").Spec.PodUID
	ofPod := static("n1", nodes["n1"])
	ofPod.OwnerReferences[0] = metav1.OwnerReference{APIVersion: "v1", Kind: "Pod", Name: ofPod.Spec.PodName, UID: types.UID(ofPod.Spec.PodUID)}
	for name, o := range map[string]*v1alpha1.ServiceEndpoint{
		"another node": static("n2", nodes["n2"]), "another node's UID": static("n1", nodes["n2"]), "another node's name": static("n2", nodes["n1"]),
		"the node for a pod of the API server": ordinary, "no object": ofPod,
	} {
		if _, err := registrar.apply(t.Context(), o); !refused(err) {
			t.Errorf("owned by %s: %v", name, err)
		}
	}

	// Changing an object that is being deleted is allowed.
	must(t, c.raw.Resource(v1alpha1.GroupVersion().WithResource(v1alpha1.Resource)).Namespace("shop").
		Delete(t.Context(), objectKey("a").Name, metav1.DeleteOptions{PropagationPolicy: new(metav1.DeletePropagationForeground)}))
	changed := ownedObject(t, "n1", "a")
	changed.Spec.Weight = 9
	result, err := registrar.apply(t.Context(), changed)
	must(t, err)
	if len(result.Finalizers) == 0 {
		t.Error("the object is not being deleted")
	}
}

// awaitPolicy waits until the policy refuses what RBAC allows the registrar of n1.
func awaitPolicy(t *testing.T, registrar account) {
	t.Helper()
	wait.Until(t, "the policy and the rights work", func() bool {
		probe := ownedObject(t, "n1", "probe")
		probe.OwnerReferences = nil
		_, err := registrar.apply(t.Context(), probe)
		return apierrors.IsForbidden(err) && strings.Contains(err.Error(), "as its one owner")
	})
}

// If a pod's API object is recreated, the record's object is updated in place with the new owner. If it was deleted
// together with the former owner, it is written again without the usual delay.
func TestPolicyNewOwner(t *testing.T) {
	c := reusePolicyCluster(t)
	config := c.server.PodAccount(t, "portolan-system", "portolan-registrar", "n1")
	awaitPolicy(t, c.newAccount(t, "registrar of n1", config))
	n := newNode(t, "n1", config)
	ep := newEndpoint("n1", "a", 1)
	publish := func(mirror string) {
		t.Helper()
		ep.PodUID, ep.Generation = "4c0b6ad5-0000-4000-8000-00000000000"+mirror, ep.Generation+1
		must(t, n.Publish(t.Context(), ep))
	}
	isOwned := func() bool {
		object, ok := c.listObjects(t)[objectKey("a").Name]
		return ok && len(object.OwnerReferences) == 1 && string(object.OwnerReferences[0].UID) == ep.PodUID && object.Spec.PodUID == ep.PodUID
	}
	publish("1")
	wait.Until(t, "the object of the first mirror", isOwned)
	made := c.listObjects(t)[objectKey("a").Name].UID
	publish("2")
	wait.Until(t, "the object of the second mirror", isOwned)
	if now := c.listObjects(t)[objectKey("a").Name].UID; now != made {
		t.Error("the object was recreated for its new owner")
	}
	// The garbage collector deletes the object faster than the kubelet recreates
	// the pod, many times.
	const removals = 12 // the next put-back is in minutes
	n.mu.Lock()
	n.own[objectKey("a")].putBacks, n.own[objectKey("a")].last = removals, time.Now()
	n.mu.Unlock()
	must(t, c.objects.delete(t.Context(), objectKey("a"), made))
	wait.Until(t, "the registrar knows that the object is gone", func() bool { return n.metricValue(t, "portolan_registry_put_back_total") > 0 })
	publish("3")
	wait.Until(t, "the object of the third mirror", isOwned)
}

// The object of a static pod is owned by its node, because its mirror pod can be deleted while the pod runs.
func TestPolicyStaticPod(t *testing.T) {
	c := reusePolicyCluster(t)
	config := c.server.PodAccount(t, "portolan-system", "portolan-registrar", "n1")
	awaitPolicy(t, c.newAccount(t, "registrar of n1", config))
	n := newNode(t, "n1", config)
	ep := newEndpoint("n1", "a", 1)
	ep.PodUID = "ce9dfd1633d73a68286f7e6287f4b407"
	must(t, n.Publish(t.Context(), ep))
	c.awaitObjects(t, 1)
	node, err := c.admin.CoreV1().Nodes().Get(t.Context(), "n1", metav1.GetOptions{})
	must(t, err)
	want := []metav1.OwnerReference{{APIVersion: "v1", Kind: "Node", Name: "n1", UID: node.UID}}
	if d := cmp.Diff(want, c.listObjects(t)[objectKey("a").Name].OwnerReferences); d != "" {
		t.Errorf("owner (-want +got):\n%s", d)
	}
}

// tokens is a transport with a token that the kubelet replaces.
type tokens struct {
	http.RoundTripper

	now *atomic.Pointer[string]
}

func (t tokens) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set("Authorization", "Bearer "+*t.now.Load())
	return t.RoundTripper.RoundTrip(r)
}

// If a node is registered again, because it was deleted and its kubelet restarted, it becomes a different owner,
// which the next token names. The registrar keeps running.
func TestPolicyStaticPodOfNewNode(t *testing.T) {
	c := reusePolicyCluster(t)
	var token atomic.Pointer[string]
	account := func() *rest.Config {
		config := c.server.PodAccount(t, "portolan-system", "portolan-registrar", "n1")
		token.Store(&config.BearerToken)
		return config
	}
	config := rest.CopyConfig(account())
	awaitPolicy(t, c.newAccount(t, "registrar of n1", config))
	config.BearerToken = ""
	config.WrapTransport = func(rt http.RoundTripper) http.RoundTripper { return tokens{rt, &token} }
	n := newNode(t, "n1", config)
	ep := newEndpoint("n1", "a", 1)
	ep.PodUID = "ce9dfd1633d73a68286f7e6287f4b407"
	must(t, n.Publish(t.Context(), ep))
	wait.Until(t, "the object is made", func() bool { _, ok := c.listObjects(t)[objectKey("a").Name]; return ok })
	was := c.listObjects(t)[objectKey("a").Name]

	must(t, c.admin.CoreV1().Nodes().Delete(t.Context(), "n1", metav1.DeleteOptions{}))
	account() // creates the node again
	node, err := c.admin.CoreV1().Nodes().Get(t.Context(), "n1", metav1.GetOptions{})
	must(t, err)
	wait.Until(t, "a token names the new node", func() bool {
		uid, err := c.newAccount(t, "", account()).nodeUID(t.Context())
		return err == nil && uid == node.UID
	})
	must(t, c.objects.delete(t.Context(), objectKey("a"), was.UID)) // like the garbage collector
	wait.Until(t, "the record belongs to the new node", func() bool {
		n.retryNow()
		object, ok := c.listObjects(t)[objectKey("a").Name]
		return ok && object.OwnerReferences[0].UID == node.UID
	})
}

// namespaceOwner returns an owner that exists for the whole test.
func namespaceOwner() metav1.OwnerReference {
	return metav1.OwnerReference{APIVersion: "v1", Kind: "Namespace", Name: "shop", UID: "4c0b6ad5-0000-4000-8000-000000000003"}
}

// The schema refuses invalid objects from every client.
func TestSchema(t *testing.T) {
	c := reuseCluster(t)
	for want, change := range map[string]func(*v1alpha1.ServiceEndpointSpec){
		"spec.ip":                 func(s *v1alpha1.ServiceEndpointSpec) { s.IP = "fe80::1%eth0" },
		"spec.addresses[1]":       func(s *v1alpha1.ServiceEndpointSpec) { s.Addresses[1] = "payments" },
		"spec.ports":              func(s *v1alpha1.ServiceEndpointSpec) { s.Ports = "08080" },
		"port is not among ports": func(s *v1alpha1.ServiceEndpointSpec) { s.Port = 80 },
		"port is missing":         func(s *v1alpha1.ServiceEndpointSpec) { s.Port = 0 },
		"spec.health":             func(s *v1alpha1.ServiceEndpointSpec) { s.Health = "Ill" },
		"spec.portHealth":         func(s *v1alpha1.ServiceEndpointSpec) { s.PortHealth["9090"] = "Ill" },
		"spec.weight":             func(s *v1alpha1.ServiceEndpointSpec) { s.Weight = 65536 },
		"spec.service":            func(s *v1alpha1.ServiceEndpointSpec) { s.Service = "Pay" },
		"spec.generation":         func(s *v1alpha1.ServiceEndpointSpec) { s.Generation = 0 },
		"spec.nodeName":           func(s *v1alpha1.ServiceEndpointSpec) { s.NodeName = "" },
		"spec.trustDomain":        func(s *v1alpha1.ServiceEndpointSpec) { s.TrustDomain = "a/b" },
		"at most 63 bytes":        func(s *v1alpha1.ServiceEndpointSpec) { s.Metadata[strings.Repeat("k", 64)] = "v" },
	} {
		object, err := objectOf(newEndpoint("n1", "a", 1), "")
		must(t, err)
		change(&object.Spec)
		if _, err := c.objects.apply(t.Context(), object); !apierrors.IsInvalid(err) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", want, err)
		}
	}
	object, err := objectOf(newEndpoint("n1", "a", 1), "")
	must(t, err)
	_, err = c.objects.apply(t.Context(), object)
	must(t, err)
	for want, change := range map[string]func(*v1alpha1.ServiceEndpointSpec){
		"does not move to another node": func(s *v1alpha1.ServiceEndpointSpec) { s.NodeName = "n2" },
		"the uid of a record":           func(s *v1alpha1.ServiceEndpointSpec) { s.UID = "other" },
	} {
		other := object.DeepCopy()
		change(&other.Spec)
		if _, err := c.objects.apply(t.Context(), other); !apierrors.IsInvalid(err) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", want, err)
		}
	}
}
