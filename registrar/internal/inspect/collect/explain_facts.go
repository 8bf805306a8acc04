package collect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/authority"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/projection"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/attach"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/podnet"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/usage"
)

// Explain collects the facts about a call that `registrar explain` evaluates.
type Explain struct {
	src   Sources
	paths pathDiagnoser
}

// AwaitSynced waits until the registrar knows the services. Before that, Collect would report them as missing.
func (c *Explain) AwaitSynced(ctx context.Context) error {
	if c.src.Mesh.AwaitSynced(ctx) == nil {
		return nil
	}
	return errors.New("the registrar has just started and has not loaded the services yet: " + cmp.Or(text.ErrorText(c.src.Registry.Health()), "try again"))
}

// Collect returns what this registrar knows about a call. It fails only for invalid arguments.
func (c *Explain) Collect(ctx context.Context, pod, asked string) (explain.Facts, error) {
	f := explain.Facts{Node: c.src.Node, Time: time.Now()}
	if c.src.Cluster != nil {
		f.Namespace, f.Signer = c.src.Cluster.Namespace, c.src.Cluster.HasSigner
	}
	var err error
	if f.Call, err = explain.ParseCall(asked, c.src.Domain); err != nil {
		return f, err
	}
	local, outside := c.src.Pods.Status(), c.src.Pods.Outside()
	caller, err := c.resolveCaller(ctx, pod, local, outside)
	if err != nil {
		return f, fmt.Errorf("node %s: %w", f.Node, err)
	}
	f.Caller = c.callerFacts(caller)
	if missing := c.src.Mesh.Missing(); missing != "" {
		f.Missing = append(f.Missing, missing)
	}
	call := kubeCall{src: &c.src, f: &f, caller: caller, local: local, records: c.src.Registry.Snapshot(), causes: c.src.explainPodsWithoutServices()}
	if err := c.addTarget(ctx, call, outside); err != nil {
		return f, err
	}
	var backends sync.WaitGroup
	f.RefusedRoutes = listRefusedRoutes(c.src.Routes, &f, caller.Pod.Namespace)
	if f.Routing = c.findRouting(&f, caller.Pod.Namespace); f.Routing != nil {
		c.startBackends(ctx, &backends, call)
	}
	c.addBalancing(ctx, call, "")
	c.addObservations(ctx, call)
	backends.Wait()
	return f, nil
}

// addHostnameFacts adds the service and the pods behind a mesh hostname.
func (c *Explain) addHostnameFacts(ctx context.Context, call kubeCall, outside []model.Workload) {
	f, caller := call.f, call.caller.Pod
	if missing := c.src.DNS.Missing(); missing != "" {
		f.Missing = append(f.Missing, missing)
	}
	f.Caller.Fault = cmp.Or(f.Caller.Fault, findUnserved(c.src.DNS.Status())[caller.Key].String())
	f.Pods = c.serviceFacts(f, caller, call.records)
	addLocal(f, call.local, c.findMismatches(ctx, f.Pods, call.local))
	for _, o := range slices.Concat(outside, c.listUnnamed(call.local)) {
		if o.Ending == model.Living && c.src.hasName(serviceOfWorkload(o), o.Hostname, f.Call.Host) {
			why, _ := c.src.Pods.WhyOutside(o, portsFor(f.Call))
			f.Pods = append(f.Pods, explain.Pod{Name: o.Ref(), Node: f.Node, Outside: true, Fault: why.String()})
		}
	}
}

// addObservations adds the recent calls, the test connections and the access rules for the call's endpoints.
func (c *Explain) addObservations(ctx context.Context, call kubeCall) {
	f, caller := call.f, call.caller.Pod
	c.addRuntimeClasses(f)
	c.addEvidence(ctx, call)
	if f.Kube != nil && !f.IsBackend {
		f.Kube.OlderRaw = c.src.Outdated.ListRawAddresses(caller)
	}
	c.addRouteFailures(ctx, f, caller, call.local)
	c.addPath(ctx, f, caller)
	f.Unreachable = c.src.isServiceRefused(f, caller)
	if f.Kube == nil && !f.HasSelector { // the API's pods would include those that the route does not select
		c.addRemote(ctx, f, call.records)
	}
	c.addRules(ctx, f, call.local, call.records)
}

// listUnnamed returns this node's pods that are attached but have no mesh name. It returns nil in standalone mode.
func (c *Explain) listUnnamed(local []attach.Status) []model.Workload {
	if c.src.Cluster == nil {
		return nil
	}
	workloads, _ := c.src.Cluster.Source.Pods()
	return slices.DeleteFunc(slices.Clone(workloads), func(w model.Workload) bool {
		return !slices.ContainsFunc(local, func(a attach.Status) bool { return a.Pod.Unnamed && a.Pod.UID == w.ObjectUID })
	})
}

// addRuntimeClasses adds the runtime classes of the caller and of the service's pods on this node.
func (c *Explain) addRuntimeClasses(f *explain.Facts) {
	if c.src.Cluster == nil {
		return
	}
	classes := c.src.Cluster.Source.RuntimeClasses()
	f.Caller.RuntimeClass = classes[f.Caller.Pod]
	for i, p := range f.Pods {
		if p.Node == f.Node {
			f.Pods[i].RuntimeClass = classes[p.Name]
		}
	}
}

// serviceFacts adds the called service to f and returns its pods. It may return pods even if the service is unknown,
// which happens when other pods own their addresses.
func (c *Explain) serviceFacts(f *explain.Facts, caller model.Pod, records []model.Endpoint) []explain.Pod {
	services, address := c.src.Mesh.Services(), f.Call.Address
	i := slices.IndexFunc(services, func(v publisher.Service) bool {
		return slices.Contains(v.Spellings, f.Call.Host) || address.IsValid() && (v.VIP4 == address || v.VIP6 == address)
	})
	if c.src.isInVIPRange(address) {
		f.Call.Foreign = false // even if no service has this VIP
	}
	if i < 0 {
		f.Similar = findSimilar(services, f.Call, c.src.Domain)
		return podFacts(records, func(ep model.Endpoint) bool {
			return c.src.hasName(ep.Service, ep.Metadata[model.HostnameKey], f.Call.Host)
		}, projection.Cluster{}, f.Call.Port)
	}
	key := services[i].Service
	if address.IsValid() {
		f.Call.Host = services[i].Name
	}
	f.Service = serviceOfView(services[i])
	if owners := c.src.Mesh.ListOwners(key); len(owners) > 1 {
		f.Service.Merged = admission.MergedWorkloads(owners).String()
	}
	to, ok := c.src.Mesh.Route(key, f.Call.Port)
	if ok {
		f.Service.Route = &explain.Route{Port: to.ID.Port, Protocol: to.Protocol.String(), Cluster: to.Name, Plaintext: to.Imported && to.SNI == ""}
	}
	f.Rejected = c.listRejected(caller, []string{
		to.Name, resource.OutboundHTTPListener(caller.Key.String()), resource.OutboundTCPListener(caller.Key.String()),
		resource.RoutesName, resource.DestinationRoutesName,
	})
	if f.CallsOnePod() {
		records = slices.Clone(records)
		for i, ep := range records {
			records[i] = ep.ByPodName()
		}
	}
	return podFacts(records, func(ep model.Endpoint) bool {
		return ep.Service == key || ep.Service.OfPod(ep.Metadata[model.HostnameKey]) == key
	}, to, f.Port())
}

// callerStatus describes the calling pod. If the pod is not in the mesh, outside holds the reason.
type callerStatus struct {
	attach.Status
	outside string
	waits   bool
}

// resolveCaller finds a pod on this node by name, namespace/name or workload. A namespace can have the name of a kind,
// and namespace/name takes precedence.
func (c *Explain) resolveCaller(ctx context.Context, wanted string, local []attach.Status, outside []model.Workload) (callerStatus, error) {
	if err := explain.ValidateCaller(wanted); err != nil {
		return callerStatus{}, err
	}
	caller, err := c.findCaller(wanted, local, outside)
	w, ok := explain.ParseWorkload(wanted)
	if err == nil || !ok {
		return caller, err
	}
	if wanted, err = c.findWorkloadPod(ctx, w); err != nil {
		return callerStatus{}, err
	}
	return c.findCaller(wanted, local, outside)
}

// findCaller finds a pod on this node by name or namespace/name. If the pod has several sandboxes, it returns the
// newest.
func (c *Explain) findCaller(wanted string, local []attach.Status, outside []model.Workload) (callerStatus, error) {
	var found []callerStatus
	for _, a := range local {
		if matchesPod(wanted, a.Pod.Namespace, a.Pod.Name) {
			found = append(found, callerStatus{Status: a})
		}
	}
	for _, o := range outside {
		if matchesPod(wanted, o.Namespace, o.Name) {
			why, _ := c.src.Pods.WhyOutside(o, "none")
			waits := o.Services.Asks && !o.Running && o.Ending == model.Living
			found = append(found, callerStatus{Pod: model.Pod{Namespace: o.Namespace, Name: o.Name}, outside: why.String(), waits: waits})
		}
	}
	if len(found) == 0 {
		return callerStatus{}, fmt.Errorf("no pod %q runs here: specify its name or namespace/name, and run the command on the pod's node", wanted)
	}
	slices.SortStableFunc(found, func(a, b callerStatus) int { return b.Pod.Since.Compare(a.Pod.Since) })
	for _, other := range found[1:] {
		if other.Pod.Namespace != found[0].Pod.Namespace {
			return callerStatus{}, fmt.Errorf("pod %q exists in namespaces %s and %s: specify namespace/name", wanted, found[0].Pod.Namespace, other.Pod.Namespace)
		}
	}
	return found[0], nil
}

func matchesPod(wanted, namespace, name string) bool {
	return wanted == name || wanted == namespace+"/"+name
}

func (c *Explain) callerFacts(caller callerStatus) explain.Caller {
	p := caller.Pod
	out := explain.Caller{Pod: p.Namespace + "/" + p.Name, Fault: caller.outside, Waits: caller.waits}
	if caller.outside != "" {
		return out
	}
	out.SPIFFE, out.CertificateEnds = p.Identity.SPIFFE(), c.src.Identities.Expiry(p.Identity)
	out.Addresses = p.Own()
	out.NoNames, out.ByDestination = !p.MeshDNS(), p.ByDestination
	out.OwnName = c.src.DNS.OwnName(p).Name
	out.ExcludePorts, out.ExcludeRanges = p.ExcludePorts, p.ExcludeRanges
	if c.src.ListUsage != nil && slices.ContainsFunc(c.src.ListUsage(), func(u model.PodUsage) bool {
		return u.Namespace == p.Namespace && u.Pod == p.Name && slices.Contains(u.Exceeds, usage.ResourceConnections)
	}) {
		out.ReachedLimit = p.ConnectionLimit()
	}
	if podnet.IsLoopbackDown(p.Netns) {
		out.Fault = loopbackDownCause + ": " + loopbackDownFix
	}
	// Ignore the set elements, because the raw TCP ports lag briefly behind endpoint changes.
	err := capture.VerifyRules(p.Netns, c.src.Capture.BuildConfig(p, c.src.Pods.TCPCapture(p.Key)))
	if err != nil {
		out.Capture = err.Error()
	}
	return out
}

func serviceOfView(v publisher.Service) *explain.Service {
	out := &explain.Service{Name: v.Service.String(), Peer: v.Service.Peer, Default: v.Default, Unready: true}
	for _, a := range []netip.Addr{v.VIP4, v.VIP6} {
		if a.IsValid() {
			out.Addresses = append(out.Addresses, a)
		}
	}
	var ports []port.Port
	for _, p := range v.Ports {
		ports, out.Unready = append(ports, p.Port), out.Unready && p.Healthy == 0
	}
	out.Ports = admission.PortList(ports)
	return out
}

// findSimilar returns the full names of services that have the same name in another namespace. A foreign name matches
// only if it has the form of a Kubernetes Service name, such as payments.shop.svc.
func findSimilar(services []publisher.Service, call explain.Call, domain string) []string {
	name, rest, _ := strings.Cut(call.Host, ".")
	var out []string
	for _, v := range services {
		inCluster := strings.HasPrefix(rest+".", v.Service.Namespace+".svc.")
		if v.Service.Peer == "" && v.Service.Name == name && (!call.Foreign || inCluster) {
			out = append(out, authority.Authority{Service: name, Namespace: v.Service.Namespace}.Host(domain))
		}
	}
	return out
}

// podFacts returns a service's pods with the recorded state of one port. For an imported service it returns the peer's
// ingresses. to is the port's cluster.
func podFacts(records []model.Endpoint, member func(model.Endpoint) bool, to projection.Cluster, number uint16) []explain.Pod {
	assigned := map[string]bool{}
	for _, e := range to.Endpoints {
		assigned[e.UID] = true
	}
	var out []explain.Pod
	for _, ep := range records {
		if len(ep.Ports) == 0 || !member(ep) { // a record without ports belongs to no mesh service
			continue
		}
		var ports []port.Port
		p := explain.Pod{
			Name: podName(ep), Node: ep.Node, Address: ep.Addresses[0], UID: ep.UID, Assigned: assigned[ep.UID],
		}
		for _, s := range ep.Ports {
			ports = append(ports, s.Port)
			if s.Number == number {
				p.Protocol, p.Health = s.Protocol.String(), s.Health.String()
			}
		}
		p.Ports = admission.PortList(ports)
		i := slices.IndexFunc(records, func(o model.Endpoint) bool { return !p.Assigned && o.UID != ep.UID && o.Addresses[0] == p.Address })
		if i >= 0 {
			p.Rival = podName(records[i]) + " on " + records[i].Node
		}
		out = append(out, p)
	}
	if to.Imported {
		for _, e := range to.Endpoints {
			out = append(out, explain.Pod{
				Name: "ingress of " + to.ID.Service.Peer, Address: e.Addr, IngressPort: e.Port, Protocol: to.Protocol.String(), Health: e.Health.String(), Assigned: true,
			})
		}
	}
	return out
}

func podName(ep model.Endpoint) string { return ep.Service.Namespace + "/" + ep.PodName }

// findMismatches returns the ports of the service's local pods on which the application does not speak the declared
// protocol.
func (c *Explain) findMismatches(ctx context.Context, pods []explain.Pod, local []attach.Status) map[model.AttachmentKey][]model.Mismatch {
	var here []model.Pod
	for _, a := range local {
		if slices.ContainsFunc(pods, func(p explain.Pod) bool { return p.UID == a.Pod.Key.String() }) {
			here = append(here, a.Pod)
		}
	}
	if len(here) == 0 || c.src.Protocols == nil || c.src.Mesh.Missing() != "" {
		return nil
	}
	wrong, err := c.src.Protocols.Mismatches(ctx, here)
	if err != nil {
		c.src.Log.Warn("cannot check application protocols for explain", "error", err)
	}
	return wrong
}

// addLocal adds the facts about local pods that only this node knows.
func addLocal(f *explain.Facts, local []attach.Status, wrong map[model.AttachmentKey][]model.Mismatch) {
	number := f.Port()
	for i := range f.Pods {
		p := &f.Pods[i]
		n := slices.IndexFunc(local, func(a attach.Status) bool { return a.Pod.Key.String() == p.UID })
		if n < 0 {
			continue
		}
		p.Fault = local[n].Withheld[number]
		if f.CallsOnePod() {
			p.Fault = local[n].Unreachable[number]
		}
		for _, mismatch := range wrong[local[n].Pod.Key] {
			if p.Fault == "" && mismatch.Port.Number == number {
				p.Fault = admission.WrongProtocol(mismatch).String()
			}
		}
		for _, problem := range local[n].Problems {
			if p.Fault == "" && p.Protocol == "" && (problem.Reason == model.ReasonUnknown || problem.Reason == model.ReasonInvalid) {
				p.Fault = problem.String()
			}
		}
	}
}

// portsFor returns the value of the ports annotation that a pod needs in order to serve the call.
func portsFor(call explain.Call) string { return fmt.Sprint(cmp.Or(call.Port, annotation.DefaultPort)) }

// serviceOfWorkload returns the service that a pod belongs to, or would belong to if it joined the mesh.
func serviceOfWorkload(w model.Workload) model.ServiceKey {
	// The key is parsed alone, because a pod that opts out or has other errors is explained too.
	value := w.Annotations[annotation.KeyService]
	cfg, _ := annotation.Parse(map[string]string{annotation.KeyService: value})
	return model.ServiceKey{Namespace: w.Namespace, Name: cmp.Or(cfg.Service, value, w.Account)}
}

// listRejected returns which of the named resources and of the calling pod's secrets Envoy rejects.
func (c *Explain) listRejected(pod model.Pod, names []string) []string {
	names = append(names, resource.OutboundSecret(pod.Identity), resource.BundleSecret(pod.Identity.TrustDomain))
	var out []string
	for _, r := range c.src.XDS.Status().Rejections {
		if slices.Contains(names, r.Key.Name) {
			out = append(out, fmt.Sprintf("%s %s: %s", r.Key.Kind, r.Key.Name, r.Reason))
		}
	}
	return out
}
