package table

import (
	"fmt"
	"net/netip"
	"slices"

	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	dnsv1 "github.com/portolan-mesh/portolan/api/dns/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// VIP holds the addresses of one service; at least one is valid.
type VIP struct {
	// V4 is the answer to A.
	V4 netip.Addr
	// V6 is the answer to AAAA, in pods that have IPv6.
	V6 netip.Addr
}

// Settings apply to all pods.
type Settings struct {
	// Domain is the mesh domain, lower case, without a trailing dot.
	Domain string
	// Upstreams are the resolvers for every other name, in order of preference.
	Upstreams []netip.AddrPort
}

// Equal compares every field.
func (s Settings) Equal(o Settings) bool {
	return s.Domain == o.Domain && slices.Equal(s.Upstreams, o.Upstreams)
}

// Message returns the wire form.
func (s Settings) Message() *dnsv1.Settings {
	return &dnsv1.Settings{MeshDomain: s.Domain, Upstreams: upstreamTexts(s.Upstreams)}
}

// Pod is one pod in whose network namespace DNS is served.
type Pod struct {
	// Key identifies the pod.
	Key model.AttachmentKey
	// Netns is the path of its network namespace.
	Netns string
	// IPv6 is true if the pod has usable IPv6: AAAA is answered.
	IPv6 bool
	// IPv6Only pods have no IPv4 address: A is not answered.
	IPv6Only bool
	// Upstreams, if not empty, replace Settings.Upstreams.
	Upstreams []netip.AddrPort
	// Relays is set if the upstream resolvers answer only the queries to the first of them and to Substituted.
	Relays bool
	// Substituted are the servers in whose place the upstream resolvers answer.
	Substituted []netip.AddrPort
	// Searches are the search domains in the pod's resolv.conf, lower case, without a trailing dot.
	Searches []string
	// Disabled pods serve DNS themselves: no socket is opened, and nothing is captured.
	Disabled bool
	// OwnName is the zero value if the pod has no mesh name.
	OwnName OwnName
	// Namespace is the Kubernetes namespace. A stored table may lack it.
	Namespace string
}

// OwnName is the mesh name of one pod, as that pod itself resolves it.
type OwnName struct {
	// Name is in lower case, without a trailing dot.
	Name string
	// Addresses are the pod's real addresses.
	Addresses VIP
}

// Matches reports whether a query asks for this name.
func (o OwnName) Matches(query *QueryName) bool {
	// The wire form is one byte longer. Comparing lengths first saves most queries the conversion.
	return query.n == len(o.Name)+1 && string(query.Bytes()) == wireName(o.Name)
}

// Validate checks the name and its addresses.
func (o OwnName) Validate() error { return NameMessage(o.Name, o.Addresses).Validate() }

func (o OwnName) message() *dnsv1.Name {
	if o.Name == "" {
		return nil
	}
	return NameMessage(o.Name, o.Addresses)
}

// Equal compares every field.
func (p Pod) Equal(o Pod) bool {
	return p.Key == o.Key && p.Netns == o.Netns && p.IPv6 == o.IPv6 && p.IPv6Only == o.IPv6Only && p.Disabled == o.Disabled &&
		p.Namespace == o.Namespace && p.OwnName == o.OwnName && slices.Equal(p.Upstreams, o.Upstreams) && slices.Equal(p.Searches, o.Searches) &&
		p.Relays == o.Relays && slices.Equal(p.Substituted, o.Substituted)
}

// Message returns the wire form.
func (p Pod) Message() *dnsv1.Pod {
	return &dnsv1.Pod{
		Attachment: KeyMessage(p.Key), Netns: p.Netns, Ipv6: p.IPv6, Ipv6Only: p.IPv6Only,
		Upstreams: upstreamTexts(p.Upstreams), Searches: p.Searches, Disabled: p.Disabled, OwnName: p.OwnName.message(),
		Namespace: p.Namespace, Relays: p.Relays, Substituted: upstreamTexts(p.Substituted),
	}
}

// KeyMessage returns the wire form of a key.
func KeyMessage(k model.AttachmentKey) *cniv1.Attachment {
	return &cniv1.Attachment{ContainerId: k.ContainerID, Ifname: k.IfName}
}

// NameMessage returns the wire form of one name.
func NameMessage(name string, vip VIP) *dnsv1.Name {
	return &dnsv1.Name{Name: name, Vip4: addrText(vip.V4), Vip6: addrText(vip.V6)}
}

func addrText(a netip.Addr) string {
	if !a.IsValid() {
		return ""
	}
	return a.String()
}

func upstreamTexts(list []netip.AddrPort) []string {
	if len(list) == 0 {
		return nil
	}
	out := make([]string, len(list))
	for i, u := range list {
		out[i] = u.String()
	}
	return out
}

// settingsFrom, podFrom and vipFrom convert messages to values. They never fail for a message that Validate
// has accepted.
func settingsFrom(m *dnsv1.Settings) (Settings, error) {
	upstreams, err := upstreamsFrom(m.GetUpstreams())
	return Settings{Domain: m.GetMeshDomain(), Upstreams: upstreams}, err
}

func podFrom(m *dnsv1.Pod) (Pod, error) {
	upstreams, err := upstreamsFrom(m.GetUpstreams())
	if err != nil {
		return Pod{}, err
	}
	substituted, err := upstreamsFrom(m.GetSubstituted())
	if err != nil {
		return Pod{}, err
	}
	addresses, err := vipFrom(m.GetOwnName())
	return Pod{
		Key: model.KeyOf(m.GetAttachment()), Netns: m.GetNetns(), IPv6: m.GetIpv6(), IPv6Only: m.GetIpv6Only(),
		Upstreams: upstreams, Searches: m.GetSearches(), Disabled: m.GetDisabled(), Namespace: m.GetNamespace(),
		OwnName: OwnName{Name: m.GetOwnName().GetName(), Addresses: addresses}, Relays: m.GetRelays(), Substituted: substituted,
	}, err
}

func vipFrom(m *dnsv1.Name) (VIP, error) {
	v4, err := addrFrom(m.GetVip4())
	if err != nil {
		return VIP{}, fmt.Errorf("address of %s: %w", m.GetName(), err)
	}
	v6, err := addrFrom(m.GetVip6())
	if err != nil {
		return VIP{}, fmt.Errorf("address of %s: %w", m.GetName(), err)
	}
	return VIP{V4: v4, V6: v6}, nil
}

func addrFrom(text string) (netip.Addr, error) {
	if text == "" {
		return netip.Addr{}, nil
	}
	return netip.ParseAddr(text)
}

func upstreamsFrom(list []string) ([]netip.AddrPort, error) {
	if len(list) == 0 {
		return nil, nil
	}
	out := make([]netip.AddrPort, 0, len(list))
	for _, text := range list {
		u, err := netip.ParseAddrPort(text)
		if err != nil {
			return nil, fmt.Errorf("upstream resolver: %w", err)
		}
		out = append(out, netip.AddrPortFrom(u.Addr().Unmap(), u.Port()))
	}
	return out, nil
}
