package wire_test

import (
	"net/netip"
	"strings"
	"testing"

	bootstrapv3 "github.com/envoyproxy/go-control-plane/envoy/config/bootstrap/v3"
	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// A real Envoy accepts the bootstrap.
func TestEnvoyAcceptsBootstrap(t *testing.T) {
	t.Parallel()
	config, err := resource.Bootstrap(resourcetest.BootstrapParams())
	if err != nil {
		t.Fatal(err)
	}
	if out, err := wiretest.ValidateConfig(t, config); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

// A real Envoy accepts every shape in the real bootstrap, without a warning. Each shape is tested
// alone, because two of them have the same address.
func TestEnvoyAccepts(t *testing.T) {
	t.Parallel()
	ca := wiretest.NewCA(t)
	chain, key := ca.Issue("spiffe://" + trustDomain + "/ns/default/sa/payments")
	for _, s := range resourcetest.BuildShapes(t) {
		t.Run(s.Name, func(t *testing.T) {
			out, err := wiretest.ValidateConfig(t, buildStaticConfig(t, s, chain, key))
			if err != nil {
				t.Errorf("%v\n%s", err, out)
			}
			// A warning may be about a deprecated field, which Envoy does not check on nodes.
			if strings.Count(out, "[warning]") > strings.Count(out, "allow_custom_methods' is marked as work-in-progress") {
				t.Errorf("Envoy warns:\n%s", out)
			}
		})
	}
}

// A long mesh domain makes the catch-all's expression longer; with the bootstrap's
// limit Envoy still accepts it.
func TestEnvoyAcceptsLongDomain(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("a", 62) + "." + strings.Repeat("b", 62) // 125 bytes, the longest
	routes := resourcetest.RouteTable(false)
	routes.Domain = long
	if out, err := wiretest.ValidateConfig(t, buildStaticConfig(t, resourcetest.Shape{Resources: []proto.Message{resource.Routes(routes)}}, nil, nil)); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

// The expressions that select a chain of port 15009 stay within the bootstrap's limit for the largest pod.
func TestEnvoyAcceptsLargeServicePod(t *testing.T) {
	t.Parallel()
	pod := resourcetest.NewUnnamedPod("c1-eth0", "payments")
	pod.UID = strings.Repeat("a", 128)
	pod.Addresses = []netip.Addr{netip.MustParseAddr("192.168.100.100"), netip.MustParseAddr("fd12:3456:789a:bcde:f012:3456:789a:bcde")}
	for i := range uint16(annotation.MaxPorts) {
		pod.ListedHTTP = append(pod.ListedHTTP, 10_000+i*867)
	}
	shape := resourcetest.Shape{Resources: append(resourcetest.BuildSharedResources(), resourcetest.BuildServiceListeners(t, pod)...)}
	if out, err := wiretest.ValidateConfig(t, buildStaticConfig(t, shape, nil, nil)); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

// buildStaticConfig returns the bootstrap with the shape's resources added as static resources.
func buildStaticConfig(tb testing.TB, s resourcetest.Shape, chain, key []byte) []byte {
	tb.Helper()
	config := new(bootstrapv3.Bootstrap)
	raw, err := resource.Bootstrap(resourcetest.BootstrapParams())
	if err != nil {
		tb.Fatal(err)
	}
	if err := protojson.Unmarshal(raw, config); err != nil {
		tb.Fatal(err)
	}
	to := config.GetStaticResources()
	for _, r := range s.Resources {
		switch r := proto.Clone(r).(type) {
		case *listenerv3.Listener:
			to.Listeners = append(to.Listeners, r)
		case *clusterv3.Cluster:
			// Envoy 1.40 creates a bootstrap's clusters without EDS before it has an xDS stream, and crashes if they
			// select certificates from that stream. The other tests send these clusters by xDS.
			if r.GetType() == clusterv3.Cluster_EDS || !r.GetTransportSocket().GetTypedConfig().MessageIs(&tlsv3.UpstreamTlsContext{}) {
				to.Clusters = append(to.Clusters, r)
			}
		case *tlsv3.Secret:
			// The golden file has no valid certificates.
			if r.GetTlsCertificate() != nil {
				pair := resource.SVID(model.Identity{TrustDomain: trustDomain, Namespace: "default", Account: "payments"}, chain, key)
				r.Type = pair[0].GetType()
			}
			if r.GetValidationContext() != nil {
				r.Type = resource.Bundle(trustDomain, chain).GetType()
			}
			to.Secrets = append(to.Secrets, r)
		case *routev3.RouteConfiguration:
			to.Listeners = append(to.Listeners, routeListener(tb, r))
		}
	}
	out, err := protojson.Marshal(config)
	if err != nil {
		tb.Fatal(err)
	}
	return out
}

// routeListener returns a pod's outbound listener with an inline route table.
func routeListener(tb testing.TB, routes *routev3.RouteConfiguration) *listenerv3.Listener {
	tb.Helper()
	l, err := resource.OutboundHTTP(resourcetest.NewPod(tb, "c1-eth0", "client", "client", ""))
	if err != nil {
		tb.Fatal(err)
	}
	filters := l.GetFilterChains()[0].GetFilters()
	filter := filters[len(filters)-1]
	hcm := new(hcmv3.HttpConnectionManager)
	if err := filter.GetTypedConfig().UnmarshalTo(hcm); err != nil {
		tb.Fatal(err)
	}
	hcm.RouteSpecifier = &hcmv3.HttpConnectionManager_RouteConfig{RouteConfig: routes}
	packed, err := anypb.New(hcm)
	if err != nil {
		tb.Fatal(err)
	}
	filter.ConfigType = &listenerv3.Filter_TypedConfig{TypedConfig: packed}
	return l
}
