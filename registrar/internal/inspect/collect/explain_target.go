package collect

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"

	"github.com/portolan-mesh/portolan/api/authority"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	servicesource "github.com/portolan-mesh/portolan/registrar/internal/mesh/services/source"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// lookupTimeout limits the API queries that find out what a target means, so that a slow API server leaves time for
// the other facts.
const lookupTimeout = 2 * time.Second

// resolveTarget decides what the target means, and completes the call with it. It returns nil if the call is to be
// explained as a call to a mesh name.
func (c kubeCall) resolveTarget(ctx context.Context) (*explain.Kube, error) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	call := &c.f.Call
	switch {
	case call.Address.IsValid():
		return c.resolveAddress(ctx)
	case call.Kind == explain.KindPod:
		pod, ok := c.findPod(ctx)
		if !ok {
			ref := call.PodRef(c.caller.Pod.Namespace)
			return nil, fmt.Errorf("pod %s/%s not found: %s", ref.Namespace, ref.Name, cmp.Or(call.Unverified, "kubectl -n "+ref.Namespace+" get pods"))
		}
		return c.resolvePod(pod)
	case call.Kind == explain.KindService && c.src.Cluster == nil:
		return nil, fmt.Errorf("%s: this node runs without Kubernetes: omit svc/ to explain a mesh service", call.Asked)
	}
	if k, err := c.resolveKubeName(ctx); k != nil || err != nil || !call.IsShort() {
		return k, err
	}
	if c.resolveMeshName(ctx); call.Reading != explain.ReadAsNothing {
		return nil, nil
	}
	ref := call.PodRef(c.caller.Pod.Namespace)
	if c.src.Cluster != nil && ref.Namespace != c.caller.Pod.Namespace && c.src.Cluster.Source.LacksNamespace(ref.Namespace) {
		call.Host, call.Foreign, call.Reading = call.Label(), true, "" // an outside host, such as example.org
		return nil, nil
	}
	// A bare pod often has the name of the service that it fails to join.
	if pod, ok := c.findPod(ctx); ok && !c.hasOutsidePods(ctx, model.ServiceKey{Namespace: ref.Namespace, Name: ref.Name}) {
		return c.resolvePod(pod)
	}
	return nil, nil
}

func (c kubeCall) resolveAddress(ctx context.Context) (*explain.Kube, error) {
	address := c.f.Call.Address
	if c.src.isInVIPRange(address) {
		return nil, nil
	}
	v, _ := c.src.Kube.LookupAddress(address)
	if v.Service == nil && c.describeAddress(address).Pod == "" && c.needsLookup() {
		b, _ := servicesource.LookupClusterIP(ctx, c.src.Cluster.Client, address) // either way, the call bypasses the mesh
		if view, ok := c.buildView(b); ok {
			v.Service = &view
		}
	}
	if v.Service == nil {
		return c.describeDirect(c.describeAddress(address)), nil
	}
	if err := c.resolveServicePort(*v.Service); err != nil {
		return nil, err
	}
	return c.describeService(*v.Service), nil
}

// describeDirect describes a call to an address that is not a ClusterIP.
func (c kubeCall) describeDirect(e explain.KubeEndpoint) *explain.Kube {
	if i := slices.IndexFunc(c.records, func(ep model.Endpoint) bool { return podName(ep) == e.Pod && len(ep.Ports) > 0 }); i >= 0 {
		c.f.Similar = []string{c.formatMeshName(c.records[i].Service)}
	}
	return &explain.Kube{Direct: true, Endpoints: []explain.KubeEndpoint{e}}
}

// resolveKubeName returns nil unless the cluster's DNS would resolve the name, or the name can only be meant for it.
func (c kubeCall) resolveKubeName(ctx context.Context) (*explain.Kube, error) {
	if c.src.Cluster == nil {
		return nil, nil
	}
	call := &c.f.Call
	// A caller that can use mesh names gets more from the advice to call a mesh name than from "no such Service".
	wantsKube := c.f.Caller.Services || c.caller.Pod.Unnamed || c.caller.outside != "" || call.Kind == explain.KindService
	for _, name := range call.ListKubeNames(c.caller.Pod.Namespace, c.src.Domain) {
		v, known := c.lookupService(ctx, name.Service)
		resolves := name.Address.IsValid() || known && (name.Qualified || name.Hostname == "" || v.Reason == services.Headless)
		if !resolves && (!name.Qualified || !wantsKube) {
			continue
		}
		if !name.Qualified || call.Kind == explain.KindService {
			call.Reading = explain.ReadAsKubeService
		}
		switch {
		case known:
			if err := c.resolveServicePort(v); err != nil {
				return nil, err
			}
		case !name.Address.IsValid():
			call.PortName = "" // the missing Service is the answer
		}
		return c.describeName(ctx, name, v, known), nil
	}
	return nil, nil
}

// needsLookup reports whether the node may not know the Kubernetes Services. It watches them only while something
// uses the mesh for Services.
func (c kubeCall) needsLookup() bool {
	return c.src.Cluster != nil && !c.f.Caller.Services
}

func (c kubeCall) lookupService(ctx context.Context, key model.ServiceKey) (services.View, bool) {
	if v, known := c.src.Kube.Service(key); known || key.Name == "" || !c.needsLookup() {
		return v, known
	}
	b, err := servicesource.LookupName(ctx, c.src.Cluster.Client, key)
	c.f.Call.Unverified = cmp.Or(c.f.Call.Unverified, text.ErrorText(err))
	return c.buildView(b)
}

// buildView describes the Service that a lookup has returned, if any.
func (c kubeCall) buildView(b services.Batch) (services.View, bool) {
	if len(b.Services) == 0 {
		return services.View{}, false
	}
	key, engine := b.Services[0].Key, services.New(c.f.Node, "")
	engine.Apply(b)
	for _, ep := range c.records {
		if ep.Service.Namespace == key.Namespace {
			engine.SetRecord(ep)
		}
	}
	return engine.View(key)
}

// resolveServicePort replaces the name of a port with its number. svc/NAME without a port means the Service's only port.
func (c kubeCall) resolveServicePort(v services.View) error {
	call := &c.f.Call
	if call.Kind == explain.KindService && call.Port == 0 && call.PortName == "" && len(v.Ports) == 1 {
		call.Port = v.Ports[0].Number
	}
	ports := make([]namedPort, len(v.Ports))
	for i, p := range v.Ports {
		ports[i] = namedPort{p.Name, p.Number}
	}
	return resolvePortName(call, "the Kubernetes Service "+v.Key.String(), ports)
}

// namedPort is a port of a Service or a container. Its name may be empty.
type namedPort struct {
	name   string
	number uint16
}

func resolvePortName(call *explain.Call, owner string, ports []namedPort) error {
	if call.PortName == "" {
		return nil
	}
	choices := []string{"a port number"}
	for _, p := range ports {
		if p.name == call.PortName {
			call.Port, call.PortName = p.number, ""
			return nil
		}
		if p.name != "" {
			choices = append(choices, p.name)
		}
	}
	return fmt.Errorf("%s has no TCP port named %q: use %s", owner, call.PortName, strings.Join(choices, ", or "))
}

// resolveMeshName reads a short name as a mesh service of the caller's namespace, or else as a flat name.
func (c kubeCall) resolveMeshName(ctx context.Context) {
	call, known := &c.f.Call, c.src.Mesh.Services()
	exists := func(host string) bool {
		return slices.ContainsFunc(known, func(s publisher.Service) bool { return slices.Contains(s.Spellings, host) })
	}
	flat, key := call.Host, model.ServiceKey{Namespace: c.caller.Pod.Namespace, Name: call.Label()}
	if !strings.Contains(key.Name, ".") {
		call.Host = c.formatMeshName(key)
	}
	switch {
	case exists(call.Host):
		call.Reading = explain.ReadAsMeshService
	case exists(flat) && !c.hasOutsidePods(ctx, key):
		call.Host, call.Reading = flat, explain.ReadAsFlatName
	default:
		call.Reading = explain.ReadAsNothing
	}
}

// hasOutsidePods reports whether pods exist that would form the service if they joined the mesh. The user then means
// that service, and not a flat name or a single pod.
func (c kubeCall) hasOutsidePods(ctx context.Context, key model.ServiceKey) bool {
	if c.src.Cluster == nil {
		return false
	}
	local, _ := c.src.Cluster.Source.Pods()
	pods := slices.Clone(local)
	remote, err := c.src.Cluster.Source.Elsewhere(ctx, key.Namespace)
	c.f.Call.Unverified = cmp.Or(c.f.Call.Unverified, text.ErrorText(err))
	for _, p := range remote {
		pods = append(pods, p.Workload)
	}
	return slices.ContainsFunc(pods, func(w model.Workload) bool {
		return w.Ending == model.Living && w.Ref() != c.f.Caller.Pod && serviceOfWorkload(w) == key
	})
}

func (c kubeCall) formatMeshName(key model.ServiceKey) string {
	return authority.Authority{Service: key.Name, Namespace: key.Namespace}.Host(c.src.Domain)
}

// targetPod is a pod that is called by its name.
type targetPod struct {
	name, node string
	addresses  []netip.Addr
	ports      []namedPort
}

// findPod looks up the pod that the target names. Without a response from the API server, it finds only mesh pods.
func (c kubeCall) findPod(ctx context.Context) (targetPod, bool) {
	ref := c.f.Call.PodRef(c.caller.Pod.Namespace)
	pod, found := targetPod{name: formatPodRef(ref)}, false
	if c.src.Cluster != nil {
		fetched, ok, err := c.src.Cluster.Source.FetchPod(ctx, ref)
		c.f.Call.Unverified = cmp.Or(c.f.Call.Unverified, text.ErrorText(err))
		if ok {
			pod, found = convertTargetPod(fetched), true
		}
	}
	// The kubelet reports a pod's addresses later than the mesh learns them.
	for _, ep := range c.records {
		if podName(ep) == pod.name && len(pod.addresses) == 0 {
			pod.node, pod.addresses, found = ep.Node, ep.Addresses, true
		}
	}
	for _, a := range c.local {
		if a.Pod.Namespace == ref.Namespace && a.Pod.Name == ref.Name && len(pod.addresses) == 0 {
			pod.node, pod.addresses, found = c.f.Node, a.Pod.Addresses, true
		}
	}
	return pod, found
}

func convertTargetPod(p *corev1.Pod) targetPod {
	pod := targetPod{name: p.Namespace + "/" + p.Name, node: p.Spec.NodeName}
	for _, ip := range p.Status.PodIPs {
		// The address of a finished pod may belong to another pod by now.
		if address, err := netip.ParseAddr(ip.IP); err == nil && p.Status.Phase != corev1.PodSucceeded && p.Status.Phase != corev1.PodFailed {
			pod.addresses = append(pod.addresses, address)
		}
	}
	for _, container := range slices.Concat(p.Spec.InitContainers, p.Spec.Containers) {
		for _, declared := range container.Ports {
			if declared.Protocol == corev1.ProtocolTCP {
				pod.ports = append(pod.ports, namedPort{declared.Name, uint16(declared.ContainerPort)})
			}
		}
	}
	return pod
}

// resolvePod turns the call into a call to the pod's address, or to its own mesh name if only that name gets the
// caller into the mesh.
func (c kubeCall) resolvePod(pod targetPod) (*explain.Kube, error) {
	call := &c.f.Call
	if len(pod.addresses) == 0 {
		return nil, fmt.Errorf("pod %s has no address, because it is not running: run kubectl describe pod for details", pod.name)
	}
	if err := resolvePortName(call, "pod "+pod.name, pod.ports); err != nil {
		return nil, err
	}
	call.Reading = explain.ReadAsPod
	usesOnlyNames := !c.f.Caller.Services && !c.caller.Pod.Unnamed && c.caller.outside == ""
	for _, ep := range c.records {
		if hostname := ep.Metadata[model.HostnameKey]; usesOnlyNames && hostname != "" && len(ep.Ports) > 0 && podName(ep) == pod.name {
			call.Host, call.Foreign = hostname+"."+c.formatMeshName(ep.Service), false
			return nil, nil
		}
	}
	address := c.chooseAddresses(pod.addresses)[0]
	call.Host, call.Address, call.Foreign = address.String(), address, true
	e := c.describeAddress(address)
	e.Pod, e.Node = cmp.Or(e.Pod, pod.name), cmp.Or(e.Node, pod.node)
	return c.describeDirect(e), nil
}

// findWorkloadPod returns namespace/name of the pod on this node that represents a workload.
func (c *Explain) findWorkloadPod(ctx context.Context, w explain.Workload) (string, error) {
	if w.Kind == explain.KindPod {
		return w.Name, nil
	}
	if c.src.Cluster == nil {
		return "", fmt.Errorf("%s: this node runs without Kubernetes: specify a pod name", w)
	}
	list, err := c.src.Cluster.Client.CoreV1().Pods(metav1.NamespaceAll).List(ctx,
		metav1.ListOptions{FieldSelector: fields.OneTermEqualSelector("spec.nodeName", c.src.Node).String()})
	if err != nil {
		return "", fmt.Errorf("list the pods of %s: %w", w, err)
	}
	pod, err := w.ChoosePod(list.Items)
	if err != nil {
		return "", err
	}
	return pod.Namespace + "/" + pod.Name, nil
}
