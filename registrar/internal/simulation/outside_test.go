package simulation

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"sync"
	"time"

	rules "github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/projection"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/attach"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
)

// outside simulates the parts of the node that one registrar process uses. It does nothing after the process
// is killed.
type outside struct {
	w         *world
	publisher *publisher.Publisher

	mu       sync.Mutex
	dead     bool
	watchers map[model.AttachmentKey]*watched

	// identities makes a change of uses atomic with the publisher's notification, as in the real manager.
	identities sync.Mutex
	uses       map[model.Identity]int
}

func (o *outside) isDead() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.dead
}

// watched is one readiness watch. As in the real watcher, calls of fn never overlap, and fn is not called
// after Forget has returned.
type watched struct {
	mu   sync.Mutex
	gone bool
	fn   func(attach.PortState)
}

func (x *watched) notify(s attach.PortState) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if !x.gone {
		x.fn(s)
	}
}

// Watch implements attach.Readiness.
func (o *outside) Watch(pod model.Pod, _ func() time.Duration, fn func(attach.PortState)) error {
	o.Forget(pod.Key)
	x := &watched{fn: fn}
	o.mu.Lock()
	dead := o.dead
	if !dead {
		o.watchers[pod.Key] = x
	}
	o.mu.Unlock()
	if !dead {
		x.notify(o.w.readPorts(pod.Key))
	}
	return nil
}

// Kick implements attach.Readiness. It does nothing, because every change of a table is reported immediately.
func (o *outside) Kick(model.AttachmentKey) {}

// Forget implements attach.Readiness.
func (o *outside) Forget(key model.AttachmentKey) {
	o.mu.Lock()
	x := o.watchers[key]
	delete(o.watchers, key)
	o.mu.Unlock()
	if x != nil {
		x.mu.Lock()
		defer x.mu.Unlock()
		x.gone = true
	}
}

// reportPorts sends a pod's listen table to its watcher.
func (o *outside) reportPorts(key model.AttachmentKey) {
	o.mu.Lock()
	x := o.watchers[key]
	o.mu.Unlock()
	if x != nil {
		x.notify(o.w.readPorts(key))
	}
}

// Gone implements attach.Pins.
func (o *outside) Gone(pod model.Pod) bool { return !o.w.isAlive(pod.Key) }

// Remove implements attach.Rules.
func (*outside) Remove(model.Pod) error { return nil }

// Refuse implements attach.Connections.
func (*outside) Refuse(model.Pod) error { return nil }

// Connected implements attach.Connections.
func (*outside) Connected(model.Pod) (bool, error) { return false, nil }

// AwaitIdle implements attach.Connections.
func (*outside) AwaitIdle(context.Context, model.Pod) (bool, error) { return true, nil }

// ResetServiceCalls implements attach.Connections.
func (*outside) ResetServiceCalls(model.Pod) error { return nil }

// Disconnect implements attach.Connections.
func (*outside) Disconnect(model.Pod) error { return nil }

// DisconnectOutbound implements attach.Connections.
func (*outside) DisconnectOutbound(model.Pod) error { return nil }

// Unpin implements attach.Pins.
func (o *outside) Unpin(key model.AttachmentKey) error { return o.RemoveNote(key) }

// RemoveNote implements attach.Pins.
func (o *outside) RemoveNote(key model.AttachmentKey) error {
	if !o.isDead() {
		o.w.removeNote(key)
	}
	return nil
}

// RemovePin implements attach.Pins.
func (*outside) RemovePin(string) error { return nil }

// PlanTCPPorts implements attach.Rules.
func (*outside) PlanTCPPorts(_, _ []model.TCPPort) func(model.Pod) error {
	return func(model.Pod) error { return nil }
}

// AddSources implements attach.Rules.
func (*outside) AddSources(model.Pod, []netip.Addr) error { return nil }

// capture implements attach.Rules, whose Ensure method conflicts with attach.Identities.Ensure.
type capture struct{ *outside }

// Ensure implements attach.Rules.
func (capture) EnsureMarker(model.Pod, rules.Marker) (bool, error) { return false, nil }

func (capture) VerifyMarker(model.Pod, rules.Marker) bool { return false }

func (capture) Ensure(model.Pod, model.TCPCapture) (bool, error) { return false, nil }

// filters implements attach.Filters. The simulated pods have no packets to filter.
type filters struct{}

func (filters) EnsureFilter(model.Pod, inbound.Filter) (bool, error) { return false, nil }
func (filters) ResetRefused(model.Pod, inbound.Filter) (int, error)  { return 0, nil }
func (filters) ReadToken(model.Pod) (uint64, error)                  { return 0, nil }
func (filters) RemoveFilter(model.Pod) error                         { return nil }
func (filters) AddTokens(inbound.Tokens) error                       { return nil }
func (filters) InsertTokens(inbound.Tokens) error                    { return nil }
func (filters) EnsureTokens(inbound.Tokens) (bool, error)            { return false, nil }
func (filters) RemoveTokens() error                                  { return nil }

// Ensure implements attach.Identities.
func (o *outside) Ensure(_ context.Context, id model.Identity) error {
	if o.w.signerRefuses() {
		return errors.New("the signer is unavailable")
	}
	o.identities.Lock()
	defer o.identities.Unlock()
	o.uses[id]++
	if o.uses[id] == 1 {
		o.w.issued.Add(1)
		o.publisher.SetSVID(id, fmt.Appendf(nil, "chain %d of %s", o.w.issued.Load(), id.SPIFFE()), []byte("key of "+id.SPIFFE()))
	}
	return nil
}

// Release implements attach.Identities.
func (o *outside) Release(id model.Identity) {
	o.identities.Lock()
	defer o.identities.Unlock()
	o.uses[id]--
	left := o.uses[id]
	if left == 0 {
		delete(o.uses, id)
	}
	switch {
	case left < 0:
		o.w.fail("identity %s is released more often than it was ensured", id.SPIFFE())
	case left == 0:
		o.publisher.RemoveSVID(id)
	}
}

// meshDNS implements attach.Names and publisher.Names.
type meshDNS struct{ dnsNames }

// Missing implements attach.Names.
func (*meshDNS) CheckReady() error { return nil }

// SetPod implements attach.Names.
func (*meshDNS) SetPod(model.Pod) {}

// RemovePod implements attach.Names.
func (*meshDNS) RemovePod(model.AttachmentKey) {}

// AwaitPod implements attach.Names.
func (*meshDNS) AwaitPod(context.Context, model.AttachmentKey) error { return nil }

func (n *dnsNames) get() map[string]publisher.Address {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.names
}

// disk stores the service catalog on a simulated disk that may hang.
type disk struct {
	publisher.Catalog

	w *world
}

// Save implements publisher.Catalog.
func (d disk) Save(entries []projection.Entry, gone []model.ServiceKey) error {
	<-d.w.diskGate()
	return d.Catalog.Save(entries, gone)
}
