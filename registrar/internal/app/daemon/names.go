package daemon

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/portolan-mesh/portolan/api/authority"
	"github.com/portolan-mesh/portolan/registrar/internal/dns"
	"github.com/portolan-mesh/portolan/registrar/internal/dns/forward"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// meshNames implements attach.Names, publisher.Names and collect.DNS with the mesh-DNS client.
type meshNames struct {
	client *dns.Client
	socket string
	log    *slog.Logger

	// domain is the mesh domain.
	domain string
	// upstreams are the nameservers that mesh DNS uses by default.
	upstreams []netip.AddrPort
	// replaced are the host's nameservers if --dns-upstream overrides them.
	replaced []netip.Addr
	// searches are this host's search domains.
	searches []string
	// services are the VIP ranges.
	services model.Ranges
	// orchestrated is true if the pods' resolv.conf comes from a kubelet rather than from the CNI result.
	orchestrated bool
}

// Missing implements attach.Names.
func (n meshNames) Missing() string { return text.ErrorText(n.CheckReady()) }

// CheckReady implements attach.Names.
func (n meshNames) CheckReady() error {
	if n.client.Connected() {
		return nil
	}
	return fmt.Errorf("mesh DNS is not connected at %s: %w", n.socket, model.Fix("start `registrar dns`, or check its log"))
}

// Status implements collect.DNS.
func (n meshNames) Status() dns.ClientStatus { return n.client.Status() }

const dnsQueries model.SharedResource = "dns-queries"

// listExcesses returns an excess for each pod whose queries mesh DNS has recently refused.
func (n meshNames) listExcesses(listPods func() []model.Pod) (out []model.Excess) {
	overloaded := slices.DeleteFunc(n.client.Status().States, func(s dns.PodStatus) bool { return !s.Overloaded })
	if len(overloaded) == 0 {
		return nil
	}
	for _, pod := range listPods() {
		if slices.ContainsFunc(overloaded, func(s dns.PodStatus) bool { return s.Key == pod.Key }) {
			out = append(out, model.Excess{
				Namespace: pod.Namespace, Resource: dnsQueries, Effect: model.ShareRefused,
				Message: fmt.Sprintf("pod %s got SERVFAIL or no response, because %d of its queries or its namespace's part of the node's %d were waiting for a "+
					"nameserver",
					pod.Name, forward.DefaultLimits().Most, forward.DefaultLimits().Shared),
			}.WithFix("check that the pod can reach its nameservers, or cache its lookups"))
		}
	}
	return out
}

// pingTimeout is how long a check waits for mesh DNS.
const pingTimeout = 2 * time.Second

// CheckResponding returns a problem if mesh DNS is connected but does not respond, and otherwise the zero value.
func (n meshNames) CheckResponding(ctx context.Context) model.Problem {
	ctx, cancel := context.WithTimeout(ctx, pingTimeout)
	defer cancel()
	if !n.client.Connected() || n.client.Ping(ctx) == nil {
		return model.Problem{}
	}
	return model.Problem{Cause: "mesh DNS is not responding at " + n.socket + "", Fix: "restart `registrar dns`"}
}

// SetNames implements publisher.Names.
func (n meshNames) SetNames(names map[string]publisher.Address) {
	n.sendNames(names, n.client.SetNames)
}

// AddNames implements publisher.Names.
func (n meshNames) AddNames(names map[string]publisher.Address) {
	n.sendNames(names, n.client.AddNames)
}

func (n meshNames) sendNames(names map[string]publisher.Address, send func(map[string]dns.VIP) error) {
	vips := make(map[string]dns.VIP, len(names))
	for name, a := range names {
		vips[name] = dns.VIP{V4: a.V4, V6: a.V6}
	}
	if err := send(vips); err != nil {
		n.log.Error("mesh DNS rejected a hostname", "error", err)
	}
}

// SetPod implements attach.Names.
func (n meshNames) SetPod(pod model.Pod) {
	if err := n.client.SetPod(n.convertPod(pod)); err != nil {
		n.log.Error("mesh DNS rejected a pod", "attachment", pod.Key.String(), "error", err)
	}
}

// RemovePod implements attach.Names.
func (n meshNames) RemovePod(key model.AttachmentKey) { n.client.RemovePod(key) }

// AwaitPod implements attach.Names.
func (n meshNames) AwaitPod(ctx context.Context, key model.AttachmentKey) error {
	return n.client.AwaitPod(ctx, key)
}

// setPods sets the initial pods after a restart. The client sends nothing until then.
func (n meshNames) setPods(pods []model.Pod) error {
	out := make([]dns.Pod, 0, len(pods))
	for _, p := range pods {
		out = append(out, n.convertPod(p))
	}
	return n.client.SetPods(out)
}

// convertPod converts a pod for mesh DNS. The pod uses the node's nameservers if its own are unknown or unreachable
// from the node.
func (n meshNames) convertPod(pod model.Pod) dns.Pod {
	servers, searches := pod.ResolvConf.Servers, pod.ResolvConf.Searches
	if len(servers) == 0 {
		searches = slices.Concat(searches, n.searchesOf(pod.Namespace))
		if !n.orchestrated {
			servers = pod.DNSServers
		}
	}
	if slices.ContainsFunc(servers, func(s netip.Addr) bool { return slices.Contains(n.replaced, s) }) {
		servers = nil
	}
	upstreams := dns.Upstreams(pod, servers, n.services)
	var substituted []netip.Addr
	if len(upstreams) == 0 {
		substituted = n.replaced
	}
	if !n.orchestrated && len(pod.ResolvConf.Servers) == 0 {
		substituted = append(findGateways(pod), substituted...)
	}
	return dns.Pod{
		Key: pod.Key, Netns: pod.Netns, IPv6: pod.IPv6(), IPv6Only: !pod.IPv4(), Disabled: !pod.MeshDNS(),
		Upstreams: upstreams, Searches: dns.Searches(searches), OwnName: n.OwnName(pod),
		Namespace: pod.Namespace, Relays: true, Substituted: dns.Upstreams(pod, substituted, n.services),
	}
}

// findGateways returns the node's addresses on the pod's link. Without a kubelet, a pod's resolv.conf can name its gateway
// although no server listens there.
func findGateways(pod model.Pod) (gateways []netip.Addr) {
	for _, address := range pod.Own() {
		routes, _ := netlink.RouteGet(address.AsSlice()) // a node without a route to the pod is not its gateway
		for _, r := range routes {
			if source, ok := netip.AddrFromSlice(r.Src); ok && r.Gw == nil {
				gateways = append(gateways, source.Unmap())
			}
		}
	}
	return gateways
}

// OwnName returns the pod's own mesh name with the pod's addresses. It returns the zero value if
// the pod has no hostname, or if the name is too long for DNS.
func (n meshNames) OwnName(pod model.Pod) dns.OwnName {
	service := authority.Authority{Service: pod.Service.Name, Namespace: pod.Service.Namespace}
	own := dns.OwnName{Name: pod.Hostname + "." + service.Host(n.domain)}
	for _, addr := range pod.Own() {
		if addr.Is4() {
			own.Addresses.V4 = addr
		} else {
			own.Addresses.V6 = addr
		}
	}
	// Mesh DNS would refuse the whole pod for an invalid name.
	if own.Validate() != nil {
		return dns.OwnName{}
	}
	return own
}

// searchesOf returns the search domains for a pod that uses the registrar's resolv.conf. In a cluster, that file was
// written for the registrar's namespace, so <namespace>.svc.<cluster domain> is added for the pod.
func (n meshNames) searchesOf(namespace string) []string {
	out := slices.Clone(n.searches)
	for _, s := range n.searches {
		if strings.HasPrefix(s, "svc.") {
			out = append(out, namespace+"."+s)
		}
	}
	return out
}
