package resource_test

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	"google.golang.org/protobuf/proto"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
)

// newGuardedPod returns a pod with every kind of filter chain. Two of its peers share a trust domain.
func newGuardedPod(tb testing.TB) resource.Pod {
	tb.Helper()
	p := resourcetest.NewPod(tb, "c1-eth0", "payments", "payments", "8080 9090=h2 5432=tcp")
	p.ServicesName = "payments"
	p.Exports = []resource.Export{
		{Port: 8080, Peer: "mesh-b", TrustDomain: resourcetest.PeerDomain, Healthy: true},
		{Port: 9090, Peer: "mesh-b", TrustDomain: resourcetest.PeerDomain},
		{Port: 5432, Peer: "mesh-b", TrustDomain: resourcetest.PeerDomain},
		{Port: 5432, Peer: "mesh-b2", TrustDomain: resourcetest.PeerDomain},
		resourcetest.NewKubeExport(80, 8080, port.HTTP), resourcetest.NewKubeExport(81, 8080, port.HTTP), resourcetest.NewKubeExport(5432, 5432, port.TCP),
	}
	return p
}

// ListAccessFilters names each filter that the pod's chains refer to exactly once, with the type that they expect.
func TestAccessFiltersMatchChains(t *testing.T) {
	t.Parallel()
	p := newGuardedPod(t)
	referenced, built := map[string]string{}, map[string]string{}
	for _, r := range append(resourcetest.BuildPod(t, p), resourcetest.BuildServiceListeners(t, p)...) {
		eachMessage(t, r, func(m proto.Message) {
			switch m := m.(type) {
			case *listenerv3.Filter:
				if source := m.GetConfigDiscovery(); source != nil {
					referenced[m.GetName()] = source.GetTypeUrls()[0]
				}
			case *hcmv3.HttpFilter:
				if source := m.GetConfigDiscovery(); source != nil {
					referenced[m.GetName()] = source.GetTypeUrls()[0]
				}
			}
		})
	}
	filters := resource.ListAccessFilters(p)
	for _, name := range filters {
		f, _ := resource.AccessFilter(p, resourcetest.ParseRule(t, "8080=ns/shop/sa/a; *=none"), name)
		built[f.GetName()] = f.GetTypedConfig().GetTypeUrl()
	}
	if len(filters) != 23 || !maps.Equal(built, referenced) {
		t.Errorf("built %d filters:\n%v\nthe chains refer to:\n%v", len(filters), built, referenced)
	}
}

// A filter can be built from its name after the pod has lost the port, the export and the listeners for Services. Only a
// gate then differs, because it admits no SNI anymore.
func TestAccessFilterByName(t *testing.T) {
	t.Parallel()
	rule := resourcetest.ParseRule(t, "8080=ns/shop/sa/a; 5432=spiffe://"+resourcetest.PeerDomain+"/*; *=none")
	bare, other := resourcetest.NewPod(t, "c1-eth0", "payments", "payments", ""), resourcetest.NewPod(t, "c2-eth0", "payments", "payments", "8080")
	for _, name := range resource.ListAccessFilters(newGuardedPod(t)) {
		want, _ := resource.AccessFilter(newGuardedPod(t), rule, name)
		if got, ok := resource.AccessFilter(bare, rule, want.GetName()); !ok || !proto.Equal(got, want) && !strings.HasSuffix(name, "|gate") {
			t.Errorf("%s: got %v", want.GetName(), got)
		}
		if _, ok := resource.AccessFilter(other, rule, want.GetName()); ok {
			t.Errorf("%s was built for another pod", want.GetName())
		}
	}
}

// The filters of an exported Service's chain hold nothing about the pod's other ports.
func TestExportFiltersHoldOnlyTarget(t *testing.T) {
	t.Parallel()
	p := resourcetest.NewPod(t, "c1-eth0", "payments", "payments", "")
	p.Exports = []resource.Export{resourcetest.NewKubeExport(80, 8080, port.HTTP), resourcetest.NewKubeExport(5432, 5432, port.TCP)}
	const peer = "spiffe://" + resourcetest.PeerDomain + "/ns/shop/sa/a"
	const rule, others = "5432=" + peer + "; 8080=mesh; 8080 /admin=" + peer, "9090=" + peer + "; 9090 /admin=none"
	want := marshalMessages(t, resourcetest.BuildAccessFilters(t, p, rule)...)
	p.DryRun, p.Limits = resourcetest.ParseRule(t, others), annotation.RateLimits{{Port: 9090, Caller: annotation.AllCallers, Rate: 1}}
	if marshalMessages(t, resourcetest.BuildAccessFilters(t, p, rule+"; "+others)...) != want {
		t.Error("the entries of port 9090 change the filters")
	}
}

// Entries that concern only plaintext produce the filters of a pod that admits anyone, which check nothing.
func TestAccessFiltersIgnorePlaintext(t *testing.T) {
	t.Parallel()
	p := newGuardedPod(t)
	strict := resourcetest.BuildAccessFilters(t, p, "8080=mesh 10.9.0.0/16; 9100=anyone; *=mesh")
	if marshalMessages(t, strict...) != marshalMessages(t, resourcetest.BuildAccessFilters(t, p, "*=anyone")...) {
		t.Error("the filters differ")
	}
}

// Envoy rejects CEL expressions of more than 100,000 characters. The longest trust domain and list stay below that.
func TestAccessExpressionLength(t *testing.T) {
	t.Parallel()
	p := newGuardedPod(t)
	p.Identity.TrustDomain = strings.Repeat("d", 253)
	var rule strings.Builder
	rule.WriteString("5432=")
	for i := range access.MaxCallers {
		_, _ = fmt.Fprintf(&rule, " ns/%063d/sa/*", i)
	}
	for _, f := range resourcetest.BuildAccessFilters(t, p, rule.String()) {
		eachMessage(t, f, func(m proto.Message) {
			if text, ok := m.(*corev3.DataSource); ok && len(text.GetInlineString()) > 50_000 {
				t.Errorf("an expression has %d characters", len(text.GetInlineString()))
			}
		})
	}
}

// A name that parses belongs to a filter of exactly that name.
func FuzzParseAccessFilter(f *testing.F) {
	for _, name := range []string{
		"access|c1-eth0|8080|td.test|http", "access|c1-eth0|0|td.test|tcp", "access|c1-eth0|08080|td.test|http", "access|c1-eth0|65536|td.test|tcp",
		"access|c1-eth0|80||tcp", "access|c1-eth0|80|td.test|udp", "access|\xff|80|td.test|tcp", "app|c1-eth0|8080", "",
		"access|c1-eth0|8080.svc|td.test|limit", "access|c1-eth0|.svc|td.test|tcp",
	} {
		f.Add(name)
	}
	p, rule := newGuardedPod(f), resourcetest.ParseRule(f, "8080=ns/shop/sa/a; *=ns/ops/sa/*")
	f.Fuzz(func(t *testing.T, name string) {
		id, ok := resource.ParseAccessFilter(name)
		p := p
		p.ID = id
		if filter, built := resource.AccessFilter(p, rule, name); built != ok || ok && filter.GetName() != name {
			t.Errorf("%q parses: %t; built %v", name, ok, filter)
		}
	})
}
