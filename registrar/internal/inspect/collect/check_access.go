package collect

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
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/attach"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
)

// testProbe sends a test probe to each address of one pod. It prefers a pod whose probes need the token.
func (c *Check) testProbe(ctx context.Context) check.ProbeTest {
	pods := c.src.Pods.Pods()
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
		if err == nil || !errors.Is(err, inbound.ErrNoFilter) && !errors.Is(err, fs.ErrNotExist) && c.isAttached(p.Key) {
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

func (c *Check) isAttached(key model.AttachmentKey) bool {
	return slices.ContainsFunc(c.src.Pods.Pods(), func(p model.Pod) bool { return p.Key == key })
}

// collectNamespaceFacts returns the Namespaces' access keys, and this node's pods in those Namespaces.
func (c *Check) collectNamespaceFacts() check.NamespaceFacts {
	if c.src.Cluster == nil {
		return check.NamespaceFacts{}
	}
	var f check.NamespaceFacts
	if c.src.Cluster.checkPodsSynced() != nil { // the check of the registry reports that
		return f
	}
	namespaces, _ := c.src.Cluster.Source.ListNamespaceKeys()
	f.Keys, f.Misplaced = map[string]map[string]string{}, map[string]annotation.Errors{}
	for name, keys := range namespaces {
		f.Keys[name], f.Misplaced[name] = keys.Access, keys.Misplaced
	}
	for _, p := range c.src.Pods.Pods() {
		w, _ := c.src.Cluster.findWorkload(p)
		source := admission.DescribeAccess(p, w)
		// An unmodified application often has no containerPorts, and the target ports of headless Services are not known.
		ports := source.Ports
		isUnread := false
		if len(f.Keys[p.Namespace]) > 0 {
			listening, err := ListListeners(p) // the readiness watcher reports the error
			ports, isUnread = append(ports, listening...), err != nil
		}
		f.Pods = append(f.Pods, check.NamespacePod{
			Namespace: p.Namespace, Name: p.Name, Names: source.Names, Aliases: source.Aliases, Ports: ports, MayServeOthers: isUnread,
			Forwards: c.src.Kube.ListForwards(p.Addresses),
		})
	}
	unmeshed := c.src.Pods.UnmeshedPods()
	for _, w := range c.src.Pods.Outside() {
		if !w.Running || w.Ending != model.Living || w.NamespaceAccess == nil {
			continue
		}
		cfg, _ := annotation.Parse(map[string]string{annotation.KeyManaged: w.Annotations[annotation.KeyManaged]})
		source := admission.DescribeAccess(admission.PredictPod(w), w)
		f.Pods = append(f.Pods, check.NamespacePod{
			Namespace: w.Namespace, Name: w.Name, Names: source.Names, Aliases: source.Aliases,
			Outside: c.explainOutside(w, unmeshed), OptedOut: w.HostNetwork || cfg.Managed == annotation.Out || w.OptIn == annotation.Out,
		})
	}
	return f
}

// explainOutside returns why a pod is not in the mesh. A pod that opts in or out for Services needs no port annotation,
// which WhyOutside would suggest, so its opt-out or its last reported problem takes precedence.
func (c *Check) explainOutside(w model.Workload, unmeshed []attach.UnmeshedPod) model.Problem {
	why, _ := c.src.Pods.WhyOutside(w, "<ports>")
	if w.Services.OptOut == annotation.KeyServices && why.Reason == model.ReasonUnmeshed && why.Key == annotation.KeyPorts {
		return model.Problem{Cause: "it has " + annotation.KeyServices + "=false", Fix: "remove that key, or confirm the exception with " + annotation.KeyManaged + "=false"}
	}
	if !w.Services.Asks {
		return why
	}
	for _, p := range unmeshed {
		for _, problem := range p.Problems {
			isCause := problem.Reason == model.ReasonUnmeshed || problem.Reason == model.ReasonRuleRefused
			if p.Namespace == w.Namespace && p.Name == w.Name && isCause {
				why = problem
			}
		}
	}
	return why
}
