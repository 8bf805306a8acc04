package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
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

// pipeline is a fleet with the clients that receive its changes.
type pipeline struct {
	fleet             *fleet
	answered, watched *arrivals // arrivals from the registrar and from the watch
	stops             []func() error
}

// connectClients starts the clients of a fleet whose endpoints exist, and waits until they have received all of them.
func (r *rig) connectClients(ctx context.Context, f *fleet, subscribed int) (*pipeline, error) {
	socket, err := r.lab.File(readerNode, "/run/portolan/xds/xds.sock")
	if err != nil {
		return nil, err
	}
	c := &pipeline{fleet: f, answered: newArrivals(), watched: newArrivals()}
	client, err := subscribeToEDS(ctx, "unix://"+socket, f.clusterNames(subscribed), c.answered)
	if err != nil {
		return nil, err
	}
	c.stops = append(c.stops, client.Close)
	stop, err := r.watchArrivals(ctx, c.watched)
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
	return r.connectClients(ctx, f, subscribed)
}

func (c *pipeline) stop() error {
	var err error
	for _, stop := range c.stops {
		err = errors.Join(err, stop())
	}
	return err
}

// writeAll writes the next change of each endpoint, in parallel.
func writeAll(ctx context.Context, f *fleet, endpoints []int) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(writers)
	for _, i := range endpoints {
		write, _ := f.next(i)
		group.Go(func() error { return write(ctx) })
	}
	return group.Wait()
}

// measureChange writes the next change of an endpoint of a subscribed service, waits for its
// arrival and appends its delays to d.
func (c *pipeline) measureChange(ctx context.Context, i int, d *delays) error {
	write, ch := c.fleet.next(i)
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
	if err := errors.Join(writeAll(ctx, f, one), c.measureChange(ctx, 0, &delays{})); err != nil {
		return nil, err
	}
	figure := d.toFigure(", one change at a time")
	figure.Measured += fmt.Sprintf("; a burst of %d came in %d answers", burst, c.answered.count()-before)
	return []measure.Figure{figure}, nil
}
