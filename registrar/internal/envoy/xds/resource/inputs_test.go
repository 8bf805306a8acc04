package resource_test

import (
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	"google.golang.org/protobuf/proto"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
)

// builtListener is a listener with its inputs.
type builtListener struct {
	listener *listenerv3.Listener
	inputs   resource.Inputs
}

// listenerSet holds the listeners of one set of parameters, by name.
type listenerSet map[string]builtListener

// add omits a listener that its builder has refused.
func (s listenerSet) add(describe func(name string) resource.Inputs) func(*listenerv3.Listener, error) {
	return func(l *listenerv3.Listener, err error) {
		if err == nil {
			s[l.GetName()] = builtListener{l, describe(l.GetName())}
		}
	}
}

func buildPodListeners(p resource.Pod) listenerSet {
	s := listenerSet{}
	add := s.add(p.DescribeInputs)
	add(resource.Inbound(p))
	add(resource.OutboundHTTP(p))
	add(resource.OutboundTCP(p))
	forServices, err := resource.ServiceListeners(p)
	for _, l := range forServices {
		add(l, err)
	}
	return s
}

func buildIngressListener(p resource.IngressParams) listenerSet {
	s := listenerSet{}
	s.add(func(string) resource.Inputs { return p.DescribeInputs() })(resource.Ingress(p))
	return s
}

// cleartextParams are the arguments of CleartextTCP, or of CleartextHTTP if Cluster is empty.
type cleartextParams struct {
	resource.CleartextIngress

	Cluster string
}

func buildCleartextListener(p cleartextParams) listenerSet {
	s := listenerSet{}
	add := s.add(func(string) resource.Inputs { return p.DescribeInputs(p.Cluster) })
	if p.Cluster == "" {
		add(resource.CleartextHTTP(p.CleartextIngress))
	} else {
		add(resource.CleartextTCP(p.CleartextIngress, p.Cluster))
	}
	return s
}

// listInputPods returns a pod for each shape of the inbound listener. The first has all other listeners too.
func listInputPods(t *testing.T) []resource.Pod {
	t.Helper()
	newPod := func(id, ports string, exports ...resource.Export) resource.Pod {
		p := resourcetest.NewPod(t, id, "payments", "account", ports)
		p.Name, p.Exports = "default/payments-1", exports
		return p
	}
	export := func(number uint16, healthy bool) resource.Export {
		return resource.Export{Port: number, Peer: "mesh-b", TrustDomain: resourcetest.PeerDomain, Healthy: healthy}
	}
	full := newPod("full", "8080 8081 9090=h2 5432=tcp", export(8080, true), export(9090, false), export(5432, true), resourcetest.NewKubeExport(80, 8080, port.HTTP))
	full.UID, full.ServicesName, full.ListedHTTP, full.Marked, full.Loopback = "uid-1", "pay", []uint16{8080, 9090}, true, []uint16{8081}
	full.NamesDir = "/run/portolan/netns.names"
	full.DryRun = resourcetest.ParseRule(t, "8080=mesh; 8080 GET /admin=none")
	full.Limits, full.Faults = make(annotation.RateLimits, 1), make(annotation.Faults, 1)
	unnamed := resourcetest.NewUnnamedPod("unnamed", "account")
	unnamed.Domain, unnamed.VIPRanges = resourcetest.Domain, resourcetest.VIPRanges()
	unnamed.Exports = []resource.Export{resourcetest.NewKubeExport(80, 8080, port.HTTP), resourcetest.NewKubeExport(5432, 5432, port.TCP)}
	return []resource.Pod{full, unnamed, newPod("http", "8080"), newPod("unhealthy", "8080", export(8080, false)), newPod("tcp", "5432=tcp")}
}

func newIngressParams() resource.IngressParams {
	return resource.IngressParams{
		Addresses:   resourcetest.CleartextIngress(resource.IngressPort).Addresses,
		ServerNames: []string{resourcetest.ExportedName("8080", "mesh-b"), resourcetest.ExportedName("5432", "mesh-b")},
	}
}

func listCleartextParams() []cleartextParams {
	return []cleartextParams{{resourcetest.CleartextIngress(15480), ""}, {resourcetest.CleartextIngress(15432), "cluster"}}
}

// varyValue changes each part of v in turn, calls visit with the part's path, and undoes the change.
func varyValue(t *testing.T, v reflect.Value, path string, visit func(path string)) {
	t.Helper()
	original := reflect.New(v.Type()).Elem()
	original.Set(v)
	for _, other := range listOtherValues(original) {
		v.Set(other.Convert(v.Type()))
		visit(fmt.Sprintf("%s = %v", path, other))
		v.Set(original)
	}
	switch kind := v.Kind(); {
	case kind == reflect.Slice:
		for i := range v.Len() {
			varyValue(t, v.Index(i), fmt.Sprintf("%s[%d]", path, i), visit)
		}
	case kind == reflect.Struct && v.Type().PkgPath() != "net/netip":
		for field, value := range v.Fields() {
			if field.IsExported() {
				varyValue(t, value, path+"."+field.Name, visit)
			}
		}
	case len(listOtherValues(original)) == 0:
		t.Errorf("%s: add the type %s to listOtherValues", path, v.Type())
	}
}

// listOtherValues returns replacements for v as a whole.
func listOtherValues(v reflect.Value) (out []reflect.Value) {
	add := func(values ...any) {
		for _, value := range values {
			out = append(out, reflect.ValueOf(value))
		}
	}
	if v.Type() == reflect.TypeFor[port.Protocol]() {
		add(port.HTTP, port.H2, port.TCP)
	} else if a, ok := reflect.TypeAssert[netip.Addr](v); ok {
		add(a.Next())
	} else if a, ok := reflect.TypeAssert[netip.AddrPort](v); ok {
		add(netip.AddrPortFrom(a.Addr().Next(), a.Port()))
	} else if p, ok := reflect.TypeAssert[netip.Prefix](v); ok {
		add(netip.PrefixFrom(p.Addr(), p.Bits()-1))
	} else if v.Kind() == reflect.String {
		add("x"+v.String(), v.String()+"x")
	} else if v.Kind() == reflect.Bool {
		add(!v.Bool())
	} else if v.CanUint() {
		add(v.Uint() + 1)
	} else if v.CanInt() {
		add(v.Int() + 1)
	} else if v.CanFloat() {
		add(v.Float() + 1)
	} else if v.Kind() == reflect.Slice {
		out = listOtherSlices(v)
	}
	return out
}

// listOtherSlices returns a slice with a zero element if v is empty, and otherwise shorter slices and another order.
func listOtherSlices(v reflect.Value) []reflect.Value {
	if v.Len() == 0 {
		return []reflect.Value{reflect.MakeSlice(v.Type(), 1, 1)}
	}
	rotated := reflect.Append(reflect.AppendSlice(reflect.Zero(v.Type()), v.Slice(1, v.Len())), v.Index(0))
	return []reflect.Value{v.Slice(0, 0), v.Slice(0, v.Len()-1), rotated}
}

// checkInputs fails unless each change of params changes a listener and its inputs together.
func checkInputs[T any](t *testing.T, params T, build func(T) listenerSet) {
	t.Helper()
	before := build(params)
	if len(before) == 0 {
		t.Fatalf("no listener can be built from %+v", params)
	}
	varyValue(t, reflect.ValueOf(&params).Elem(), reflect.TypeFor[T]().Name(), func(change string) {
		for name, after := range build(params) {
			old, ok := before[name]
			switch sameListener, sameInputs := proto.Equal(old.listener, after.listener), old.inputs == after.inputs; {
			case !ok:
			case sameInputs && !sameListener:
				t.Errorf("%s changes the listener %s, so an upgrade could miss the change. Add it to DescribeInputs", change, name)
			case sameListener && !sameInputs:
				t.Errorf("%s does not change the listener %s, so it would close connections for nothing. Omit it from DescribeInputs", change, name)
			}
		}
	})
}

// A listener changes exactly when its inputs do. The test finds the parameters by reflection, so it covers new ones.
func TestInputsChangeWithListener(t *testing.T) {
	t.Parallel()
	for field, value := range reflect.ValueOf(listInputPods(t)[0]).Fields() {
		if value.IsZero() && value.Kind() != reflect.Bool { // a builder might refuse every variation of a zero value
			t.Errorf("set %s in the first pod of listInputPods", field.Name)
		}
	}
	for _, p := range listInputPods(t) {
		checkInputs(t, p, buildPodListeners)
	}
	checkInputs(t, newIngressParams(), buildIngressListener)
	for _, p := range listCleartextParams() {
		checkInputs(t, p, buildCleartextListener)
	}
}

// An upgrade closes the connections of a listener whose name or inputs differ from the previous release's. A released line of
// the golden file must therefore never change.
func TestInputsAreStable(t *testing.T) {
	t.Parallel()
	all := buildIngressListener(newIngressParams())
	for _, p := range listInputPods(t) {
		maps.Copy(all, buildPodListeners(p))
	}
	for _, p := range listCleartextParams() {
		maps.Copy(all, buildCleartextListener(p))
	}
	var text strings.Builder
	for _, name := range slices.Sorted(maps.Keys(all)) {
		fmt.Fprintln(&text, name, all[name].inputs)
	}
	checkGolden(t, "inputs.txt", []byte(text.String()))
}
