package consumer

import (
	"fmt"
	"regexp"
	"strings"

	"google.golang.org/grpc/codes"

	hamlettypes "github.com/portolan-mesh/portolan/api/hamlet/types/v1alpha2"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// maxServerName is the longest SNI that Envoy accepts, in bytes.
const maxServerName = 255

// hostHeader matches a hostname or an IP address, with an optional port.
var hostHeader = regexp.MustCompile(`^([A-Za-z0-9_][A-Za-z0-9._-]{0,253}|\[[0-9A-Fa-f:.]{2,45}\])(:[0-9]{1,5})?$`)

// protocol is the local meaning of Instance.protocol.
type protocol struct {
	application port.Protocol
	// port is the default for an instance without PORT. 0 means the port of its first endpoint.
	port uint16
	tls  bool
}

// protocolOf looks up a protocol by name. ok is false for an unknown name.
func protocolOf(name string) (p protocol, ok bool) {
	switch strings.ToUpper(name) {
	case hamlettypes.ProtocolHTTP:
		return protocol{port.HTTP, 80, false}, true
	case hamlettypes.ProtocolHTTPS:
		return protocol{port.HTTP, 443, true}, true
	case hamlettypes.ProtocolHTTP2, hamlettypes.ProtocolGRPC:
		return protocol{port.H2, 80, false}, true
	case hamlettypes.ProtocolMongo:
		return protocol{port.TCP, 27017, false}, true
	case hamlettypes.ProtocolTCP:
		return protocol{port.TCP, 0, false}, true
	case hamlettypes.ProtocolTLS, hamlettypes.ProtocolMTLS:
		return protocol{port.TCP, 443, true}, true
	}
	return protocol{}, false
}

// instance is a port of the owner's service.
type instance struct {
	label string
	port  model.ImportPort
	// preferred is true if the owner marked the instance for requests without a port. excluded is true if the
	// instance must not receive such requests.
	preferred, excluded bool
	// declared is true if the owner chose the port's number with PORT.
	declared bool
}

func (i *importer) parseInstances(fqdn string, list []*hamlettypes.Instance, endpoints []endpoint) ([]instance, error) {
	if len(list) == 0 {
		return nil, refuseInvalid("instances", "there is none; name at least one port or protocol")
	}
	out := make([]instance, 0, len(list))
	labels := map[string]int{}
	for n, one := range list {
		field := fmt.Sprintf("instances[%d]", n)
		if one.GetId() == "" {
			return nil, refuseInvalid(field+".id", "it is empty")
		}
		next, err := i.parseInstance(field, fqdn, one, endpoints)
		if err != nil {
			return nil, err
		}
		if first, taken := labels[next.label]; taken {
			return nil, refuseInvalid(field+".id", "%q is the ID of instances[%d] too", one.GetId(), first)
		}
		labels[next.label] = n
		out = append(out, next)
	}
	return out, nil
}

func (i *importer) parseInstance(field, fqdn string, in *hamlettypes.Instance, endpoints []endpoint) (instance, error) {
	p, ok := protocolOf(in.GetProtocol())
	if !ok {
		return instance{}, refuseInvalid(field+".protocol", "%q is none of HTTP, HTTPS, GRPC, HTTP2, MONGO, TCP, TLS, MTLS", in.GetProtocol())
	}
	data, err := readMetadata(field+".metadata", in.GetMetadata())
	if err != nil {
		return instance{}, err
	}
	preference := data[hamlettypes.MetadataDefault]
	out := instance{label: instanceLabel(in.GetId()), preferred: strings.EqualFold(preference, "true"), excluded: strings.EqualFold(preference, "false")}
	if out.port.SNI, err = i.serverName(field, fqdn, in, data); err != nil {
		return instance{}, err
	}
	out.port.Frames = out.port.SNI != "" && strings.EqualFold(data[hamlettypes.MetadataFrames], "true") // TLS negotiates them
	matched, ok := selectEndpoints(endpoints, in.GetEndpointSelector())
	if !ok {
		i.addNote("instance %s selects %q, which no endpoint has: all endpoints lead to it", out.label, in.GetEndpointSelector())
	}
	out.port.Endpoints, out.port.Ready = addrPorts(matched), strings.EqualFold(data[hamlettypes.MetadataReady], "true")
	if out.port.Number, err = portNumber(field, data[hamlettypes.MetadataPort], p, matched); err != nil {
		return instance{}, err
	}
	out.port.Protocol, out.declared = p.application, data[hamlettypes.MetadataPort] != ""
	if text := data[hamlettypes.MetadataApplication]; text != "" {
		inner, ok := protocolOf(text)
		if !ok {
			return instance{}, refuseInvalid(metadataField(field, hamlettypes.MetadataApplication), "%q is not a protocol that this version knows", text)
		}
		out.port.Protocol = inner.application
	}
	switch host := data[hamlettypes.MetadataHostname]; {
	case host == "" || out.port.Protocol.Class() != port.ClassHTTP:
	case hostHeader.MatchString(host):
		out.port.Host = host
	default: // not refused, because the service may work without the header
		i.addNote("instance %s has HOSTNAME %.64q, which is not a valid Host header; requests keep the name that the client called", out.label, host)
	}
	return out, nil
}

// serverName returns the SNI exactly as the owner set it, or "" for a cleartext instance, which the
// configuration must allow.
func (i *importer) serverName(field, fqdn string, in *hamlettypes.Instance, data map[string]string) (string, error) {
	sni := data[hamlettypes.MetadataSNI]
	p, _ := protocolOf(in.GetProtocol())
	switch {
	case sni != "":
	case strings.EqualFold(in.GetProtocol(), hamlettypes.ProtocolHTTPS):
		if sni = data[hamlettypes.MetadataHostname]; sni == "" {
			sni = fqdn
		}
	case p.tls:
		return "", refuseInvalid(metadataField(field, hamlettypes.MetadataSNI), "it is missing, and %s is routed by it", strings.ToUpper(in.GetProtocol()))
	case !i.peer.Cleartext:
		return "", newRefusal(codes.FailedPrecondition, field+".protocol", "%s without SNI has no TLS, which peer %s may not offer; set cleartext: true for the peer to allow it", strings.ToUpper(in.GetProtocol()), i.peer.Name)
	default:
		return "", nil
	}
	if len(sni) > maxServerName {
		return "", refuseInvalid(metadataField(field, hamlettypes.MetadataSNI), "%d bytes, at most %d are allowed", len(sni), maxServerName)
	}
	for _, c := range []byte(sni) {
		if c <= ' ' || c > '~' {
			return "", refuseInvalid(metadataField(field, hamlettypes.MetadataSNI), "%q contains characters other than visible ASCII", sni)
		}
	}
	return sni, nil
}

// portNumber returns the port by which clients call the instance.
func portNumber(field, text string, p protocol, endpoints []endpoint) (uint16, error) {
	switch {
	case text != "":
		number, err := port.ParseNumber(text)
		if err != nil {
			return 0, refuseInvalid(metadataField(field, hamlettypes.MetadataPort), "%v", err)
		}
		return number, nil
	case p.port != 0:
		return p.port, nil
	}
	return endpoints[0].port, nil
}

// readMetadata returns the entries with known keys, which are case-insensitive.
func readMetadata(field string, in map[string]string) (map[string]string, error) {
	out := map[string]string{}
	for key, value := range in {
		known := strings.ToUpper(key)
		switch known {
		case hamlettypes.MetadataSNI, hamlettypes.MetadataHostname, hamlettypes.MetadataPort, hamlettypes.MetadataApplication, hamlettypes.MetadataDefault,
			hamlettypes.MetadataReady, hamlettypes.MetadataFrames:
		default:
			continue
		}
		if other, twice := out[known]; twice && other != value {
			return nil, refuseInvalid(field, "%s appears in two spellings with different values", known)
		}
		out[known] = value
	}
	return out, nil
}

func metadataField(instance, key string) string { return fmt.Sprintf("%s.metadata[%q]", instance, key) }
