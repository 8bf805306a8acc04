package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/portolan-mesh/portolan/api/endpoint/v1alpha1"
	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
	"github.com/portolan-mesh/portolan/scripts/harness/delta"
)

const (
	writeEndpoints = 100
	writeServices  = 10
	writeChanges   = 500
	// changeInterval is the time from one change to the next.
	changeInterval = 10 * time.Millisecond
	// writers is the number of parallel writes when many endpoints are written, burst the
	// number of writes in a burst.
	writers = 16
	burst   = 500
)

// delays are the times from the write of changes to the other node's EDS response, and to a plain watch of the API
// server.
type delays struct{ eds, watch []time.Duration }

func (d delays) toFigure(what string) measure.Figure {
	figure := measure.CompareMedians("ServiceEndpoint written -> the other node's registrar has it in an EDS response"+what,
		d.eds, "a plain watch of the API server", d.watch, 1.25)
	figure.Compared += "; the registrar adds p50 " + measure.Millis(measure.P50(measure.Minus(d.eds, d.watch)))
	return figure
}

// source is a set of objects in the API server from which a mesh gets its endpoints.
type source interface {
	size() (endpoints, services int)
	// next prepares the next change of the i-th endpoint, which belongs to service i
	// modulo services. It returns a function that writes the change, and the change as
	// clients receive it.
	next(i int) (write func(context.Context) error, ch change)
}

// pipeline is a source with the clients that receive its changes.
type pipeline struct {
	source
	answered, watched *arrivals // arrivals from the control plane and from the watch
	stops             []func() error
}

// clientConfig configures the clients.
type clientConfig struct {
	// target is the xDS server, node the client's node ID, clusters its subscriptions.
	target, node string
	clusters     []string
	// path is the watched path of the API server, and changes returns the changes in an
	// object there.
	path    string
	changes func(object json.RawMessage) []change
}

// connectClients starts the clients of a source whose objects exist, and waits until they have
// received all of them.
func (r *rig) connectClients(ctx context.Context, s source, to clientConfig) (*pipeline, error) {
	c := &pipeline{source: s, answered: newArrivals(), watched: newArrivals()}
	client, err := subscribeToEDS(ctx, to.target, to.node, to.clusters, c.answered)
	if err != nil {
		return nil, err
	}
	c.stops = append(c.stops, client.Close)
	stop, err := r.watchArrivals(ctx, to.path, to.changes, c.watched)
	if err != nil {
		return nil, errors.Join(err, c.stop())
	}
	c.stops = append(c.stops, stop)
	// Changes arrive in order, so a client that has the last change has all of them.
	if err := c.measureChange(ctx, 0, &delays{}); err != nil {
		return nil, errors.Join(err, c.stop())
	}
	return c, nil
}

// startPipeline writes the endpoints of a fleet and starts its clients. The xDS client subscribes
// to the first services, as many as subscribed, on the reader's registrar.
func (r *rig) startPipeline(ctx context.Context, f *fleet, subscribed int) (*pipeline, error) {
	all := make([]int, len(f.endpoints))
	for i := range all {
		all[i] = i
	}
	// Write them before the watch begins, because the API server closes a watch that lags behind so many writes.
	if err := writeAll(ctx, f, all[1:]); err != nil {
		return nil, err
	}
	socket, err := r.lab.File(readerNode, "/run/portolan/xds/xds.sock")
	if err != nil {
		return nil, err
	}
	return r.connectClients(ctx, f, clientConfig{
		target: "unix://" + socket, node: delta.Watcher, clusters: f.clusterNames(subscribed), path: endpointsPath, changes: changesOfEndpoint,
	})
}

func changesOfEndpoint(object json.RawMessage) []change {
	var ep v1alpha1.ServiceEndpoint
	if json.Unmarshal(object, &ep) != nil {
		return nil // a pending wait then times out
	}
	return []change{changeOf(&ep)}
}

func (c *pipeline) stop() error {
	var err error
	for _, stop := range c.stops {
		err = errors.Join(err, stop())
	}
	return err
}

// writeAll writes the next change of each endpoint, in parallel.
func writeAll(ctx context.Context, s source, endpoints []int) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(writers)
	for _, i := range endpoints {
		write, _ := s.next(i)
		group.Go(func() error { return write(ctx) })
	}
	return group.Wait()
}

// measureChange writes the next change of an endpoint of a subscribed service, waits for its
// arrival and appends its delays to d.
func (c *pipeline) measureChange(ctx context.Context, i int, d *delays) error {
	write, ch := c.next(i)
	answered, watched := c.answered.expect(ch), c.watched.expect(ch)
	begin := time.Now()
	if err := write(ctx); err != nil {
		return err
	}
	answer, err := awaitArrival(ctx, "the client of load assignments", answered)
	if err != nil {
		return err
	}
	watch, err := awaitArrival(ctx, "the watch", watched)
	if err != nil {
		return err
	}
	d.eds, d.watch = append(d.eds, answer.Sub(begin)), append(d.watch, watch.Sub(begin))
	return nil
}

// writeToEDSResponse measures single changes, and a burst of them.
func writeToEDSResponse(ctx context.Context, r *rig) (_ []measure.Figure, err error) {
	if err := r.ensureMesh(ctx); err != nil {
		return nil, err
	}
	f, err := r.newFleet(ctx, "few", writeEndpoints, writeServices, 77)
	if err != nil {
		return nil, err
	}
	c, err := r.startPipeline(ctx, f, writeServices)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, c.stop()) }()
	var d delays
	ticker := time.NewTicker(changeInterval)
	defer ticker.Stop()
	for i := range writeChanges {
		<-ticker.C
		if err := c.measureChange(ctx, i%writeEndpoints, &d); err != nil {
			return nil, err
		}
	}
	before := c.answered.count()
	one := make([]int, burst)
	for i := range one {
		one[i] = i * writeServices % writeEndpoints // all of one service
	}
	if err := errors.Join(writeAll(ctx, c, one), c.measureChange(ctx, 0, &delays{})); err != nil {
		return nil, err
	}
	figure := d.toFigure(", one change at a time")
	figure.Measured += fmt.Sprintf("; a burst of %d came in %d answers", burst, c.answered.count()-before)
	return []measure.Figure{figure}, nil
}
