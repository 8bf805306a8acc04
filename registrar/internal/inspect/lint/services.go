package lint

import (
	"cmp"
	"math"
	"net/netip"
	"slices"
	"strconv"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
)

// serviceManifests holds what the manifests say about Kubernetes Services.
type serviceManifests struct {
	services []model.KubeService
	// httpPorts holds the Namespaces' values of annotation.KeyHTTPPorts.
	httpPorts map[string]string
}

func (m *serviceManifests) addService(ref Ref, v *value) model.KubeService {
	spec := v.get("spec")
	s := model.KubeService{
		Key: model.ServiceKey{Namespace: cmp.Or(ref.Namespace, unknownNamespace), Name: ref.Name}, ExternalName: spec.getText("externalName"),
		OtherProxy: v.get("metadata", "labels", "service.kubernetes.io/service-proxy-name") != nil,
	}
	if label := v.get("metadata", "labels", annotation.KeyServices); label != nil {
		s.ServicesLabel = &label.text
	}
	annotations := map[string]string{}
	for _, f := range v.get("metadata", "annotations").listFields() {
		annotations[f.key] = f.value.text
	}
	s.ClientIPAffinity, s.LocalTraffic = spec.getText("sessionAffinity") == "ClientIP", spec.getText("internalTrafficPolicy") == "Local"
	s.NetworkKey = model.FindNetworkKey(annotations)
	if spec.getText("clusterIP") != "None" {
		s.ClusterIPs = []netip.Addr{netip.IPv4Unspecified()} // the API server assigns the real address
	}
	for i, p := range spec.get("ports").listItems() {
		if number, err := strconv.ParseUint(p.getText("port"), 10, 16); err == nil && cmp.Or(p.getText("protocol"), "TCP") == "TCP" {
			s.Ports = append(s.Ports, model.ServicePort{Name: p.getText("name"), Number: uint16(number), AppProtocol: p.getText("appProtocol"), Index: i})
		}
	}
	m.services = append(m.services, s)
	return s
}

// checkBalancing validates the balancing annotations of a Service.
func (l *Linter) checkBalancing(o object, v *value, s model.KubeService) {
	set := keySet{values: map[string]string{}, lines: map[string]int{}}
	for _, f := range v.get("metadata", "annotations").listFields() {
		if annotation.IsBalancingKey(f.key) {
			l.addKey(o, &set, f)
		}
	}
	byPort, invalid := annotation.ParseBalancing(set.values)
	if byPort.IsSticky() {
		l.sticky = append(l.sticky, stickyService{o, set.lines[annotation.KeyLoadBalancing], s.Key, byPort, findStickyLimit(v)})
	}
	if s.Balancing = set.values; len(s.Ports) > 0 { // a patch may lack the ports
		_, invalid = s.ParseBalancing()
	}
	l.addErrors(o, set, invalid)
}

// checkFailover validates the failover annotation of a Service.
func (l *Linter) checkFailover(o object, v *value, s model.KubeService) {
	set := keySet{values: map[string]string{}, lines: map[string]int{}}
	for _, f := range v.get("metadata", "annotations").listFields() {
		if f.key == annotation.KeyFailover {
			l.addKey(o, &set, f)
		}
	}
	text, ok := set.values[annotation.KeyFailover]
	if !ok {
		return
	}
	if s.Failover = &text; s.ExternalName != "" {
		s.ClusterIPs = nil
	}
	_, invalid := s.ParseFailover()
	if v.get("spec", "ports") == nil && len(s.ClusterIPs) > 0 { // a patch may lack the ports
		_, invalid = annotation.ParseFailover(text, func(uint16) bool { return true })
	}
	l.addErrors(o, set, invalid)
}

// checkOptOut validates the label by which a Service opts out.
func (l *Linter) checkOptOut(o object, v *value, s model.KubeService) {
	set := keySet{values: map[string]string{}, lines: map[string]int{}}
	for _, f := range v.get("metadata", "labels").listFields() {
		if isServiceLabel(f.key, f.value.text) {
			l.addKey(o, &set, f)
		}
	}
	if len(set.values) > 0 {
		_, invalid := s.ParseOptOut()
		l.addErrors(o, set, invalid)
	}
}

// isServiceLabel reports whether the mesh reads a label of a Service. A Service can opt out, but cannot join by itself.
func isServiceLabel(key, text string) bool {
	value, _ := annotation.ParseServices(text)
	return key == annotation.KeyServices && value != annotation.Joined
}

// isServiceKey reports whether the mesh reads a key at its place in a Service.
func isServiceKey(k placedKey) bool {
	return k.path == "metadata.annotations" && annotation.IsServiceKey(k.key) || k.path == "metadata.labels" && isServiceLabel(k.key, k.value.text)
}

func (m *serviceManifests) setHTTPPorts(namespace, text string) {
	if m.httpPorts == nil {
		m.httpPorts = map[string]string{}
	}
	m.httpPorts[namespace] = text
}

// specFinder describes the Services that routes name, whether or not the manifests have them.
type specFinder struct {
	engine     *services.Engine
	namespaces map[string]admission.Switches
	// definitions counts the manifests of each Service. withServices holds their namespaces.
	definitions  map[model.ServiceKey]int
	withServices map[string]bool
	// expected holds the ports that the routes expect of each Service.
	expected map[model.ServiceKey][]services.PortSpec
}

func (m *serviceManifests) newSpecFinder(all []model.Route, namespaces map[string]admission.Switches) specFinder {
	f := specFinder{
		engine: services.New("", ""), namespaces: namespaces,
		definitions: map[model.ServiceKey]int{}, withServices: map[string]bool{}, expected: map[model.ServiceKey][]services.PortSpec{},
	}
	f.engine.SetHTTPPorts(m.httpPorts)
	f.engine.Apply(services.Batch{Services: m.services})
	for _, s := range m.services {
		f.definitions[s.Key]++
		f.withServices[s.Key.Namespace] = true
	}
	for _, r := range all {
		for _, p := range r.Parents {
			f.expectPort(p.Target.Service, p.Section, p.Port)
		}
		for _, ref := range listReferences(r) {
			f.expectPort(ref.Target.Service, "", ref.Port)
		}
	}
	return f
}

// expectPort invents a number for a port that a route does not select by number.
func (f specFinder) expectPort(key model.ServiceKey, name string, number uint16) {
	p := services.PortSpec{Name: name, Number: cmp.Or(number, uint16(math.MaxUint16-len(f.expected[key]))), Protocol: port.HTTP}
	if !slices.Contains(f.expected[key], p) {
		f.expected[key] = append(f.expected[key], p)
	}
}

// findAtBest assumes that the cluster has everything that the manifests lack.
func (f specFinder) findAtBest(key model.ServiceKey) services.Spec {
	if f.definitions[key] != 1 { // several definitions are variants or patches
		return services.Spec{Exists: true, Labeled: true, Ports: f.expected[key]}
	}
	spec := f.engine.LookupSpec(key)
	spec.Labeled = true
	if _, known := f.namespaces[key.Namespace]; !known { // its annotation may mark the ports
		for i, p := range spec.Ports {
			spec.Ports[i].Protocol = cmp.Or(p.Protocol, port.HTTP)
		}
	}
	return spec
}

// findAsWritten assumes that manifests with a namespace's Services have all of them.
func (f specFinder) findAsWritten(key model.ServiceKey) services.Spec {
	spec := f.findAtBest(key)
	if f.withServices[key.Namespace] && f.definitions[key] <= 1 {
		spec = f.engine.LookupSpec(key)
	}
	switches, known := f.namespaces[key.Namespace]
	spec.Labeled = !known || switches.Services.Value == annotation.Joined
	return spec
}
