package cache

import discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"

// entry is the state of one key. It exists while the key is held or a stream
// has a view of it.
type entry struct {
	key Key
	// wire is the resource that is sent; nil if the key is not held and has
	// no placeholder.
	wire *discoveryv3.Resource
	// absent is true if the publisher reported that the key does not exist.
	absent bool
	// asked is true if the key was added to Demand.Wanted and has been neither resolved nor dropped since.
	asked bool
	// seq is the sequence number of the last change or resend.
	seq uint64
	// named counts the views that subscribe by name, plus the wildcard cluster that is an alias of this
	// on-demand cluster.
	named int
	// handOver is true if the key was in Batch.HandOver when it was last set.
	handOver bool
	// withheld is true if the key was in Batch.Withhold when it was last set.
	withheld bool
	// isRevised is true if the content of this listener has changed although its inputs have not.
	isRevised bool
	// onDemand is the on-demand cluster of the same name if this wildcard cluster is its alias. See
	// handover.go.
	onDemand *entry
	// views holds every stream's view of the entry, unordered. Each view stores its index.
	views []*view
}

// isHeld reports whether the publisher set a resource for the key.
func (e *entry) isHeld() bool { return e.wire != nil && !e.absent }

// Sentinel versions, which no real resource has.
const (
	// versionUnknown means that nothing was sent, or that the publisher has not set or removed the key yet.
	versionUnknown = ""
	// versionGone means that the resource does not exist.
	versionGone = "-"
	// versionUnsure means that the resource was in a rejected response with other resources, so the client may
	// or may not have applied it.
	versionUnsure = "?"
)

// currentResource returns the resource that is sent; nil if there is none.
func (e *entry) currentResource() *discoveryv3.Resource {
	if e.wire == nil && e.onDemand != nil {
		return e.onDemand.wire
	}
	return e.wire
}

// wantedVersion returns the version that every subscriber should have.
func (e *entry) wantedVersion() string {
	switch {
	case e.wire != nil:
		return e.wire.GetVersion()
	case e.onDemand != nil:
		return e.onDemand.wantedVersion()
	case e.absent || e.key.Kind.isComplete():
		return versionGone
	default:
		return versionUnknown
	}
}

// entries holds every entry by kind and name. Guarded by Cache.mu.
type entries [numKinds]map[string]*entry

// isHeld reports whether the publisher set a resource for the key.
func (m *entries) isHeld(key Key) bool {
	e := m[key.Kind][key.Name]
	return e != nil && e.isHeld()
}

// ensure returns the entry for key, creating it if necessary.
func (m *entries) ensure(key Key) *entry {
	e := m[key.Kind][key.Name]
	if e == nil {
		e = &entry{key: key}
		m[key.Kind][key.Name] = e
	}
	return e
}

// newTarget returns the target for the current state of a key.
func (m *entries) newTarget(key Key) target {
	t := target{key: key}
	if e := m[key.Kind][key.Name]; e != nil {
		t.seq, t.held = e.seq, e.isHeld()
	}
	return t
}
