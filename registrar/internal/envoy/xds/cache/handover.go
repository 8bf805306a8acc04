package cache

import "slices"

// While one Envoy on a node replaces another, both have listeners in every pod, and the kernel distributes new
// connections between them. The new Envoy would have to fetch each cluster on first use, and such a request
// hangs if the registrar is being replaced too. It therefore receives the clusters that the old Envoy requested
// along with the wildcard clusters, before its listeners.
//
// In the cache, such a cluster is a wildcard cluster that is an alias of the on-demand cluster with the same
// name. The alias has the same content, and keeps the on-demand cluster from being dropped when the old Envoy
// exits.

// handOverLocked sends an on-demand cluster to this node's Envoys that have not requested it, if another client
// has and the publisher listed it in Batch.HandOver. A cluster that an Envoy rejected is not in use, and must
// not keep the other Envoys from becoming ready.
func (cs *clientSet) handOverLocked(od *entry) {
	if !od.handOver || od.named == 0 || slices.ContainsFunc(od.views, func(v *view) bool { return v.rejected == od.wantedVersion() }) {
		return
	}
	for cl := range cs.byService[ADS] {
		sub := cl.subs[WildcardCluster]
		if _, wildcard := cs.store.wildcards[WildcardCluster][sub]; wildcard && cl.takesOverLocked(od.key.Name) {
			w := cs.store.entries.ensure(Key{Kind: WildcardCluster, Name: od.key.Name})
			sub.viewLocked(w).markDirty()
			cs.store.setAliasLocked(w)
		}
	}
}

// takesOverLocked reports whether the client is an Envoy of this node that needs on-demand clusters
// for new connections, and has not asked for this one itself.
func (cl *client) takesOverLocked(name string) bool {
	for range cl.onDemandLocked(name) {
		return false
	}
	return cl.node != nil && cl.isLocalEnvoyLocked() && !cl.draining
}

// keepMissingLocked asks the publisher about wildcard clusters that the client holds from an earlier stream and
// the cache does not know, because an earlier registrar may have handed them over.
func (s *subscription) keepMissingLocked() {
	for _, v := range s.views {
		if v.inherited && !v.e.isHeld() && !v.e.absent {
			s.store.setAliasLocked(v.e)
			v.markDirty()
		}
	}
}

// setAliasLocked makes a wildcard cluster that the publisher has not set an alias of the on-demand cluster with
// the same name.
func (s *store) setAliasLocked(w *entry) {
	if w.isHeld() || w.onDemand != nil {
		return
	}
	od := s.entries.ensure(Key{Kind: OnDemandCluster, Name: w.key.Name})
	s.demand.subscribe(od)
	w.onDemand, w.seq = od, s.seq
}

// clearAliasLocked reverses setAliasLocked.
func (s *store) clearAliasLocked(w *entry) {
	if od := w.onDemand; od != nil {
		w.onDemand = nil
		s.demand.unsubscribe(od)
		s.deleteUnusedLocked(od)
	}
}
