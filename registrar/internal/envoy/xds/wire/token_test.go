package wire_test

import (
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	commonfilterstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/common/set_filter_state/v3"
	setfilterstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/set_filter_state/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
)

// omitNetns changes an outbound listener so that it sets no network namespace, as in v0.6.0.
func omitNetns(m proto.Message) {
	if l, ok := m.(*listenerv3.Listener); ok && l.GetTrafficDirection() == corev3.TrafficDirection_OUTBOUND {
		_ = protorange.Range(l.ProtoReflect(), func(path protopath.Values) error { // it returns only the callback's errors
			if part, ok := path.Index(-1).Value.Interface().(protoreflect.Message); ok {
				if config, ok := part.Interface().(*setfilterstatev3.Config); ok {
					config.OnNewConnection = slices.DeleteFunc(config.GetOnNewConnection(), func(v *commonfilterstatev3.FilterStateValue) bool {
						return strings.HasSuffix(v.GetObjectKey(), "network_namespace")
					})
				}
			}
			return nil
		})
	}
}

// Until a listener of v0.6.0 has drained, Envoy dials for it as root on the node. If another mesh names a local pod as its
// ingress, Envoy's connection is still plaintext to that pod, and does not pass as a probe.
func TestWireImportIsNoProbe(t *testing.T) {
	t.Parallel()
	m := newMesh(t)
	m.edit = omitNetns
	client, target := m.addPod("alice", "alice", ""), m.lab.AddPod()
	web, database := netip.AddrPortFrom(target.Addr, 80), netip.AddrPortFrom(target.Addr6, 5432)
	target.ServeHTTP(t, web.String(), wiretest.Echo("target"))
	target.ServeTCP(t, database.String(), func(c *net.TCPConn) { _, _ = c.Write([]byte("target")); _ = c.Close() })
	filter := inbound.Filter{Token: inbound.NewToken(), Rule: access.Rule{{Port: access.OtherPorts}}}
	if err := filter.Apply(target.Path); err != nil {
		t.Fatal(err)
	}
	m.lab.Node.Do(t, inbound.Tokens{target.Addr: filter.Token, target.Addr6: filter.Token}.Apply)
	for _, to := range []netip.AddrPort{web, database} {
		probe, err := m.lab.Node.DialContext(t.Context(), "tcp", to.String())
		if err != nil {
			t.Fatalf("probe: %v", err)
		}
		_ = probe.Close()
	}

	vip := netip.MustParseAddrPort("198.18.0.20:5432")
	c := resourcetest.ImportedCluster()
	c.SNI, c.Identities = "", nil
	m.setImport(web, c)
	raw := c
	raw.Name, raw.Protocol = vip.String(), port.TCP
	m.setImport(database, raw)
	m.lab.RedirectTCP(client.Pod, resourcetest.VIPRanges(), vip)
	m.xds.Sync()
	if got := m.sendRequest(client.newHTTP1Client(t), c.Name); got.status != 503 {
		t.Errorf("HTTP: got %d %q, want 503", got.status, got.body)
	}
	if got := m.readGreeting(client, vip.String()); got == "target" {
		t.Error("raw TCP reached the application")
	}
	if got, err := inbound.ReadTraffic(target.Path); err != nil || len(got.Ports) != 2 || got.Admitted != 0 {
		t.Errorf("counted %+v, %v; want refusals on both ports", got, err)
	}
}
