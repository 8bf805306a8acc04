package daemon

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"net"
	"net/netip"
	"slices"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/plugins/inbound"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/attach"
)

// testProbe sends a test probe to each address of one pod. It prefers a pod whose probes need the token.
func (d *daemon) testProbe(ctx context.Context) check.ProbeTest {
	pods := d.pods.Pods()
	dependent := slices.DeleteFunc(slices.Clone(pods), func(p model.Pod) bool { return !needsToken(p) })
	for i, p := range slices.Concat(dependent, pods) {
		if p.Access.Unknown { // the token was lost with the rule
			continue
		}
		var err error
		for _, address := range p.Own() {
			err = cmp.Or(err, inbound.CheckProbe(ctx, p.Netns, address))
		}
		// A pod that has no filter, or was deleted during the test, says nothing about the network.
		if err == nil || !errors.Is(err, inbound.ErrNoFilter) && !errors.Is(err, fs.ErrNotExist) && d.isAttached(p.Key) {
			return check.ProbeTest{Pod: p.Namespace + "/" + p.Name, NeedsToken: i < len(dependent), Err: err}
		}
	}
	return check.ProbeTest{}
}

// needsToken reports whether a pod has a rule without the fallback for network plugins that drop the token, which is
// an entry that lists the node's address.
func needsToken(p model.Pod) bool {
	if !p.Access.Rule.Restricts() {
		return false
	}
	// Connecting a UDP socket selects its source address, and sends nothing.
	route, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(p.Addresses[0], port.MeshInbound)))
	if err != nil {
		return true
	}
	defer func() { _ = route.Close() }()
	source, _ := netip.ParseAddrPort(route.LocalAddr().String())
	isFallback := func(e access.Entry) bool {
		return slices.ContainsFunc(e.Callers.Ranges, func(r netip.Prefix) bool { return r.Contains(source.Addr()) })
	}
	return !slices.ContainsFunc(p.Access.Rule, isFallback)
}

func (d *daemon) isAttached(key model.AttachmentKey) bool {
	return slices.ContainsFunc(d.pods.Pods(), func(p model.Pod) bool { return p.Key == key })
}

// countPlaintext returns the plaintext connections to this node's pods, and the pods whose counters cannot be read.
func (d *daemon) countPlaintext() (counts []status.PlaintextCount, uncounted []string) {
	facts, _ := d.collectAccessFacts("")
	for _, p := range facts.Pods {
		if p.Err != nil {
			uncounted = append(uncounted, p.Namespace+"/"+p.Name)
		}
		counts = append(counts, convertTraffic(p.Namespace+"/"+p.ReportedName(), p.Traffic)...)
	}
	return status.SumPlaintext(counts), uncounted
}

// convertTraffic returns one pod's counts by port, followed by the connections that exceeded the limit on ports.
func convertTraffic(service string, traffic inbound.Traffic) []status.PlaintextCount {
	var counts []status.PlaintextCount
	rest := status.PlaintextCount{Service: service, Admitted: traffic.Admitted, Refused: traffic.Refused}
	for _, c := range traffic.Ports {
		counts = append(counts, status.PlaintextCount{Service: service, Port: c.Port, Admitted: c.Admitted, Refused: c.Refused})
		rest.Admitted, rest.Refused = rest.Admitted-min(rest.Admitted, c.Admitted), rest.Refused-min(rest.Refused, c.Refused)
	}
	// Below the limit, the totals differ only by the connections that arrived while the counters were read.
	if len(traffic.Ports) >= inbound.MaxPorts && rest.Admitted+rest.Refused > 0 {
		counts = append(counts, rest)
	}
	return counts
}

// collectNamespaceFacts returns the Namespaces' access keys, and this node's pods in those Namespaces.
func (d *daemon) collectNamespaceFacts() check.NamespaceFacts {
	if d.cluster == nil {
		return check.NamespaceFacts{}
	}
	var f check.NamespaceFacts
	workloads, synced := d.cluster.source.Pods()
	if !synced { // the check of the registry reports that
		return f
	}
	namespaces, _ := d.cluster.source.ListNamespaceKeys()
	f.Keys, f.Misplaced = map[string]map[string]string{}, map[string]annotation.Errors{}
	for name, keys := range namespaces {
		f.Keys[name], f.Misplaced[name] = keys.Access, keys.Misplaced
	}
	for _, p := range d.pods.Pods() {
		var w model.Workload
		if i := slices.IndexFunc(workloads, func(w model.Workload) bool { return w.ObjectUID == p.UID }); i >= 0 {
			w = workloads[i]
		}
		source := admission.DescribeAccess(p, w)
		f.Pods = append(f.Pods, check.NamespacePod{
			Namespace: p.Namespace, Name: p.Name, Names: source.Names, Aliases: source.Aliases,
			// An unmodified application often has no containerPorts.
			Ports: append(source.Ports, d.publisher.TargetPorts(p.Addresses)...),
		})
	}
	obstacles := listJoinObstacles(d.pods.UnmeshedPods())
	for _, w := range d.pods.Outside() {
		if !w.Running || w.Ending != model.Living || w.NamespaceAccess == nil {
			continue
		}
		why, _ := d.pods.WhyOutside(w, "<ports>")
		if w.Services.Asks { // such a pod needs no port annotation
			why = cmp.Or(obstacles[w.Ref()], why)
		}
		cfg, _ := annotation.Parse(map[string]string{annotation.KeyManaged: w.Annotations[annotation.KeyManaged]})
		source := admission.DescribeAccess(admission.PredictPod(w), w)
		f.Pods = append(f.Pods, check.NamespacePod{
			Namespace: w.Namespace, Name: w.Name, Names: source.Names, Aliases: source.Aliases,
			Outside: why, OptedOut: w.HostNetwork || cfg.Managed == annotation.Out || w.OptIn == annotation.Out,
		})
	}
	return f
}

// listJoinObstacles returns what keeps pods out of the mesh although they ask to join, by namespace/name.
func listJoinObstacles(pods []attach.UnmeshedPod) map[string]string {
	obstacles := map[string]string{}
	for _, p := range pods {
		for _, problem := range p.Problems {
			if problem.Reason == admission.ReasonUnmeshed {
				obstacles[p.Namespace+"/"+p.Name] = problem.Message
			}
		}
	}
	return obstacles
}
