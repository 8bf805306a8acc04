package admission

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/authority"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// DefaultNamespace is used if the runtime passes no namespace.
const DefaultNamespace = "default"

// buildPod returns the pod that a request and its annotations describe.
func (r Rules) buildPod(req *cniv1.AddRequest, cfg annotation.Config, w *model.Workload, now time.Time) (model.Pod, error) {
	args := req.GetCniArgs()
	namespace := args[cniv1.ArgNamespace]
	if namespace == "" {
		namespace = DefaultNamespace
	}
	if !authority.ValidLabel(namespace) {
		return model.Pod{}, model.Problem{Cause: fmt.Sprintf("%s %q is not a DNS label", cniv1.ArgNamespace, namespace), Fix: "use at most 63 lowercase letters, digits and hyphens"}
	}
	uid, account, fallback, what := args[cniv1.ArgUID], "", args[cniv1.ArgName], "name"
	runtimeUID, hostname, aliases := uid, "", []string(nil)
	var components []string
	if w != nil {
		components = ListComponents(*w)
		uid, account, fallback, what = w.ObjectUID, w.Account, w.Account, "ServiceAccount"
		runtimeUID, hostname, aliases = w.UID, w.Hostname, ListAliases(*w, cmp.Or(cfg.Service, fallback))
	}
	service := cmp.Or(cfg.Service, fallback)
	if !authority.ValidLabel(service) {
		return model.Pod{}, model.Problem{
			Cause: fmt.Sprintf("the pod's %s %q cannot name its service, as it is not a DNS label", what, fallback),
			Fix:   "give the pod the annotation " + annotation.KeyService + ", with at most 63 lowercase letters, digits and inner hyphens",
		}
	}
	addrs, err := r.parsePodAddresses(req)
	if err != nil {
		return model.Pod{}, err
	}
	return model.Pod{
		Key:            model.KeyOf(req.GetAttachment()),
		Network:        req.GetNetwork(),
		Netns:          req.GetNetns(),
		RuntimeNetns:   req.GetRuntimeNetns(),
		Addresses:      addrs,
		Namespace:      namespace,
		Name:           args[cniv1.ArgName],
		UID:            uid,
		RuntimeUID:     runtimeUID,
		Service:        model.ServiceKey{Namespace: namespace, Name: service},
		Aliases:        aliases,
		Components:     components,
		Hostname:       hostname,
		Identity:       model.Identity{TrustDomain: r.TrustDomain, Namespace: namespace, Account: cmp.Or(account, service)}, // in standalone mode the account is the service
		Default:        cfg.Default,
		Ports:          slices.Clone(cfg.Ports),
		OnDemandPorts:  cfg.OnDemandPorts,
		Weight:         cfg.Weight,
		Balancing:      cfg.Balancing,
		ExportTo:       cfg.ExportTo,
		Metadata:       cfg.Metadata,
		Upstreams:      cfg.Upstreams,
		ByDestination:  cfg.ByDestination,
		MaxConnections: cfg.MaxConnections,
		ExcludePorts:   cfg.ExcludePorts,
		ExcludeRanges:  cfg.ExcludeRanges,
		ResolvConf:     resolvConf(req, w),
		DNSServers:     parseNameservers(req.GetDnsServers()),
		Since:          now,
		Hops:           map[uint16]model.Hop{},
	}, nil
}

// parsePodAddresses returns the pod IPs, and fails if the mesh cannot use them.
func (r Rules) parsePodAddresses(req *cniv1.AddRequest) ([]netip.Addr, error) {
	addrs, err := parseAddrs("address", req.GetAddresses())
	if err != nil {
		return nil, err
	}
	if len(addrs) == 0 {
		return nil, fmt.Errorf("the chain's result has no address: the plugin before portolan must give the pod an IP")
	}
	if addr, in, hit := r.ServiceRanges.Hit(addrs); hit {
		return nil, model.Problem{
			Cause: fmt.Sprintf("the pod IP %s is in %s, which is the mesh's VIP range", addr, in),
			Fix:   "change the pod range or the VIP range (settings vipRange and vipRange6, flags --vip-range and --vip-range6)",
		}
	}
	return addrs, nil
}

// buildUnnamedPod is like buildPod for a pod that is attached only because of aether.io/services. Of its annotations,
// only the exclusions, the on-demand ports, the balancing keys and the connection limit apply.
func (r Rules) buildUnnamedPod(req *cniv1.AddRequest, cfg annotation.Config, w *model.Workload, now time.Time) (model.Pod, error) {
	names := []string{cfg.Service, req.GetCniArgs()[cniv1.ArgName]}
	if w != nil {
		names = []string{cmp.Or(w.AppNames...), w.Account}
	}
	r.ServiceRanges = model.Ranges{} // the pod's VIP ranges are not captured
	pod, err := r.buildPod(req, annotation.Config{
		Service: chooseDisplayName(names[0], names[1]), Weight: 1, OnDemandPorts: cfg.OnDemandPorts, Balancing: cfg.Balancing,
		MaxConnections: cfg.MaxConnections, ExcludePorts: cfg.ExcludePorts, ExcludeRanges: cfg.ExcludeRanges,
	}, w, now)
	if err != nil {
		return model.Pod{}, err
	}
	pod.Unnamed, pod.Hostname = true, ""
	return pod, nil
}

// AssignName returns the configuration of a running Unnamed pod whose annotations or labels now ask for a mesh name.
// ok is false if they do not, or if they are invalid, which Edits reports.
func (r Rules) AssignName(given model.Pod, w model.Workload) (pod model.Pod, ok bool) {
	cfg, err := annotation.Parse(w.Annotations)
	if asks, _ := decideMembership(cfg, &w); !asks || err != nil {
		return model.Pod{}, false
	}
	pod, err = r.buildNamedPod(given, cfg, w)
	return pod, err == nil
}

// buildNamedPod does the work of AssignName for valid annotations.
func (r Rules) buildNamedPod(given model.Pod, cfg annotation.Config, w model.Workload) (model.Pod, error) {
	if n := findReserved(listNumbers(cfg.Ports), append(port.Services(), given.Services.ListPorts()...)); n != 0 {
		return model.Pod{}, model.Problem{Cause: fmt.Sprintf("the mesh listens on port %d in the running pod", n), Fix: "serve another port, or recreate the pod"}
	}
	pod, err := r.buildPod(rebuildRequest(given), cfg, &w, given.Since)
	if err != nil {
		return model.Pod{}, err
	}
	pod.Network, pod.Netns, pod.RuntimeNetns = given.Network, given.Netns, given.RuntimeNetns
	pod.ResolvConf, pod.DNSServers = given.ResolvConf, given.DNSServers
	// The existing listeners contain the name, and Envoy would close their connections after a change.
	pod.Services = given.Services
	pod.Services.PortsListed = ListsPorts(w.Annotations)
	KeepNames(&pod, given)
	// The new name may select another rule. The old rule must not apply to callers of that name.
	_, err = ResolveAccess(pod, w)
	return pod, err
}

// resolvConf returns the pod's resolv.conf as reported by the runtime, or otherwise as derived from the pod's spec.
func resolvConf(req *cniv1.AddRequest, w *model.Workload) model.ResolvConf {
	switch runtime := req.GetDnsConfig(); {
	case runtime != nil:
		return model.ResolvConf{Servers: parseNameservers(runtime.GetServers()), Searches: runtime.GetSearches()}
	case w != nil:
		return w.ResolvConf
	}
	return model.ResolvConf{}
}

// parseNameservers returns the addresses, or nil if any of them is unusable, for example IPv6 with a zone. In that case
// the node's nameservers are used.
func parseNameservers(texts []string) []netip.Addr {
	out, err := parseAddrs("DNS server", texts)
	if err != nil {
		return nil
	}
	return out
}

// parseAddrs parses and deduplicates addresses. A chain's result may list an address for several interfaces or
// prefixes.
func parseAddrs(what string, texts []string) ([]netip.Addr, error) {
	out := make([]netip.Addr, 0, len(texts))
	for _, t := range texts {
		// prevResult carries interface prefixes in old spec versions.
		if host, _, ok := strings.Cut(t, "/"); ok {
			t = host
		}
		a, err := netip.ParseAddr(t)
		if err != nil {
			return nil, fmt.Errorf("%s %q is not an IP address", what, t)
		}
		if a = a.Unmap(); !slices.Contains(out, a) {
			out = append(out, a)
		}
	}
	return out, nil
}
