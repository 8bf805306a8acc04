package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"unique"

	"k8s.io/apimachinery/pkg/types"

	"github.com/portolan-mesh/portolan/api/endpoint/v1alpha1"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/registry"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// foreignObjects tracks other nodes' objects. Their records are in the local table. Guarded by Backend.mu.
type foreignObjects struct {
	// claims are the records of all readable objects.
	claims map[types.NamespacedName]claim
	// owners is, for each UID, the object whose record is served.
	owners map[string]types.NamespacedName
	// unusable holds why an object is ignored, and partly holds which parts of an object are ignored.
	unusable, partly map[types.NamespacedName]string
}

// claim identifies the record of an object.
type claim struct {
	uid        string
	generation uint64
	// waiting is the record, kept while another object owns its UID.
	waiting *model.Endpoint
}

func newForeignObjects() foreignObjects {
	return foreignObjects{
		claims:   make(map[types.NamespacedName]claim),
		owners:   make(map[string]types.NamespacedName),
		unusable: make(map[types.NamespacedName]string),
		partly:   make(map[types.NamespacedName]string),
	}
}

// handleForeignUpsert serves the record of another node's object.
func (b *Backend) handleForeignUpsert(key types.NamespacedName, object *v1alpha1.ServiceEndpoint) {
	ep, ok := b.readRecord(key, object)
	if old, had := b.foreign.claims[key]; had && (!ok || old.uid != ep.UID) {
		b.releaseClaim(key)
	}
	if !ok {
		return
	}
	owner, held := b.foreign.owners[ep.UID]
	if !held {
		owner, held = b.keys[ep.UID]
	}
	if held && owner != key {
		b.leaveOut(key, fmt.Sprintf("it claims the UID %s of %s", ep.UID, owner))
		b.foreign.claims[key] = claim{uid: ep.UID, generation: ep.Generation, waiting: &ep}
		return
	}
	b.setOwner(key, ep)
}

// setOwner makes the object the owner of its UID and serves its record.
func (b *Backend) setOwner(key types.NamespacedName, ep model.Endpoint) {
	delete(b.foreign.unusable, key)
	b.foreign.owners[ep.UID] = key
	b.foreign.claims[key] = claim{uid: ep.UID, generation: ep.Generation}
	b.serveRecord(ep)
}

// handleForeignDelete handles the deletion of another node's object.
func (b *Backend) handleForeignDelete(key types.NamespacedName) {
	b.releaseClaim(key)
	delete(b.foreign.unusable, key)
	delete(b.foreign.partly, key)
}

// releaseClaim withdraws the object's record, and serves the record of any object that is waiting for the same UID.
func (b *Backend) releaseClaim(key types.NamespacedName) {
	c, ok := b.foreign.claims[key]
	if !ok {
		return
	}
	delete(b.foreign.claims, key)
	if b.foreign.owners[c.uid] != key {
		return
	}
	delete(b.foreign.owners, c.uid)
	_ = b.local.Withdraw(context.Background(), c.uid, c.generation) // fails only if there is a newer record, which stays
	if len(b.foreign.unusable) == 0 {
		return // no object waits
	}
	for other, next := range b.foreign.claims {
		if next.uid == c.uid && next.waiting != nil {
			b.setOwner(other, *next.waiting)
			return
		}
	}
}

// readRecord converts an object, and logs its unusable parts once.
func (b *Backend) readRecord(key types.NamespacedName, object *v1alpha1.ServiceEndpoint) (model.Endpoint, bool) {
	ep, leftOut, err := recordOf(object)
	if err == nil && ep.Identity.TrustDomain != b.trustDomain {
		// With such an identity no cluster of its service could be built.
		err = fmt.Errorf("its trust domain is %s, not this mesh's %s: the registrar of node %s must run with the mesh's settings",
			ep.Identity.TrustDomain, b.trustDomain, ep.Node)
	}
	if err == nil && ep.Generation > maxGeneration {
		err = fmt.Errorf("its generation %d was not set by a registrar; the registrar on node %s will replace it", ep.Generation, ep.Node)
	}
	if addr, in, hit := b.services.Hit(ep.Addresses); err == nil && hit {
		// A request to this address would enter the mesh again as a request to a service.
		err = fmt.Errorf("its address %s is in %s, which is the mesh's VIP range: change the pod range of node %s or the VIP range (settings vipRange and vipRange6)",
			addr, in, ep.Node)
	}
	if err != nil {
		b.leaveOut(key, err.Error())
		return model.Endpoint{}, false
	}
	delete(b.foreign.unusable, key)
	if len(leftOut) == 0 {
		delete(b.foreign.partly, key)
		return ep, true
	}
	if text := fmt.Sprint(leftOut); b.foreign.partly[key] != text {
		b.foreign.partly[key] = text
		b.log.Warn("part of a ServiceEndpoint cannot be used", "object", key.String(), "node", object.Spec.NodeName, "what", text)
	}
	return ep, true
}

// leaveOut records that an object is not used, and logs it once.
func (b *Backend) leaveOut(key types.NamespacedName, why string) {
	if b.foreign.unusable[key] == why {
		return
	}
	b.foreign.unusable[key] = why
	b.log.Error("ServiceEndpoint cannot be used and is ignored", "object", key.String(), "why", why)
}

// serveRecord puts a record that was read into the local table, unless the table has the same or a newer generation.
func (b *Backend) serveRecord(ep model.Endpoint) {
	if err := b.local.Publish(context.Background(), internStrings(ep)); err != nil && !errors.Is(err, registry.ErrStale) {
		b.log.Error("record that was read cannot be served", "uid", ep.UID, "error", err)
	}
}

// internStrings shares the memory of strings that many records have in common.
func internStrings(ep model.Endpoint) model.Endpoint {
	for _, text := range []*string{
		&ep.Service.Namespace, &ep.Service.Name, &ep.Identity.TrustDomain, &ep.Identity.Namespace, &ep.Identity.Account,
		&ep.Locality.Region, &ep.Locality.Zone, &ep.Node,
	} {
		*text = unique.Make(*text).Value()
	}
	return ep
}
