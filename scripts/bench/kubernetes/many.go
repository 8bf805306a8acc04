package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const (
	manyCount      = 10_000
	manyServices   = 500
	manySubscribed = 200
	manyChanges    = 2000
	// manySettleDelay separates the steady changes from the burst that creates the endpoints.
	manySettleDelay = 20 * time.Second
)

// manyEndpoints writes many endpoints of another node and changes them at a steady rate. It measures the delays of the
// changes, and the memory of the reader's processes before and after.
func manyEndpoints(ctx context.Context, r *rig) (_ []measure.Figure, err error) {
	if err := r.ensureMesh(ctx); err != nil {
		return nil, err
	}
	processes, err := r.findProcesses(readerNode)
	if err != nil {
		return nil, err
	}
	few, err := processes.chargedMemory()
	if err != nil {
		return nil, err
	}
	f, err := r.newFleet(ctx, "many", manyCount, manyServices, 78)
	if err != nil {
		return nil, err
	}
	c, err := r.startPipeline(ctx, f, manySubscribed)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, c.stop()) }()
	if !wait.Sleep(ctx, manySettleDelay) {
		return nil, ctx.Err()
	}
	begin := time.Now()
	d, err := c.writeAtPace(ctx, manyChanges)
	if err != nil {
		return nil, err
	}
	rate := manyChanges / time.Since(begin).Seconds()
	many, err := processes.chargedMemory()
	if err != nil {
		return nil, err
	}
	requests, err := r.memoryRequests(ctx)
	if err != nil {
		return nil, err
	}
	what := fmt.Sprintf(", %d endpoints, %.0f changes/s, %d of %d services subscribed", manyCount, rate, manySubscribed, manyServices)
	return []measure.Figure{d.toFigure(what), requestsFigure(few, many, requests)}, nil
}

// writeAtPace writes n changes at a steady pace, without waiting for the arrival of earlier ones, and measures the
// delays of the changes to which the client subscribes.
func (c *pipeline) writeAtPace(ctx context.Context, n int) (delays, error) {
	var mu sync.Mutex
	var all delays
	ticker := time.NewTicker(changeInterval)
	defer ticker.Stop()
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(writers)
	endpoints, services := len(c.fleet.endpoints), c.fleet.services
	for i := range n {
		<-ticker.C
		group.Go(func() error {
			at := i * 7 % endpoints
			if at%services >= manySubscribed {
				write, _ := c.fleet.next(at)
				return write(ctx)
			}
			var one delays
			err := c.measureChange(ctx, at, &one)
			mu.Lock()
			defer mu.Unlock()
			all.eds, all.watch = append(all.eds, one.eds...), append(all.watch, one.watch...)
			return err
		})
	}
	err := group.Wait()
	return all, err
}
