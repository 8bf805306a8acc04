package source_test

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/client-go/rest"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/apiservertest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

func withServices(value string) map[string]string {
	return map[string]string{annotation.KeyServices: value}
}

// awaitServices waits until the last state that the sink has received of a pod has these settings.
func (c *cluster) awaitServices(p *corev1.Pod, want model.WorkloadServices) {
	c.t.Helper()
	wait.For(c.t, func() string {
		c.mu.Lock()
		defer c.mu.Unlock()
		for _, w := range slices.Backward(c.received) {
			if w.ObjectUID == string(p.UID) {
				return cmp.Diff(want, w.Services, cmpopts.IgnoreFields(want, "Since"))
			}
		}
		return "the sink has not received " + p.Name
	})
}

// labelNamespace sets aether.io/services to a JSON value.
func (c *cluster) labelNamespace(name, value string) {
	c.t.Helper()
	patch := fmt.Appendf(nil, `{"metadata":{"labels":{%q:%s}}}`, annotation.KeyServices, value)
	must(c.t)(c.client.CoreV1().Namespaces().Patch(c.t.Context(), name, types.MergePatchType, patch, metav1.PatchOptions{}))
}

// A pod's annotation takes precedence over its label, and its label over the namespace's. aether.io/managed keeps a pod
// out only if it is on the pod.
func TestServicesPrecedence(t *testing.T) {
	t.Parallel()
	c := newCluster(t, shared.Server(t))
	labeled := c.createNamespace("shop", map[string]string{annotation.KeyServices: "true", annotation.KeyManaged: "false"})
	plain, invalid := c.createNamespace("plain", nil), c.createNamespace("invalid", withServices("yes"))
	unmanaged := map[string]string{annotation.KeyManaged: "false"}
	_, err := annotation.ParseServices("yes")
	notBoolean := model.ListProblems(err)[0]
	type want = model.WorkloadServices
	for i, tt := range []struct {
		namespace           string
		labels, annotations map[string]string
		want                want
	}{
		{plain, nil, nil, want{}},
		{labeled, nil, nil, want{Asks: true}},
		{labeled, withServices("false"), nil, want{OptOut: annotation.KeyServices}},
		{labeled, withServices("true"), withServices("false"), want{OptOut: annotation.KeyServices}},
		{plain, withServices("false"), withServices("true"), want{Asks: true, Own: true}},
		{invalid, withServices("true"), nil, want{Asks: true, Own: true}},
		{invalid, nil, nil, want{Invalid: notBoolean.WithEffect("label of the namespace")}},
		{labeled, nil, withServices("yes"), want{Asks: true, Invalid: notBoolean.WithEffect("annotation of the pod")}},
		{labeled, unmanaged, withServices("true"), want{OptOut: annotation.KeyManaged}},
		{labeled, nil, unmanaged, want{OptOut: annotation.KeyManaged}},
		{labeled, unmanaged, map[string]string{annotation.KeyPorts: "80"}, want{Asks: true}},
	} {
		c.awaitServices(c.createPod(tt.namespace, fmt.Sprint("pod-", i), c.node, func(p *corev1.Pod) {
			p.Labels, p.Annotations = tt.labels, tt.annotations
		}), tt.want)
	}
}

// The TCP ports of containers and sidecars count, unlike UDP ports and the ports of other init containers.
func TestContainerPorts(t *testing.T) {
	t.Parallel()
	c := newCluster(t, shared.Server(t))
	p := c.createPod(c.createNamespace("shop", withServices("true")), "web", c.node, func(p *corev1.Pod) {
		p.Spec.Containers[0].Ports = []corev1.ContainerPort{{ContainerPort: 8080}, {ContainerPort: 53, Protocol: corev1.ProtocolUDP}}
		p.Spec.InitContainers = []corev1.Container{
			{Name: "init", Image: "app", Ports: []corev1.ContainerPort{{ContainerPort: 1}}},
			{Name: "sidecar", Image: "app", Ports: []corev1.ContainerPort{{ContainerPort: 443}}, RestartPolicy: new(corev1.ContainerRestartPolicyAlways)},
		}
	})
	c.awaitServices(p, model.WorkloadServices{Asks: true, ContainerPorts: []uint16{443, 8080}})
}

// The sink receives a pod again when a policy that selects it changes, and when its labels select another policy.
func TestPoliciesReachPods(t *testing.T) {
	t.Parallel()
	c := newCluster(t, shared.Server(t))
	shop, other := c.createNamespace("shop", withServices("true")), c.createNamespace("other", withServices("true"))
	asDB := func(p *corev1.Pod) { p.Labels = map[string]string{"role": "db"} }
	db, web, foreign := c.createPod(shop, "db", c.node, asDB), c.createPod(shop, "web", c.node, nil), c.createPod(other, "db", c.node, asDB)
	free, blocked := model.WorkloadServices{Asks: true}, model.WorkloadServices{Asks: true, BlockingRule: "ingress rule 1 of NetworkPolicy redis"}
	c.awaitServices(db, free)

	policies := c.client.NetworkingV1().NetworkPolicies(shop)
	newPolicy := func(numbers ...int32) *networkingv1.NetworkPolicy {
		var rule networkingv1.NetworkPolicyIngressRule
		for _, n := range numbers {
			rule.Ports = append(rule.Ports, networkingv1.NetworkPolicyPort{Port: new(intstr.FromInt32(n))})
		}
		return &networkingv1.NetworkPolicy{Name: "redis", Spec: networkingv1.NetworkPolicySpec{
			PodSelector: metav1.LabelSelector{MatchLabels: db.Labels}, Ingress: []networkingv1.NetworkPolicyIngressRule{rule},
		}}
	}
	must(t)(policies.Create(t.Context(), newPolicy(6379), metav1.CreateOptions{}))
	c.awaitServices(db, blocked)
	for _, p := range []*corev1.Pod{web, foreign} {
		if w, err := c.source.Lookup(t.Context(), p.Namespace, p.Name, ""); err != nil || w.Services.BlockingRule != "" {
			t.Errorf("%s is blocked by %q, %v", w.Ref(), w.Services.BlockingRule, err)
		}
	}
	must(t)(policies.Update(t.Context(), newPolicy(6379, 15009), metav1.UpdateOptions{}))
	c.awaitServices(db, model.WorkloadServices{Asks: true, OpeningIngress: blocked.BlockingRule})
	must(t)(policies.Update(t.Context(), newPolicy(6379), metav1.UpdateOptions{}))
	asDB(web)
	must(t)(c.client.CoreV1().Pods(shop).Update(t.Context(), web, metav1.UpdateOptions{}))
	c.awaitServices(web, blocked)
	must(t)(nil, policies.Delete(t.Context(), "redis", metav1.DeleteOptions{}))
	c.awaitServices(web, free)
}

// policyGate sends the requests for NetworkPolicies as a user without permissions until it is opened.
type policyGate struct {
	next http.RoundTripper
	open atomic.Bool
}

func (g *policyGate) RoundTrip(req *http.Request) (*http.Response, error) {
	if strings.HasSuffix(req.URL.Path, "/networkpolicies") && !g.open.Load() {
		req = req.Clone(req.Context())
		req.Header.Set("Impersonate-User", "nobody")
	}
	return g.next.RoundTrip(req)
}

// While NetworkPolicies cannot be listed, pods still reach the sink, with the error, and Lookup waits only for those that
// ask for the mesh. WatchServiceNamespaces reports the empty list too.
func TestUnlistedPolicies(t *testing.T) {
	t.Parallel()
	server := apiservertest.Start(t) // other tests label namespaces
	gate := &policyGate{}
	c := newCluster(t, server, func(config *rest.Config) {
		config.Wrap(func(next http.RoundTripper) http.RoundTripper { gate.next = next; return gate })
	})
	lists := make(chan []string, 8)
	var watching sync.WaitGroup
	t.Cleanup(watching.Wait)
	watching.Go(func() {
		c.source.WatchServiceNamespaces(t.Context(), func(labeled, _ []string, _ map[string]string) { lists <- labeled })
	})
	expectList := func(want ...string) {
		t.Helper()
		wait.Until(t, "the next list of namespaces", func() bool { return len(lists) > 0 })
		if got := <-lists; !slices.Equal(got, want) {
			t.Errorf("labeled namespaces %q, want %q", got, want)
		}
	}
	expectList()
	shop := c.createNamespace("shop", nil)
	p := c.createPod(shop, "web", c.node, nil)
	c.awaitServices(p, model.WorkloadServices{})
	if w, err := c.source.Lookup(t.Context(), shop, "web", ""); err != nil || !w.Isolation.Pending {
		t.Errorf("without the label, Lookup returned %+v, %v", w.Isolation, err)
	}

	c.labelNamespace(shop, `"true"`)
	expectList(shop)
	c.awaitState("the error", func(w model.Workload) bool { return strings.Contains(w.Isolation.Error, "forbidden") })
	expired, cancel := context.WithCancel(t.Context())
	cancel()
	if w, err := c.source.Lookup(expired, shop, "web", ""); err != nil || !w.Isolation.Pending {
		t.Errorf("after its timeout, Lookup returned %+v, %v", w.Services, err)
	}
	gate.open.Store(true)
	if w, err := c.source.Lookup(t.Context(), shop, "web", ""); err != nil || w.Isolation.Pending {
		t.Errorf("Lookup did not wait: %+v, %v", w.Services, err)
	}
	c.awaitServices(p, model.WorkloadServices{Asks: true})

	c.labelNamespace(shop, "null")
	expectList()
	c.awaitServices(p, model.WorkloadServices{})
}
