package cache

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
)

// Rejection is one resource that a stream rejected and has not accepted since.
type Rejection struct {
	// Key identifies the resource. Its name is empty until the invalid resources in the response are
	// identified.
	Key Key
	// Stream and Node are the client that rejected it.
	Stream uint64
	Node   string
	// Version is the rejected version, or empty if the key's name is empty.
	Version string
	// Reason is Envoy's error text, at most 1 KiB.
	Reason string
	// At is the time of the last rejection, and Count is the number of rejections on this stream.
	At    time.Time
	Count int
}

func (r Rejection) compare(o Rejection) int {
	return cmp.Or(r.Key.Compare(o.Key), cmp.Compare(r.Stream, o.Stream))
}

// Status is a report for operators.
type Status struct {
	// Held is true while the content is incomplete and responses are withheld.
	Held bool
	// Resources is the number held, by kind.
	Resources map[Kind]int
	// Streams that are connected, oldest first.
	Streams []StreamStatus
	// Rejections that still apply, sorted.
	Rejections []Rejection
}

// StreamStatus reports one connected stream.
type StreamStatus struct {
	ID      uint64
	Service Service
	// Peer identifies the process at the other end.
	Peer string
	// Node and Agent are the ID and the version that the client reports.
	Node, Agent string
	// Envoy is true if the client identified itself as an Envoy of this node.
	Envoy bool
	// Admin is the path of its admin interface, empty if unknown.
	Admin string
	// Release is as in Envoy. Waiting is Envoy.Missing while an ADS stream waits for a registrar of its release.
	Release, Waiting string
	// Kept counts the listeners that the Envoy keeps from another release, and that this registrar would build differently.
	Kept  int
	Since time.Time
	// Types that the stream subscribes to, in order of their kind.
	Types []TypeStatus
}

// TypeStatus reports one type on one stream.
type TypeStatus struct {
	Kind     Kind
	Wildcard bool
	// Named is the number of names subscribed to.
	Named int
	// Sent, Acknowledged and Pending count resources: sent to the client and not
	// removed; acknowledged in the current version; still to be sent or acknowledged.
	Sent, Acknowledged, Pending int
	// Unacknowledged is the time at which the unacknowledged response was sent;
	// zero if there is none.
	Unacknowledged time.Time
}

// Status returns a report. Its cost grows with the number of views.
func (c *Cache) Status() Status {
	c.mu.Lock()
	defer c.mu.Unlock()
	out := Status{Held: c.store.held, Resources: make(map[Kind]int)}
	for kind := range numKinds {
		out.Resources[kind] = c.store.count[kind]
	}
	for service := range numServices {
		for cl := range c.clients.byService[service] {
			out.Streams = append(out.Streams, cl.statusLocked())
			for _, sub := range cl.subs {
				if sub == nil {
					continue
				}
				for _, r := range sub.rejections {
					out.Rejections = append(out.Rejections, *r)
				}
			}
		}
	}
	slices.SortFunc(out.Streams, func(a, b StreamStatus) int { return cmp.Compare(a.ID, b.ID) })
	slices.SortFunc(out.Rejections, Rejection.compare)
	return out
}

func (cl *client) statusLocked() StreamStatus {
	out := StreamStatus{
		ID: cl.id, Service: cl.service, Peer: cl.peer, Since: cl.since,
		Node: cl.node.GetId(), Agent: formatUserAgent(cl.node), Envoy: cl.node != nil && cl.isLocalEnvoyLocked(), Admin: cl.admin,
		Release: cl.release, Kept: cl.subs[Listener].countKept(),
	}
	if cl.service == ADS && !cl.draining && cl.awaitsReleaseLocked() {
		out.Waiting = cl.describeRelease()
	}
	for _, sub := range cl.subs {
		if sub == nil {
			continue
		}
		t := TypeStatus{Kind: sub.kind, Wildcard: sub.wildcard, Named: sub.named}
		for _, v := range sub.views {
			if v.isPending() {
				t.Pending++
			}
			if v.sent != versionUnknown && v.sent != versionGone {
				t.Sent++
			}
			if want := v.e.wantedVersion(); v.acked == want && want != versionGone && want != versionUnknown {
				t.Acknowledged++
			}
		}
		if sub.flight != nil {
			t.Unacknowledged = sub.flight.at
		}
		out.Types = append(out.Types, t)
	}
	return out
}

// formatUserAgent returns the client's name and version, such as "envoy 1.40.0".
func formatUserAgent(node *corev3.Node) string {
	name := node.GetUserAgentName()
	if build := node.GetUserAgentBuildVersion().GetVersion(); build != nil {
		return fmt.Sprintf("%s %d.%d.%d", name, build.GetMajorNumber(), build.GetMinorNumber(), build.GetPatch())
	}
	if version := node.GetUserAgentVersion(); version != "" {
		return name + " " + version
	}
	return name
}

// Counters are totals of one kind over all streams since the cache was created.
type Counters struct {
	// Responses sent, and the resources and removals in them.
	Responses, Resources uint64
	// Acknowledged and Rejected responses.
	Acknowledged, Rejected uint64
	// GateTimeouts counts the responses that contained a resource whose gate had timed out.
	GateTimeouts uint64
}

// Gauges are current numbers of one kind, over all streams.
type Gauges struct {
	// Held resources.
	Held int
	// Named subscriptions.
	Named int
	// Pending resources: not yet sent or not yet acknowledged.
	Pending int
}

// Metrics are numbers for a monitoring system. They contain no resource names.
type Metrics struct {
	// Held is true while responses are withheld.
	Held bool
	// Streams connected, by service.
	Streams map[Service]int
	// Envoys is the number of ADS streams from Envoys of this node.
	Envoys int
	// Counters and Gauges by kind.
	Counters map[Kind]Counters
	Gauges   map[Kind]Gauges
}

// Metrics returns the current numbers. Its cost grows with the number of streams.
func (c *Cache) Metrics() Metrics {
	c.mu.Lock()
	defer c.mu.Unlock()
	m := Metrics{
		Held:     c.store.held,
		Streams:  make(map[Service]int, numServices),
		Counters: make(map[Kind]Counters, numKinds),
		Gauges:   make(map[Kind]Gauges, numKinds),
	}
	for service := range numServices {
		m.Streams[service] = len(c.clients.byService[service])
	}
	for cl := range c.clients.byService[ADS] {
		if cl.node != nil && cl.isLocalEnvoyLocked() {
			m.Envoys++
		}
	}
	for kind := range numKinds {
		m.Counters[kind] = c.reporter.counters[kind]
		g := Gauges{Held: c.store.count[kind]}
		for cl := range c.clients.byService[kind.service()] {
			if sub := cl.subs[kind]; sub != nil {
				g.Named += sub.named
				g.Pending += sub.countPending()
			}
		}
		m.Gauges[kind] = g
	}
	return m
}

// countPending counts resources to be sent or acknowledged; a view that changed
// while it was in flight counts twice.
func (s *subscription) countPending() int {
	n := len(s.dirty)
	if s.flight != nil {
		n += len(s.flight.views)
	}
	for i := range s.retryGroups {
		n += len(s.retryGroups[i].views)
	}
	return n
}
