package main

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"time"

	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"

	"github.com/portolan-mesh/portolan/api/endpoint/v1alpha1"
	"github.com/portolan-mesh/portolan/scripts/harness/delta"
)

// change identifies one change of an endpoint: no other change has the same address and
// weight.
type change struct {
	address string
	weight  uint32
}

// arrivals records when changes arrive at a client.
type arrivals struct {
	mu      sync.Mutex // guards the fields below
	waiting map[change]chan time.Time
	// messages counts the messages that the client received.
	messages int
}

func newArrivals() *arrivals { return &arrivals{waiting: make(map[change]chan time.Time)} }

// expect returns a channel that receives the time of a change's arrival, once.
func (a *arrivals) expect(c change) <-chan time.Time {
	arrived := make(chan time.Time, 1)
	a.mu.Lock()
	defer a.mu.Unlock()
	a.waiting[c] = arrived
	return arrived
}

// record records the arrival of a message with these changes.
func (a *arrivals) record(changes ...change) {
	now := time.Now()
	a.mu.Lock()
	defer a.mu.Unlock()
	a.messages++
	for _, c := range changes {
		if arrived, ok := a.waiting[c]; ok {
			arrived <- now
			delete(a.waiting, c)
		}
	}
}

// awaitArrival waits for a change and returns the time of its arrival.
func awaitArrival(ctx context.Context, where string, arrived <-chan time.Time) (time.Time, error) {
	select {
	case at := <-arrived:
		return at, nil
	case <-time.After(waitTimeout):
		return time.Time{}, fmt.Errorf("a change did not arrive at %s", where)
	case <-ctx.Done():
		return time.Time{}, ctx.Err()
	}
}

// subscribeToEDS subscribes to load assignments of the registrar at target, and records the arrivals of their changes.
func subscribeToEDS(ctx context.Context, target string, names []string, to *arrivals) (*delta.Client, error) {
	client, err := delta.Watch(ctx, target, delta.Watcher, func(resp *discoveryv3.DeltaDiscoveryResponse) { to.record(changesIn(resp)...) })
	if err != nil {
		return nil, err
	}
	return client, client.Subscribe(delta.EndpointType, names...)
}

// watchArrivals watches the fleets' ServiceEndpoints and records the arrivals of their changes, until ctx
// is canceled or stop is called.
func (r *rig) watchArrivals(ctx context.Context, to *arrivals) (stop func() error, err error) {
	ctx, cancel := context.WithCancel(ctx)
	stream, err := r.client.CoreV1().RESTClient().Get().AbsPath(endpointsPath).SetHeader("Accept", "application/json").Param("watch", "true").Stream(ctx)
	if err != nil {
		cancel()
		return nil, fmt.Errorf("watch ServiceEndpoints: %w", err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		decoder := json.NewDecoder(stream)
		for {
			var event struct{ Object v1alpha1.ServiceEndpoint }
			if decoder.Decode(&event) != nil {
				return // a pending wait then times out
			}
			to.record(changeOf(&event.Object))
		}
	}()
	return func() error {
		cancel()
		<-done
		return stream.Close()
	}, nil
}

// changesIn returns the states of all endpoints in a response.
func changesIn(resp *discoveryv3.DeltaDiscoveryResponse) []change {
	var all []change
	for _, resource := range resp.GetResources() {
		var assignment endpointv3.ClusterLoadAssignment
		if resource.GetResource().UnmarshalTo(&assignment) != nil {
			continue // a pending wait then times out
		}
		for _, group := range assignment.GetEndpoints() {
			for _, ep := range group.GetLbEndpoints() {
				all = append(all, change{
					address: ep.GetEndpoint().GetAddress().GetSocketAddress().GetAddress(), weight: ep.GetLoadBalancingWeight().GetValue(),
				})
			}
		}
	}
	return all
}

// count returns the number of messages so far.
func (a *arrivals) count() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.messages
}
