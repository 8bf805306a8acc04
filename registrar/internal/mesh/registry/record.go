package registry

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/api/authority"
	endpointv1 "github.com/portolan-mesh/portolan/api/endpoint/v1"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// MaxUID is the longest UID of a record, in bytes. A Kubernetes namespace and
// name fit, and so do a container ID and an interface.
const MaxUID = 512

// defaultNamespace is the namespace of a record without one.
const defaultNamespace = "default"

// FromProto converts a record from the wire or a file. leftOut contains human-readable descriptions of the parts
// that this version cannot use, for the caller to report. An error means that the whole record is unusable. The
// result shares no memory with se.
//
// A record without ports has only its default port. A missing health means unhealthy. An unknown protocol makes its
// port unroutable (port.Unknown), never HTTP.
func FromProto(uid string, se *endpointv1.ServiceEndpoint) (ep model.Endpoint, leftOut []string, err error) {
	if uid == "" || len(uid) > MaxUID {
		return model.Endpoint{}, nil, fmt.Errorf("record with a UID of %d bytes: it must have 1 to %d", len(uid), MaxUID)
	}
	if err := se.Validate(); err != nil {
		return model.Endpoint{}, nil, fmt.Errorf("record %q: %w", uid, err)
	}
	r := protoReader{se: se}
	ep = model.Endpoint{
		UID:         uid,
		Generation:  se.GetGeneration(),
		Since:       r.readSince(),
		Service:     r.readService(),
		Addresses:   r.readAddresses(),
		Default:     uint16(se.GetPort()),
		Ports:       r.readPorts(),
		Weight:      max(se.GetWeight(), 1),
		Locality:    model.Locality{Region: se.GetLocality().GetRegion(), Zone: se.GetLocality().GetZone()},
		Metadata:    maps.Clone(se.GetMetadata()),
		PodName:     se.GetKubernetesMetadata().GetPodName(),
		PodUID:      se.GetPodUid(),
		Node:        se.GetKubernetesMetadata().GetNodeName(),
		ContainerID: se.GetContainerMetadata().GetContainerId(),
	}
	ep.Identity = model.Identity{TrustDomain: se.GetTrustDomain(), Namespace: ep.Service.Namespace, Account: se.GetServiceAccount()}
	if err := validateEndpoint(ep); err != nil {
		return model.Endpoint{}, nil, fmt.Errorf("record %q: %w", uid, err)
	}
	return ep, r.leftOut, nil
}

// protoReader is the state of one FromProto; its methods collect what is left out.
type protoReader struct {
	se      *endpointv1.ServiceEndpoint
	leftOut []string
}

func (r *protoReader) addLeftOut(format string, args ...any) {
	r.leftOut = append(r.leftOut, fmt.Sprintf(format, args...))
}

func (r *protoReader) readSince() time.Time {
	if r.se.GetSinceUnixNanos() == 0 {
		return time.Time{}
	}
	return time.Unix(0, r.se.GetSinceUnixNanos()).UTC()
}

// readService returns the service key. Older writers include the service name only in the mesh name.
func (r *protoReader) readService() model.ServiceKey {
	key := model.ServiceKey{Namespace: r.se.GetKubernetesMetadata().GetNamespace(), Name: r.se.GetService()}
	if key.Namespace == "" {
		key.Namespace = defaultNamespace
	}
	if key.Name == "" {
		key.Name, _, _ = strings.Cut(r.se.GetClusterName(), ".")
	}
	return key
}

// readAddresses returns the primary address, then the other usable addresses.
func (r *protoReader) readAddresses() []netip.Addr {
	list := []netip.Addr{netip.MustParseAddr(r.se.GetIp()).Unmap()} // Validate has parsed them
	for _, text := range r.se.GetAddresses() {
		switch addr := netip.MustParseAddr(text).Unmap(); {
		case slices.Contains(list, addr):
		case !isDialable(addr):
			r.addLeftOut("address %s cannot be a pod IP", text)
		default:
			list = append(list, addr)
		}
	}
	return list
}

func (r *protoReader) readPorts() []model.PortStatus {
	numbers := slices.Clone(r.se.GetPorts())
	if r.se.GetPort() != 0 {
		numbers = append(numbers, r.se.GetPort())
	}
	slices.Sort(numbers)
	numbers = slices.Compact(numbers)
	health := r.readHealth("health", r.se.GetHealth())
	var list []model.PortStatus
	for _, n := range numbers {
		status := model.PortStatus{Number: uint16(n), Protocol: port.HTTP, Health: health}
		if text, ok := r.se.GetPortProtocols()[n]; ok {
			if status.Protocol, ok = port.ParseProtocol(text); !ok {
				r.addLeftOut("port %d: protocol %q is not known to this version, so the port is not routed", n, text)
			}
		}
		if own, ok := r.se.GetPortHealth()[n]; ok {
			status.Health = r.readHealth(fmt.Sprintf("port_health[%d]", n), own)
		}
		list = append(list, status)
	}
	for _, n := range slices.Sorted(maps.Keys(r.se.GetPortProtocols())) {
		if _, ok := slices.BinarySearch(numbers, n); !ok {
			r.addLeftOut("port_protocols[%d]: the record has no such port", n)
		}
	}
	for _, n := range slices.Sorted(maps.Keys(r.se.GetPortHealth())) {
		if _, ok := slices.BinarySearch(numbers, n); !ok {
			r.addLeftOut("port_health[%d]: the record has no such port", n)
		}
	}
	return list
}

func (r *protoReader) readHealth(field string, h endpointv1.Health) model.Health {
	switch h {
	case endpointv1.Health_HEALTH_HEALTHY:
		return model.Healthy
	case endpointv1.Health_HEALTH_DRAINING:
		return model.Draining
	case endpointv1.Health_HEALTH_UNHEALTHY, endpointv1.Health_HEALTH_UNSPECIFIED:
		return model.Unhealthy
	}
	r.addLeftOut("%s: %d is not known to this version and is treated as unhealthy", field, int32(h))
	return model.Unhealthy
}

// ToProto returns the record of ep for the wire or a file; name is the mesh name of its service, from the
// projection. FromProto reads the result back as ep, except that link-local addresses are omitted if there are
// others. The error names what is invalid in ep. The result shares no memory with ep.
func ToProto(ep model.Endpoint, name string) (*endpointv1.ServiceEndpoint, error) {
	if wide := withoutLinkLocal(ep.Addresses); len(wide) > 0 {
		ep.Addresses = wide
	}
	if err := validateEndpoint(ep); err != nil {
		return nil, fmt.Errorf("record %q: %w", ep.UID, err)
	}
	se := &endpointv1.ServiceEndpoint{
		Ip:                ep.Addresses[0].String(),
		ClusterName:       name,
		Port:              uint32(ep.Default),
		Weight:            ep.Weight,
		Metadata:          maps.Clone(ep.Metadata),
		ContainerMetadata: &endpointv1.ContainerMetadata{ContainerId: ep.ContainerID},
		KubernetesMetadata: &endpointv1.KubernetesMetadata{
			Namespace: ep.Service.Namespace, PodName: ep.PodName, NodeName: ep.Node,
		},
		Health:         endpointv1.Health_HEALTH_UNHEALTHY,
		ServiceAccount: ep.Identity.Account,
		TrustDomain:    ep.Identity.TrustDomain,
		PodUid:         ep.PodUID,
		Service:        ep.Service.Name,
		Generation:     ep.Generation,
	}
	if ep.Locality != (model.Locality{}) {
		se.Locality = &endpointv1.Locality{Region: ep.Locality.Region, Zone: ep.Locality.Zone}
	}
	if !ep.Since.IsZero() {
		se.SinceUnixNanos = ep.Since.UnixNano()
	}
	for _, addr := range ep.Addresses {
		se.Addresses = append(se.Addresses, addr.String())
	}
	writePorts(se, ep)
	if err := se.Validate(); err != nil {
		return nil, fmt.Errorf("record %q: %w", ep.UID, err)
	}
	return se, nil
}

// writePorts sets the ports of se. The record-level health is the default port's health, because older readers know
// only that port.
func writePorts(se *endpointv1.ServiceEndpoint, ep model.Endpoint) {
	for _, p := range ep.Ports {
		if p.Number == ep.Default {
			se.Health = wireHealth(p.Health)
		}
	}
	for _, p := range ep.Ports {
		n := uint32(p.Number)
		se.Ports = append(se.Ports, n)
		if p.Protocol != port.HTTP {
			if se.PortProtocols == nil {
				se.PortProtocols = make(map[uint32]string)
			}
			se.PortProtocols[n] = p.Protocol.String()
		}
		if h := wireHealth(p.Health); h != se.GetHealth() {
			if se.PortHealth == nil {
				se.PortHealth = make(map[uint32]endpointv1.Health)
			}
			se.PortHealth[n] = h
		}
	}
}

func wireHealth(h model.Health) endpointv1.Health {
	switch h {
	case model.Healthy:
		return endpointv1.Health_HEALTH_HEALTHY
	case model.Draining:
		return endpointv1.Health_HEALTH_DRAINING
	case model.Unhealthy:
	}
	return endpointv1.Health_HEALTH_UNHEALTHY
}

// validateEndpoint checks the constraints that the protobuf's Validate does not cover.
func validateEndpoint(ep model.Endpoint) error {
	switch {
	case ep.UID == "" || len(ep.UID) > MaxUID:
		return fmt.Errorf("a UID of %d bytes: it must have 1 to %d", len(ep.UID), MaxUID)
	case !authority.ValidLabel(ep.Service.Name) || !authority.ValidLabel(ep.Service.Namespace):
		return fmt.Errorf("service %.128q is not two DNS labels", ep.Service)
	case ep.Identity.TrustDomain == "" || ep.Identity.Account == "":
		// Callers could not verify the pod's identity, so it must not receive traffic.
		return errors.New("trust_domain or service_account is missing")
	case ep.Identity.Namespace != ep.Service.Namespace:
		return fmt.Errorf("identity %s is not in the service's namespace %s", ep.Identity.SPIFFE(), ep.Service.Namespace)
	case ep.Weight == 0:
		return errors.New("weight 0 is not in 1-65535")
	case len(ep.Addresses) == 0:
		return errors.New("it has no address")
	}
	for i, addr := range ep.Addresses {
		if !isDialable(addr) || addr.Is4In6() {
			return fmt.Errorf("address %s cannot be a pod IP", addr)
		}
		if slices.Contains(ep.Addresses[:i], addr) {
			return fmt.Errorf("address %s is listed twice", addr)
		}
	}
	hasDefault := len(ep.Ports) == 0 && ep.Default == 0
	for i, p := range ep.Ports {
		if p.Number == 0 || i > 0 && ep.Ports[i-1].Number >= p.Number {
			return fmt.Errorf("ports are not ascending from 1 at %d", p.Number)
		}
		if port.Mesh(p.Number) {
			return fmt.Errorf("port %d belongs to the mesh", p.Number)
		}
		hasDefault = hasDefault || p.Number == ep.Default
	}
	if !hasDefault {
		return fmt.Errorf("default port %d is not among its %d ports", ep.Default, len(ep.Ports))
	}
	return nil
}

// isDialable reports whether other nodes can dial addr as a pod's address.
func isDialable(addr netip.Addr) bool {
	return addr.Zone() == "" && addr.IsGlobalUnicast()
}

// withoutLinkLocal filters out link-local addresses, which other nodes cannot dial.
func withoutLinkLocal(addrs []netip.Addr) []netip.Addr {
	return slices.DeleteFunc(slices.Clone(addrs), func(addr netip.Addr) bool {
		return addr.Zone() == "" && addr.IsLinkLocalUnicast()
	})
}
