package federation

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"google.golang.org/protobuf/proto"

	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	hamlettypes "github.com/portolan-mesh/portolan/api/hamlet/types/v1alpha2"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/federation/owner"
	"github.com/portolan-mesh/portolan/registrar/internal/federation/session"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/projection"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// exports tracks what is offered to each peer.
type exports struct {
	domain string

	mu     sync.Mutex
	config federationv1alpha1.Config
	// annotated is true if config includes the exports from pod annotations.
	annotated bool
	// services are the exported services, as last reported by the publisher.
	services map[model.ServiceKey]projection.Served
	// unready is why the ingress does not accept connections to the latest version of a service.
	unready map[model.ServiceKey]string
	offers  map[string]*offers
}

// offers is what is offered to one peer.
type offers struct {
	catalog *session.Catalog
	// exports are the peer's exports in the configuration.
	exports  []model.Export
	services map[string]*hamlettypes.FederatedService
	// problems explains, by service name, why a service is not offered.
	problems map[string]model.Problem
	// awaited are the exported services that the publisher has not reported since the peer was added. The
	// catalog is complete only once this is empty. Otherwise the peer would delete its copies of these
	// services.
	awaited  map[model.ServiceKey]struct{}
	complete bool
}

func newExports(domain string) *exports {
	return &exports{domain: domain, services: map[model.ServiceKey]projection.Served{}, unready: map[model.ServiceKey]string{}, offers: map[string]*offers{}}
}

// setConfig immediately withdraws services that are no longer exported. A new export waits until the publisher
// reports it, because Envoy must be configured first. annotated is true if c includes the exports from pod
// annotations.
func (x *exports) setConfig(c federationv1alpha1.Config, annotated bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.config, x.annotated = c, annotated
	offers := map[string]*offers{}
	for _, p := range c.Peers {
		if offers[p.Name] = x.offers[p.Name]; offers[p.Name] == nil {
			offers[p.Name] = newOffers()
		}
	}
	x.offers = offers
	for _, p := range c.Peers {
		o, now := offers[p.Name], owner.Exports(x.ownerMesh(c), p)
		o.updateAwaited(o.exports, now)
		o.exports = now
	}
	for key, s := range x.services {
		// An export that is removed and then restored has to be confirmed again.
		s.Exports = slices.DeleteFunc(slices.Clone(s.Exports), func(e model.Export) bool {
			return offers[e.Peer] == nil || !slices.ContainsFunc(offers[e.Peer].exports, e.Equal)
		})
		x.services[key] = s
		for _, p := range c.Peers {
			if offers[p.Name].isCurrent(s) {
				x.updateOffer(p, s)
			}
		}
	}
	for _, p := range c.Peers {
		x.completeCatalog(p)
	}
}

// isCurrent reports whether the publisher's report covers every export of the service to this peer. A report
// can be older than the configuration.
func (o *offers) isCurrent(s projection.Served) bool {
	return !slices.ContainsFunc(o.exports, func(e model.Export) bool { return e.Service == s.Key && !slices.ContainsFunc(s.Exports, e.Equal) })
}

func newOffers() *offers {
	return &offers{
		catalog: session.NewCatalog(), services: map[string]*hamlettypes.FederatedService{}, problems: map[string]model.Problem{},
		awaited: map[model.ServiceKey]struct{}{},
	}
}

// updateAwaited adds newly exported services to awaited while the catalog is incomplete, and removes services
// that are no longer exported.
func (o *offers) updateAwaited(former, now []model.Export) {
	for _, e := range now {
		if !o.complete && len(exportsOf(former, e.Service)) == 0 {
			o.awaited[e.Service] = struct{}{}
		}
	}
	maps.DeleteFunc(o.awaited, func(key model.ServiceKey, _ struct{}) bool { return len(exportsOf(now, key)) == 0 })
}

// completeCatalog marks a peer's catalog as complete once all its exports are known.
func (x *exports) completeCatalog(p federationv1alpha1.Peer) {
	if o := x.offers[p.Name]; len(o.awaited) == 0 && (x.annotated || len(p.ExportNamespaces) == 0) {
		o.complete = true
		o.catalog.Complete()
	}
}

func exportsOf(list []model.Export, key model.ServiceKey) (out []model.Export) {
	for _, e := range list {
		if e.Service == key {
			out = append(out, e)
		}
	}
	return out
}

// ownerMesh describes this mesh as the owner of the services in c.
func (x *exports) ownerMesh(c federationv1alpha1.Config) owner.Mesh {
	return owner.Mesh{Domain: x.domain, Ingress: c.Ingress, HTTPPort: c.HTTPPort()}
}

// updateServices applies the publisher's report of changed services.
func (x *exports) updateServices(services []projection.Served) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, s := range services {
		if s.Unready != "" {
			x.postponeOffer(s)
			continue
		}
		delete(x.unready, s.Key)
		x.services[s.Key] = s
		for _, p := range x.config.Peers {
			if o := x.offers[p.Name]; o.isCurrent(s) {
				x.updateOffer(p, s)
				delete(o.awaited, s.Key)
			}
		}
		if len(s.Ports) == 0 && !s.Uncertain && s.Problem.IsZero() {
			delete(x.services, s.Key)
		}
	}
	for _, p := range x.config.Peers {
		x.completeCatalog(p)
	}
}

// postponeOffer records that the ingress is not ready for a service. Peers keep the version that they have,
// even a version from before a restart, and the rest of their catalog does not wait for it.
func (x *exports) postponeOffer(s projection.Served) {
	x.unready[s.Key] = s.Unready
	for _, p := range x.config.Peers {
		o := x.offers[p.Name]
		if len(exportsOf(o.exports, s.Key)) == 0 {
			x.updateOffer(p, s) // withdraws it
		} else if _, ok := o.awaited[s.Key]; ok {
			o.catalog.Keep(s.Key.ExportName())
			delete(o.awaited, s.Key)
		}
	}
}

// updateOffer sets or withdraws a service for one peer.
func (x *exports) updateOffer(p federationv1alpha1.Peer, s projection.Served) {
	o := x.offers[p.Name]
	name := s.Key.ExportName()
	delete(o.problems, name)
	service, err := owner.Offer(x.ownerMesh(x.config), p, s)
	var object []byte
	if err == nil {
		object, err = proto.MarshalOptions{Deterministic: true}.Marshal(service)
	}
	if err != nil {
		if !errors.Is(err, owner.ErrNothingExported) {
			o.problems[name] = model.JoinProblems(model.ListProblems(err))
		}
		delete(o.services, name)
		if s.Uncertain && slices.ContainsFunc(p.Exports, func(e federationv1alpha1.Export) bool { return e.Service == name }) {
			o.catalog.Keep(name)
		} else {
			o.catalog.Delete(name)
		}
		return
	}
	o.services[name] = service
	o.catalog.Set(name, object)
}

// peerCatalog returns the catalog that the session with a peer sends.
func (x *exports) peerCatalog(peer string) *session.Catalog {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.offers[peer].catalog
}

// explainUnserved returns why some exported ports cannot be called, or zero if all can.
func (x *exports) explainUnserved(e model.Export) model.Problem {
	if reason := x.unready[e.Service]; reason != "" {
		return model.Problem{Cause: "waiting for the ingress to accept connections", Detail: reason}
	}
	if e.Service.Kube {
		return explainKubeService(e, x.services[e.Service])
	}
	served := x.services[e.Service].Ports
	if len(served) == 0 {
		return model.Problem{Cause: "no pod in the mesh serves it", Fix: "check its name and the pods, or add " + federationv1alpha1.KubernetesSuffix + " for a Kubernetes Service"}
	}
	for _, number := range e.Ports {
		if !slices.ContainsFunc(served, func(p port.Port) bool { return p.Number == number }) {
			return model.Problem{Cause: fmt.Sprintf("no pod serves port %d, which is exported", number), Fix: "check the list of ports and the pods"}
		}
	}
	for _, p := range served {
		if why := owner.Unreachable(e, p); !why.IsZero() {
			return why
		}
	}
	return model.Problem{}
}

// explainKubeService is explainUnserved for a Kubernetes Service.
func explainKubeService(e model.Export, s projection.Served) model.Problem {
	switch {
	case !s.Problem.IsZero():
		return s.Problem
	case len(s.Ports) == 0:
		return model.Problem{Cause: "waiting for the list of Services"}
	}
	for _, number := range e.Ports {
		if !slices.ContainsFunc(s.Ports, func(p port.Port) bool { return p.Number == number }) {
			return model.Problem{Cause: fmt.Sprintf("the Service has no TCP port %d", number), Fix: "list its ports, not their targetPort"}
		}
	}
	for _, p := range s.Ports {
		if e.Has(p.Number) && !slices.Contains(s.Ready, p.Number) {
			return model.Problem{Cause: fmt.Sprintf("no ready pod in the mesh serves port %d, so the peer cannot call it", p.Number)}
		}
	}
	return model.Problem{}
}

// listOffers returns the services offered to a peer, sorted by name, and why other services are not offered.
func (x *exports) listOffers(peer string) (services []*hamlettypes.FederatedService, problems []Problem) {
	x.mu.Lock()
	defer x.mu.Unlock()
	o := x.offers[peer]
	if o == nil {
		return nil, nil
	}
	for _, s := range o.services {
		services = append(services, s)
	}
	slices.SortFunc(services, func(a, b *hamlettypes.FederatedService) int { return strings.Compare(a.GetName(), b.GetName()) })
	for name, why := range o.problems {
		problems = append(problems, Problem{Service: name, Why: why})
	}
	for _, e := range o.exports {
		name := e.Service.ExportName()
		if why := x.explainUnserved(e); !why.IsZero() && o.problems[name].IsZero() {
			problems = append(problems, Problem{Service: name, Why: why})
		}
	}
	slices.SortFunc(problems, func(a, b Problem) int {
		return cmp.Or(strings.Compare(a.Service, b.Service), strings.Compare(a.Why.String(), b.Why.String()))
	})
	return services, slices.Compact(problems)
}

// ListAccepting returns the exported services, with the exports to which the ingress accepts connections.
func (f *Federation) ListAccepting() []projection.Served {
	f.exports.mu.Lock()
	defer f.exports.mu.Unlock()
	return slices.Collect(maps.Values(f.exports.services))
}
