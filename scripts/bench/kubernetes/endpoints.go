package main

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/portolan-mesh/portolan/api/endpoint/v1alpha1"
	"github.com/portolan-mesh/portolan/scripts/lab"
)

const (
	// absentNode is the node of the endpoints that this program writes. It does not exist.
	absentNode = "elsewhere"
	// heldGate is a scheduling gate that keeps their pod unscheduled.
	heldGate = "aether.io/bench"
)

// endpointsPath is the API server's path of the fleets' ServiceEndpoints.
const endpointsPath = "/apis/" + v1alpha1.Group + "/" + v1alpha1.Version + "/namespaces/" + unlabeled + "/" + v1alpha1.Resource

// listEndpoints returns the labeled namespace's ServiceEndpoints.
func (r *rig) listEndpoints(ctx context.Context) ([]v1alpha1.ServiceEndpoint, error) {
	raw, err := r.client.CoreV1().RESTClient().Get().AbsPath("/apis", v1alpha1.Group, v1alpha1.Version, "namespaces", labeled, v1alpha1.Resource).
		SetHeader("Accept", "application/json").DoRaw(ctx)
	if err != nil {
		return nil, fmt.Errorf("list ServiceEndpoints: %w", err)
	}
	var list v1alpha1.ServiceEndpointList
	err = json.Unmarshal(raw, &list)
	return list.Items, err
}

// registrar writes endpoints like a node's registrar, with the same permissions and under
// the same admission policy.
type registrar struct{ rest rest.Interface }

func (r *rig) absentRegistrar() (registrar, error) {
	config := rest.CopyConfig(r.config)
	config.Impersonate = rest.ImpersonationConfig{
		UserName: "system:serviceaccount:" + lab.MeshNamespace + ":portolan-registrar",
		Extra:    map[string][]string{"authentication.kubernetes.io/node-name": {absentNode}},
	}
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		return registrar{}, err
	}
	return registrar{client.CoreV1().RESTClient()}, nil
}

// createOwnerPod creates the pod that owns a fleet's endpoints. The admission policy requires it,
// and without it the garbage collector would delete the endpoints. The pod is never
// scheduled.
func (r *rig) createOwnerPod(ctx context.Context, name string) (*corev1.Pod, error) {
	pod, err := r.client.CoreV1().Pods(unlabeled).Create(ctx, &corev1.Pod{
		Namespace: unlabeled, Name: name,
		Spec: corev1.PodSpec{
			SchedulingGates: []corev1.PodSchedulingGate{{Name: heldGate}},
			Containers:      []corev1.Container{{Name: "none", Image: "none"}},
		},
	}, metav1.CreateOptions{})
	if err != nil {
		return nil, fmt.Errorf("create the pod that owns the endpoints: %w", err)
	}
	return pod, nil
}

// applyEndpoint writes an endpoint.
func (r registrar) applyEndpoint(ctx context.Context, ep *v1alpha1.ServiceEndpoint) error {
	body, err := json.Marshal(ep)
	if err != nil {
		return err
	}
	_, err = r.rest.Patch(types.ApplyPatchType).AbsPath(endpointsPath, ep.Name).SetHeader("Accept", "application/json").
		Param("fieldManager", "portolan-registrar").Param("force", "true").Body(body).DoRaw(ctx)
	return err
}

// fleet holds synthetic endpoints, distributed over several services and all owned by one pod.
type fleet struct {
	registrar registrar
	name      string
	endpoints []*v1alpha1.ServiceEndpoint
	services  int
}

// newFleet creates a fleet as the registrar of absentNode would write it, and its pod.
func (r *rig) newFleet(ctx context.Context, name string, endpoints, services int, network byte) (*fleet, error) {
	registrar, err := r.absentRegistrar()
	if err != nil {
		return nil, err
	}
	pod, err := r.createOwnerPod(ctx, name)
	if err != nil {
		return nil, err
	}
	owners := []metav1.OwnerReference{{APIVersion: "v1", Kind: "Pod", Name: pod.Name, UID: pod.UID}}
	f := &fleet{registrar: registrar, name: name, services: services}
	now := time.Now().UnixNano() // container IDs must be unique, as readers rely on it
	for i := range endpoints {
		service := f.serviceName(i)
		ip := v1alpha1.Address(fmt.Sprintf("10.%d.%d.%d", network, i>>8, i&0xff))
		id := fmt.Sprintf("%060x%04x", now, i)
		f.endpoints = append(f.endpoints, &v1alpha1.ServiceEndpoint{
			APIVersion: v1alpha1.GroupVersion().String(), Kind: v1alpha1.Kind,
			Namespace: unlabeled, Name: fmt.Sprintf("%s-7d9c5b8f6d-%05d-%012x", service, i, i), OwnerReferences: owners,
			Spec: v1alpha1.ServiceEndpointSpec{
				UID: id + "/eth0", ContainerID: id, SinceUnixNanos: now,
				Service: service, ClusterName: f.clusterName(i), ServiceAccount: service, TrustDomain: "aether.internal",
				IP: ip, Addresses: []v1alpha1.Address{ip}, Port: 8080, Ports: "8080,9090=h2", Health: v1alpha1.Healthy, Weight: 1,
				NodeName: absentNode, PodName: pod.Name, PodUID: string(pod.UID),
			},
		})
	}
	return f, nil
}

// serviceName returns the service of the i-th endpoint, and clusterName returns its cluster for the default port.
func (f *fleet) serviceName(i int) string { return fmt.Sprintf("%s-%d", f.name, i%f.services) }

func (f *fleet) clusterName(i int) string {
	return f.serviceName(i) + "." + unlabeled + ".aether.internal"
}

// clusterNames returns the clusters of the first services, for both ports.
func (f *fleet) clusterNames(services int) []string {
	var names []string
	for i := range services {
		names = append(names, f.clusterName(i), f.clusterName(i)+":9090")
	}
	return names
}

// next prepares a change of the i-th endpoint's weight. It returns a function that writes the change, and the change as
// clients receive it.
func (f *fleet) next(i int) (func(context.Context) error, change) {
	ep := f.endpoints[i]
	ep.Spec.Generation++
	ep.Spec.Weight = 1 + int32(ep.Spec.Generation%1000)
	return func(ctx context.Context) error { return f.registrar.applyEndpoint(ctx, ep) }, changeOf(ep)
}

// changeOf returns the change that identifies an endpoint's current state.
func changeOf(ep *v1alpha1.ServiceEndpoint) change {
	return change{address: string(ep.Spec.IP), weight: uint32(ep.Spec.Weight)}
}
