package owner

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	hamlettypes "github.com/portolan-mesh/portolan/api/hamlet/types/v1alpha2"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/projection"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// maxServerName is the longest SNI that TLS and DNS names allow, in bytes.
const maxServerName = 253

// everyIngress is the label of all endpoints.
const everyIngress = "all"

// Mesh describes the offering mesh.
type Mesh struct {
	// Domain is the mesh domain.
	Domain string
	// Ingress lists the validated host:port addresses at which other meshes reach this mesh.
	Ingress []string
	// HTTPPort is the port for cleartext HTTP on the ingress hosts.
	HTTPPort uint16
}

// ErrNothingExported means that the peer may not call any port of the service, or that no pod serves an
// exported port. The caller must withdraw any previous offer.
var ErrNothingExported = errors.New("no port of the service is exported")

// Offer returns the service as it is sent to the peer. Its name is the resource ID.
func Offer(mesh Mesh, peer federationv1alpha1.Peer, s projection.Served) (*hamlettypes.FederatedService, error) {
	if s.Key.Kube {
		s.Default = chooseDefault(peer, s)
	}
	out := &hamlettypes.FederatedService{Name: s.Key.ExportName(), Fqdn: hostName(s.Key, mesh.Domain)}
	sans := slices.Compact(slices.Sorted(slices.Values(s.Identities)))
	if len(sans) == 0 {
		return nil, ErrNothingExported
	}
	for _, p := range sortPorts(s) {
		i := slices.IndexFunc(peer.Exports, func(e federationv1alpha1.Export) bool { return coversPort(e, s.Key, p.Number) })
		if i < 0 || p.Protocol.Class() == port.ClassNone {
			continue
		}
		var one *hamlettypes.Instance
		if peer.Exports[i].Cleartext {
			one = cleartextInstance(mesh, peer.Exports[i], s, p)
		} else {
			var err error
			if one, err = tlsInstance(mesh, peer, s, p); err != nil {
				return nil, err
			}
			if ingress := peer.Exports[i].Ingress; len(ingress) > 0 {
				one.EndpointSelector = ingress
			}
			out.Sans = sans
		}
		if one != nil {
			out.Instances = append(out.Instances, one)
		}
	}
	if len(out.GetInstances()) == 0 {
		return nil, ErrNothingExported
	}
	markDefault(out.GetInstances(), s.Default)
	out.Endpoints = buildEndpoints(mesh, out.GetInstances())
	return out, nil
}

func hostName(key model.ServiceKey, domain string) string {
	return key.ExportName() + "." + domain
}

// chooseDefault returns the default port of a Kubernetes Service, which has none itself. It is port 80 if that is exported,
// because a consumer gives no other instance that port for HTTP, and otherwise the lowest exported port.
func chooseDefault(peer federationv1alpha1.Peer, s projection.Served) (number uint16) {
	for _, p := range s.Ports {
		isExported := slices.ContainsFunc(peer.Exports, func(e federationv1alpha1.Export) bool { return coversPort(e, s.Key, p.Number) })
		if isExported && (number == 0 || p.Number == 80) {
			number = p.Number
		}
	}
	return number
}

// markDefault marks the instance of the default port. If that port is not exported, it marks every instance as
// non-default, because a peer would otherwise use the first instance as the default.
func markDefault(instances []*hamlettypes.Instance, number uint16) {
	if first := instances[0].GetMetadata(); first[hamlettypes.MetadataPort] == strconv.Itoa(int(number)) {
		first[hamlettypes.MetadataDefault] = "true"
		return
	}
	for _, one := range instances {
		one.Metadata[hamlettypes.MetadataDefault] = "false"
	}
}

// buildEndpoints returns the ingress addresses that the instances select: first the TLS addresses, then the
// cleartext addresses. An address that an instance selects individually has that address as a label.
func buildEndpoints(mesh Mesh, instances []*hamlettypes.Instance) []*hamlettypes.Endpoint {
	var out []*hamlettypes.Endpoint
	var selected, cleartext []string
	withTLS := false
	for _, one := range instances {
		if one.GetProtocol() == hamlettypes.ProtocolMTLS {
			withTLS = true
			selected = append(selected, one.GetEndpointSelector()...)
		} else {
			cleartext = append(cleartext, one.GetEndpointSelector()...)
		}
	}
	if withTLS {
		for _, address := range mesh.Ingress {
			e := buildEndpoint(address, everyIngress)
			if slices.Contains(selected, address) {
				e.Labels = append(e.Labels, address)
			}
			out = append(out, e)
		}
	}
	for _, address := range slices.Compact(slices.Sorted(slices.Values(cleartext))) {
		out = append(out, buildEndpoint(address, address))
	}
	return out
}

// sortPorts returns the ports with the default port first, because some consumers use the first instance.
func sortPorts(s projection.Served) []port.Port {
	return slices.SortedFunc(slices.Values(s.Ports), func(a, b port.Port) int {
		switch s.Default {
		case a.Number:
			return -1
		case b.Number:
			return 1
		}
		return int(a.Number) - int(b.Number)
	})
}

// tlsInstance returns the instance for a TLS port. Its protocol is always MTLS, because a consumer that sees
// HTTP may omit TLS.
func tlsInstance(mesh Mesh, peer federationv1alpha1.Peer, s projection.Served, p port.Port) (*hamlettypes.Instance, error) {
	sni := s.Key.ExportServerName(p.Number, peer.Name, mesh.Domain)
	if len(sni) > maxServerName {
		return nil, model.Problem{
			Cause:  fmt.Sprintf("port %d of %s cannot be exported to %s", p.Number, s.Key, peer.Name),
			Detail: fmt.Sprintf("its server name %q has %d bytes, at most %d are allowed", sni, len(sni), maxServerName), Fix: "use shorter names for peer or mesh",
		}
	}
	metadata := map[string]string{
		hamlettypes.MetadataSNI:         sni,
		hamlettypes.MetadataPort:        strconv.Itoa(int(p.Number)),
		hamlettypes.MetadataApplication: applicationProtocol(p.Protocol),
		hamlettypes.MetadataFrames:      "true",
	}
	if s.Key.Kube {
		metadata[hamlettypes.MetadataReady] = strconv.FormatBool(slices.Contains(s.Ready, p.Number))
	}
	return &hamlettypes.Instance{
		Id: "p" + strconv.Itoa(int(p.Number)), Protocol: hamlettypes.ProtocolMTLS, Metadata: metadata, EndpointSelector: []string{everyIngress},
	}, nil
}

// applicationProtocol returns the Hamlet name of a port's protocol.
func applicationProtocol(p port.Protocol) string {
	switch p {
	case port.H2:
		return hamlettypes.ProtocolHTTP2
	case port.TCP:
		return hamlettypes.ProtocolTCP
	default:
		return hamlettypes.ProtocolHTTP
	}
}

func buildEndpoint(address, label string) *hamlettypes.Endpoint {
	host, portText, _ := strings.CutLast(address, ":")
	number, _ := port.ParseNumber(portText) // the configuration was validated
	return &hamlettypes.Endpoint{Address: strings.Trim(host, "[]"), Port: uint32(number), Labels: []string{label}}
}
