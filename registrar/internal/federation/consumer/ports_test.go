package consumer

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	hamlettypes "github.com/portolan-mesh/portolan/api/hamlet/types/v1alpha2"
)

// newInstance returns an instance whose SNI is its ID. An empty number means no PORT.
func newInstance(id, protocol, number string) *hamlettypes.Instance {
	out := &hamlettypes.Instance{Id: id, Protocol: protocol, Metadata: map[string]string{"SNI": id}}
	if number != "" {
		out.Metadata["PORT"] = number
	}
	return out
}

// importPorts returns the ID of the instance behind each port of the parent name.
func importPorts(t *testing.T, instances ...*hamlettypes.Instance) map[uint16]string {
	t.Helper()
	s := minimalService()
	s.Instances = instances
	got, err := Import(own, peer, s, nil)
	if err != nil {
		t.Fatal(err)
	}
	out := map[uint16]string{}
	for _, p := range got.Imports[0].Ports {
		out[p.Number] = p.SNI
	}
	if listed := ListPorts(s); len(out) != len(got.Imports[0].Ports) || len(listed) != len(out) {
		t.Fatalf("the parent has the ports %v, and ListPorts returns %v", got.Imports[0].Ports, listed)
	}
	return out
}

// Instances without PORT, one for each protocol, are all reachable at the parent name. The conventional
// ports always lead to the same instances. Users rely on the derived numbers: never change them.
func TestPortsWithoutPORT(t *testing.T) {
	t.Parallel()
	var instances []*hamlettypes.Instance
	for protocol := range strings.FieldsSeq("http https grpc http2 mongo tcp tls mtls") {
		instances = append(instances, newInstance(protocol, protocol, ""))
	}
	want := map[uint16]string{
		80: "http", 443: "https", 27017: "mongo", 15443: "tcp",
		64747: "http", 46968: "https", 60689: "grpc", 47196: "http2", 54521: "mongo", 51008: "tcp", 52995: "tls", 42667: "mtls",
	}
	if diff := cmp.Diff(want, importPorts(t, instances...)); diff != "" {
		t.Error(diff)
	}
}

// A port that two instances derive leads to neither, and a declared PORT has precedence.
func TestDerivedPortCollision(t *testing.T) {
	t.Parallel()
	a, b := newInstance("i177", "TLS", ""), newInstance("i224", "TLS", "")
	for _, tt := range []struct {
		instances []*hamlettypes.Instance
		want      map[uint16]string
	}{
		{[]*hamlettypes.Instance{a}, map[uint16]string{443: a.GetId(), 45953: a.GetId()}},
		{[]*hamlettypes.Instance{a, b}, map[uint16]string{443: a.GetId(), 43836: a.GetId(), 45771: b.GetId()}},
		{[]*hamlettypes.Instance{a, newInstance("declared", "TLS", "45953")}, map[uint16]string{443: a.GetId(), 43836: a.GetId(), 45953: "declared"}},
	} {
		if diff := cmp.Diff(tt.want, importPorts(t, tt.instances...)); diff != "" {
			t.Error(diff)
		}
	}
}

// Whatever the owner adds, removes or reorders, every instance has a port, and an instance without PORT
// keeps the derived port that it has when it is alone.
func TestDerivedPortsSurviveUpdates(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 2))
	protocols, numbers := strings.Fields("HTTP HTTPS GRPC HTTP2 MONGO TCP TLS MTLS"), []string{"", "", "80", "443", "8080"}
	for range 300 {
		var instances []*hamlettypes.Instance
		for _, n := range random.Perm(20)[:1+random.IntN(12)] {
			instances = append(instances, newInstance("n"+strconv.Itoa(n), protocols[random.IntN(len(protocols))], numbers[random.IntN(len(numbers))]))
		}
		ports := importPorts(t, instances...)
		for _, one := range instances {
			want := []uint16{hashPort(one.GetId(), 0)}
			if declared, err := strconv.ParseUint(one.GetMetadata()["PORT"], 10, 16); err == nil {
				want = append(want, uint16(declared))
			}
			if !slices.ContainsFunc(want, func(number uint16) bool { return ports[number] == one.GetId() }) {
				t.Fatalf("instance %s is at none of the ports %v: %v", one.GetId(), want, ports)
			}
		}
	}
}

// The largest service has collisions, and still a separate port for each instance.
func TestDerivedPortsOfLargestService(t *testing.T) {
	t.Parallel()
	instances := make([]*hamlettypes.Instance, maxInstances)
	for n := range instances {
		instances[n] = newInstance(fmt.Sprintf("i%d", n), "TLS", "")
	}
	ports := importPorts(t, instances...)
	if len(ports) != maxInstances+1 {
		t.Errorf("got %d ports, want one for each of %d instances, and 443", len(ports), maxInstances)
	}
	slices.Reverse(instances)
	reversed := importPorts(t, instances...)
	reversed[443] = ports[443]
	if diff := cmp.Diff(ports, reversed); diff != "" {
		t.Errorf("the order of the instances changes derived ports:\n%s", diff)
	}
}
