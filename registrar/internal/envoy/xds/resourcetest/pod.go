package resourcetest

import (
	"net/netip"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// ParsePorts parses a list such as "8080 9090=h2 5432=tcp".
func ParsePorts(tb testing.TB, text string) []port.Port {
	tb.Helper()
	var out []port.Port
	for field := range strings.FieldsSeq(text) {
		number, protocol, _ := strings.Cut(field, "=")
		n, err := port.ParseNumber(number)
		if err != nil {
			tb.Fatal(err)
		}
		p, ok := port.ParseProtocol(protocol)
		if !ok {
			tb.Fatalf("protocol %q", protocol)
		}
		out = append(out, port.Port{Number: n, Protocol: p})
	}
	return out
}

// FormatPort returns the port number in decimal.
func FormatPort(n uint16) string {
	return netip.AddrPortFrom(netip.IPv4Unspecified(), n).String()[len("0.0.0.0:"):]
}

// NewPod returns a pod as the publisher passes it to the builders; the first port
// is the default.
func NewPod(tb testing.TB, id, service, account, ports string) resource.Pod {
	tb.Helper()
	spec := resource.Pod{
		ID: id, Netns: "/run/portolan/netns/" + id,
		Identity:  model.Identity{TrustDomain: TrustDomain, Namespace: "default", Account: account},
		Service:   model.ServiceKey{Namespace: "default", Name: service},
		OwnNames:  []string{service + ".default." + Domain, service + "." + Domain},
		Domain:    Domain,
		Ports:     ParsePorts(tb, ports),
		Addresses: []netip.Addr{netip.MustParseAddr("10.1.0.2"), netip.MustParseAddr("fd00::2")},
		IPv6:      true,
		VIPRanges: VIPRanges(),
	}
	if len(spec.Ports) > 0 {
		spec.Default = spec.Ports[0].Number
	}
	return spec
}

// BuildPod builds all resources of a pod without an access rule, except its certificate. Clusters come first.
func BuildPod(tb testing.TB, p resource.Pod) []proto.Message {
	tb.Helper()
	var out []proto.Message
	add := func(m proto.Message, err error) {
		tb.Helper()
		if err != nil {
			tb.Fatal(err)
		}
		out = append(out, m)
	}
	for _, pt := range p.Ports {
		app, err := resource.AppCluster(p, pt)
		for _, c := range resource.SplitAppCluster(app) {
			add(c, err)
		}
	}
	if len(p.Ports)+len(p.Exports) > 0 {
		add(resource.Inbound(p))
	}
	add(resource.OutboundHTTP(p))
	add(resource.OutboundTCP(p))
	return append(out, BuildAccessFilters(tb, p, "")...)
}

// ParseRule merges access rules, the first of which takes precedence. An empty string is no rule.
func ParseRule(tb testing.TB, values ...string) access.Rule {
	tb.Helper()
	var rules []access.Rule
	for _, value := range values {
		if value == "" {
			continue
		}
		rule, err := access.Parse(value, access.Origin{})
		if err != nil {
			tb.Fatal(err)
		}
		rules = append(rules, rule)
	}
	return access.Merge(rules...)
}

// BuildAccessFilters builds the pod's access filters for the rules, which are as in ParseRule.
func BuildAccessFilters(tb testing.TB, p resource.Pod, rules ...string) []proto.Message {
	tb.Helper()
	var out []proto.Message
	rule := ParseRule(tb, rules...)
	for _, name := range resource.ListAccessFilters(p) {
		f, ok := resource.AccessFilter(p, rule, name)
		if !ok {
			tb.Fatalf("the filter %s cannot be built", name)
		}
		out = append(out, f)
	}
	return out
}
