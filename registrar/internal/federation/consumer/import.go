package consumer

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"google.golang.org/grpc/codes"

	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	hamlettypes "github.com/portolan-mesh/portolan/api/hamlet/types/v1alpha2"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Mesh describes the importing mesh.
type Mesh struct {
	// VirtualAddresses are the mesh's VIP ranges.
	VirtualAddresses []netip.Prefix
}

// Result is the outcome of importing an accepted service.
type Result struct {
	// Imports are the service's name with all ports, then one name for each instance.
	Imports []model.Import
	// Notes tell the operator what behaves differently than the owner may expect.
	Notes []string
	// Hostnames are the sorted endpoint hosts that are not IP addresses.
	Hostnames []string
}

// importer holds the parameters of one call of Import.
type importer struct {
	own      Mesh
	peer     federationv1alpha1.Peer
	resolved map[string][]netip.Addr
	notes    []string
}

// Import returns the names of a peer's service. resolved maps the hostnames in the peer's configuration to
// their addresses. An endpoint whose hostname is not in it has no addresses yet. The error is a *Refusal.
func Import(own Mesh, peer federationv1alpha1.Peer, s *hamlettypes.FederatedService, resolved map[string][]netip.Addr) (Result, error) {
	i := &importer{own: own, peer: peer, resolved: resolved}
	if err := checkLimits(s); err != nil {
		return Result{}, err
	}
	name, err := i.parseFQDN(s.GetFqdn())
	if err != nil {
		return Result{}, err
	}
	endpoints, err := mergeEndpoints(s.GetEndpoints(), i.parseEndpoint)
	if err != nil {
		return Result{}, err
	}
	sans, err := i.parseSANs(s.GetSans())
	if err != nil {
		return Result{}, err
	}
	instances, err := i.parseInstances(name, s.GetInstances(), endpoints)
	if err != nil {
		return Result{}, err
	}
	if n := slices.IndexFunc(instances, func(n instance) bool { return n.port.SNI != "" }); n >= 0 && len(sans) == 0 {
		return Result{}, refuseInvalid("sans", "there is none, but instances[%d] uses TLS; list the identities that its endpoints present", n)
	}
	template := model.Import{Service: model.ServiceKey{Peer: peer.Name, Name: name}, TrustDomain: peer.TrustDomain, SANs: sans}
	out := []model.Import{i.buildParent(template, instances)}
	out[0].KubeService = parseKubeService(s.GetName())
	for _, n := range instances {
		one := template
		one.Service.Name = n.label + "." + name
		if len(one.Service.Name) > maxName {
			i.addNote("instance %s has no separate hostname: it would have %d bytes", n.label, len(one.Service.Name))
			continue
		}
		one.Default, one.Ports = n.port.Number, []model.ImportPort{n.port}
		out = append(out, one)
	}
	return Result{Imports: out, Notes: i.notes, Hostnames: listHostnames(endpoints)}, nil
}

// parseKubeService returns the Kubernetes Service that an offer's name stands for, or the zero value.
func parseKubeService(name string) model.ServiceKey {
	e := federationv1alpha1.Export{Service: name}
	if service, namespace, ok := e.Key(); ok && e.IsKubernetes() {
		return model.ServiceKey{Namespace: namespace, Name: service}
	}
	return model.ServiceKey{}
}

func (i *importer) addNote(format string, args ...any) {
	i.notes = append(i.notes, fmt.Sprintf(format, args...))
}

// parseSANs returns the identities that an endpoint may present. SPIFFE IDs must be in the peer's trust
// domain.
func (i *importer) parseSANs(list []string) ([]string, error) {
	var out []string
	for n, text := range list {
		field := fmt.Sprintf("sans[%d]", n)
		san := strings.TrimPrefix(text, "URI:")
		if !strings.Contains(san, "://") {
			name := normalizeHost(san)
			if problem := hostProblem(name); problem != "" {
				return nil, refuseInvalid(field, "%q is neither a SPIFFE ID nor a DNS name: %s", text, problem)
			}
			out = append(out, name)
			continue
		}
		id, err := spiffeid.FromString(san)
		if err != nil {
			return nil, refuseInvalid(field, "%q is not a SPIFFE ID: %v", text, err)
		}
		if id.TrustDomain().Name() != i.peer.TrustDomain {
			return nil, newRefusal(codes.PermissionDenied, field, "%s is not in %s, the trust domain of peer %s", id, i.peer.TrustDomain, i.peer.Name)
		}
		if id.Path() == "" {
			return nil, refuseInvalid(field, "%s is a trust domain, not a workload", id)
		}
		out = append(out, id.String())
	}
	slices.Sort(out)
	return slices.Compact(out), nil
}
