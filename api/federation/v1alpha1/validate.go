package federationv1alpha1

import (
	"cmp"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/spiffe/go-spiffe/v2/spiffeid"

	"github.com/portolan-mesh/portolan/api/authority"
	hamlettypes "github.com/portolan-mesh/portolan/api/hamlet/types/v1alpha2"
	"github.com/portolan-mesh/portolan/api/limit"
	"github.com/portolan-mesh/portolan/api/port"
)

// maxContext limits a token, in bytes, because it is repeated in every frame of the session.
const maxContext = 4096

// Mesh describes the mesh that the configuration is for.
type Mesh struct {
	// Domain is the mesh domain.
	Domain string
	// TrustDomain is the mesh's trust domain.
	TrustDomain string
	// Ports maps the node ports on which the mesh already listens to their purpose.
	Ports map[uint16]string
}

// Validate returns a *limit.FieldError for the first invalid field, with the path, the value and the fix.
func (c Config) Validate(own Mesh) error {
	for i, address := range c.Ingress {
		field := fmt.Sprintf("ingress[%d]", i)
		if err := checkHostPort(field, address); err != nil {
			return err
		}
		if ap, err := netip.ParseAddrPort(address); err == nil && Unreachable(ap.Addr()) != "" {
			return limit.Errorf(field, "%q is %s; write the address that other meshes dial", address, Unreachable(ap.Addr()))
		}
		if slices.Contains(c.Ingress[:i], address) {
			return limit.Errorf(field, "%q is in the list twice; remove one", address)
		}
	}
	if err := ValidateSessionNames("sessionNames", c.SessionNames); err != nil {
		return err
	}
	for i, p := range c.Peers {
		field := fmt.Sprintf("peers[%d]", i)
		err := limit.First(
			func() error { return p.validateMesh(field) },
			func() error { return p.validateSession(field) },
			func() error { return p.validateImports(field) },
			func() error { return p.validateCallers(field) },
			func() error { return c.validateExports(field, p) },
			func() error { return p.compareMesh(field, own) },
			func() error { return p.comparePeers(field, c.Peers[:i]) },
		)
		if err != nil {
			return err
		}
	}
	return c.validateCleartextPorts(own)
}

func (p Peer) validateMesh(field string) error {
	if !authority.ValidLabel(p.Name) {
		return limit.Errorf(field+".name", "%q is not a DNS label; use at most 63 lowercase letters, digits and inner hyphens", p.Name)
	}
	if td, err := spiffeid.TrustDomainFromString(p.TrustDomain); err != nil || td.Name() != p.TrustDomain {
		return limit.Errorf(field+".trustDomain", "%q is not a trust domain; write the --trust-domain of the peer's registrar, such as mesh-b.example", p.TrustDomain)
	}
	if _, err := p.RootCertificates(); err != nil {
		return limit.Errorf(field+".roots", "%v; %s", err, fixRoots)
	}
	return nil
}

// RootCertificates parses the certificates in Roots.
func (p Peer) RootCertificates() ([]*x509.Certificate, error) {
	var roots []*x509.Certificate
	for rest := []byte(p.Roots); ; {
		var block *pem.Block
		if block, rest = pem.Decode(rest); block == nil {
			break
		}
		if block.Type != "CERTIFICATE" {
			return nil, fmt.Errorf("%q among the certificates", block.Type)
		}
		root, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, err
		}
		if !root.IsCA {
			return nil, fmt.Errorf("%q is not a CA certificate", root.Subject)
		}
		roots = append(roots, root)
	}
	if len(roots) == 0 {
		return nil, errors.New("no certificate")
	}
	return roots, nil
}

func (p Peer) validateSession(field string) error {
	s := p.Session
	if s == nil {
		return nil
	}
	field += ".session"
	if s.Address != "" {
		if err := checkHostPort(field+".address", s.Address); err != nil {
			return err
		}
	}
	if strings.Contains(s.Identity, "://") {
		if id, err := spiffeid.FromString(s.Identity); err != nil || id.TrustDomain().Name() != p.TrustDomain {
			return limit.Errorf(field+".identity", "%q is not a SPIFFE ID of %s; the default is %s", s.Identity, p.TrustDomain, SessionIdentity(p.TrustDomain))
		}
	} else if s.Identity != "" && !validHost(s.Identity) {
		return limit.Errorf(field+".identity", "%q is neither a SPIFFE ID nor a DNS name; the default is %s", s.Identity, SessionIdentity(p.TrustDomain))
	}
	if err := limit.Bytes(field+".context", s.Context, maxContext); err != nil {
		return limit.Errorf(field+".context", "it is a secret of %d bytes; use UTF-8 of at most %d", len(s.Context), maxContext)
	}
	return nil
}

// checkNotEmpty refuses a list that is present but empty, so that it never gets the meaning of an
// absent list. Earlier releases omitted empty lists when they stored a configuration.
func checkNotEmpty[T any](field string, list []T, fix string) error {
	if list != nil && len(list) == 0 {
		return limit.Errorf(field, "%s; %s", emptyList, fix)
	}
	return nil
}

func (p Peer) validateImports(field string) error {
	if err := checkNotEmpty(field+".domains", p.Domains, fixDomains); err != nil {
		return err
	}
	for i, domain := range p.NameDomains() {
		if err := authority.ValidateDomain(domain); err != nil {
			return limit.Errorf(domainField(field, p, i), "%v; list the domains of the peer's names in its field domains", err)
		}
	}
	for i, address := range p.Addresses {
		if err := checkPeerAddress(fmt.Sprintf("%s.addresses[%d]", field, i), address); err != nil {
			return err
		}
	}
	if p.Services == "" {
		return nil
	}
	if p.Session != nil {
		return limit.Errorf(field+".services", "the peer has a session, which provides its services; remove one of the two")
	}
	if _, err := hamlettypes.ParseServices([]byte(p.Services)); err != nil {
		return limit.Errorf(field+".services", "%v; %s", err, fixServices)
	}
	return nil
}

func checkPeerAddress(field, text string) error {
	if isAddress, err := checkAddress(field, text); isAddress || err != nil {
		return err
	}
	if !validHost(text) {
		return limit.Errorf(field, "%q is neither a prefix, an IP address nor a host name; write one such as 203.0.113.0/24 or gw.mesh-a.example", text)
	}
	return nil
}

// checkAddress reports whether text is a prefix or an IP address. The error explains why it is not valid for
// another mesh.
func checkAddress(field, text string) (isAddress bool, err error) {
	if prefix, err := netip.ParsePrefix(text); err == nil {
		if prefix != prefix.Masked() {
			return true, limit.Errorf(field, "%q has host bits set; write %s", text, prefix.Masked())
		}
		return true, nil
	}
	addr, err := netip.ParseAddr(text)
	if err != nil {
		return false, nil //nolint:nilerr // it may be a hostname
	}
	if problem := Unreachable(addr); problem != "" {
		return true, limit.Errorf(field, "%q is %s; write an address that the peer has", text, problem)
	}
	return true, nil
}

func (c Config) validateExports(field string, p Peer) error {
	if len(p.Exports)+len(p.ExportNamespaces) > 0 && len(c.Ingress) == 0 {
		return limit.Errorf("ingress", "it is empty, but services are exported to %s; write the address at which it reaches this mesh, such as gw.%s:15443", p.Name, p.Name)
	}
	for i, namespace := range p.ExportNamespaces {
		if namespace != everyNamespace && !authority.ValidLabel(namespace) {
			return limit.Errorf(fmt.Sprintf("%s.exportNamespaces[%d]", field, i), "%q is not a namespace; write its name, or \"*\" for all", namespace)
		}
	}
	for i, e := range p.Exports {
		field := fmt.Sprintf("%s.exports[%d]", field, i)
		if _, _, ok := e.Key(); !ok {
			return limit.Errorf(field+".service", "%q is not service.namespace; write both, such as payments.shop, or payments.shop.svc for a Kubernetes Service", e.Service)
		}
		if err := cmp.Or(checkNotEmpty(field+".ports", e.Ports, fixPorts), checkNotEmpty(field+".ingress", e.Ingress, fixIngress)); err != nil {
			return err
		}
		for j, number := range e.Ports {
			field := fmt.Sprintf("%s.ports[%d]", field, j)
			if number == 0 || port.Mesh(number) {
				return limit.Errorf(field, "no pod can serve port %d; write a port of the service", number)
			}
			if slices.Contains(e.Ports[:j], number) {
				return limit.Errorf(field, "%d is in the list twice; remove one", number)
			}
		}
		for j, address := range e.Ingress {
			if !slices.Contains(c.Ingress, address) {
				return limit.Errorf(fmt.Sprintf("%s.ingress[%d]", field, j), "%q is not in the list ingress of this mesh; add it there, or write one of %q", address, c.Ingress)
			}
		}
		if err := e.validateCleartext(field, p); err != nil {
			return err
		}
		if j := slices.IndexFunc(p.Exports[:i], e.overlaps); j >= 0 {
			return limit.Errorf(field, "%s is exported by exports[%d] too; merge the entries, or give them different ports", e.Service, j)
		}
	}
	return nil
}

// Key returns the two parts of the service's name.
func (e Export) Key() (service, namespace string, ok bool) {
	service, namespace, _ = strings.Cut(e.Service, ".")
	namespace = strings.TrimSuffix(namespace, KubernetesSuffix)
	return service, namespace, authority.ValidLabel(service) && authority.ValidLabel(namespace)
}

// KubernetesSuffix follows service.namespace in the name of a Kubernetes Service.
const KubernetesSuffix = ".svc"

// IsKubernetes reports whether the export names a Kubernetes Service rather than a mesh hostname. payments.svc is a mesh
// hostname in the namespace svc.
func (e Export) IsKubernetes() bool {
	_, namespace, _ := strings.Cut(e.Service, ".")
	return strings.HasSuffix(namespace, KubernetesSuffix)
}

// overlaps reports whether both export a port of the same service.
func (e Export) overlaps(o Export) bool {
	return e.Service == o.Service && (len(e.Ports) == 0 || len(o.Ports) == 0 ||
		slices.ContainsFunc(e.Ports, func(n uint16) bool { return slices.Contains(o.Ports, n) }))
}

// compareMesh refuses a peer that cannot be distinguished from this mesh.
func (p Peer) compareMesh(field string, own Mesh) error {
	if p.TrustDomain == own.TrustDomain {
		return limit.Errorf(field+".trustDomain", "%q is the trust domain of this mesh too, so their identities cannot be told apart; start one of the two with a different --mesh-domain (or --trust-domain)", p.TrustDomain)
	}
	for i, domain := range p.NameDomains() {
		if isInDomain(domain, own.Domain) || isInDomain(own.Domain, domain) {
			return limit.Errorf(domainField(field, p, i), "%q and the domain of this mesh, %q, contain the same names; start one of the two with a different --mesh-domain", domain, own.Domain)
		}
	}
	return nil
}

// comparePeers refuses a peer that cannot be distinguished from an earlier peer.
func (p Peer) comparePeers(field string, earlier []Peer) error {
	for i, o := range earlier {
		if p.Name == o.Name {
			return limit.Errorf(field+".name", "%q is the name of peers[%d] too; give each peer a unique name", p.Name, i)
		}
		if p.TrustDomain == o.TrustDomain {
			return limit.Errorf(field+".trustDomain", "%q is the trust domain of peer %s too, so their identities cannot be told apart; start one of the two with a different --trust-domain", p.TrustDomain, o.Name)
		}
		if err := p.compareCallers(field, o); err != nil {
			return err
		}
		for j, domain := range p.NameDomains() {
			for _, other := range o.NameDomains() {
				if isInDomain(domain, other) || isInDomain(other, domain) {
					return limit.Errorf(domainField(field, p, j), "%q and %q of peer %s contain the same names; give each peer distinct domains", domain, other, o.Name)
				}
			}
		}
	}
	return nil
}

// domainField is the field that a domain comes from.
func domainField(field string, p Peer, i int) string {
	if len(p.Domains) == 0 {
		return field + ".trustDomain"
	}
	return fmt.Sprintf("%s.domains[%d]", field, i)
}

// isInDomain reports whether name is domain or one of its subdomains.
func isInDomain(name, domain string) bool {
	return name == domain || strings.HasSuffix(name, "."+domain)
}
