package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
)

// turnsPerSample is the number of turns whose mean is one sample. A median of single turns would omit work that a
// proxy does only now and then, such as garbage collection.
const turnsPerSample = 8

// requestPath is one way from a client to a server, and its costs.
type requestPath struct {
	name   string
	client *caller
	url    string
	// call, if set, replaces the client's request.
	call func(context.Context) error
	// proxy is the ID of the process that forwards the requests, or 0.
	proxy int
	// cpu and latency are the samples of the proxy's CPU time for a request, and of a request's duration.
	cpu, latency []time.Duration
}

// requestCost is the mean cost of the requests of one turn.
type requestCost struct{ cpu, latency time.Duration }

// measureInTurns fills in the samples of the paths. It pins the proxies and this process, which is client and server,
// to one core, and changes the path after every few requests. A machine's speed varies from second to second, and only
// short turns expose all paths to the same variation.
func measureInTurns(ctx context.Context, samples, requestsPerTurn int, paths ...*requestPath) (err error) {
	var proxies []int
	var variants []measure.Variant[requestCost]
	for _, p := range paths {
		if p.proxy != 0 {
			proxies = append(proxies, p.proxy)
		}
		variants = append(variants, measure.Variant[requestCost]{Name: p.name, Measure: func(ctx context.Context) (requestCost, error) {
			return p.takeTurn(ctx, requestsPerTurn)
		}})
	}
	restore, err := measure.PinToOneCore(proxies...)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, restore()) }()
	turns, err := measure.Interleave(ctx, samples*turnsPerSample, variants...)
	if err != nil {
		return err
	}
	for i, p := range paths {
		for sample := range slices.Chunk(turns[i], turnsPerSample) {
			var sum requestCost
			for _, turn := range sample {
				sum.cpu, sum.latency = sum.cpu+turn.cpu, sum.latency+turn.latency
			}
			p.cpu, p.latency = append(p.cpu, sum.cpu/turnsPerSample), append(p.latency, sum.latency/turnsPerSample)
		}
	}
	return nil
}

// takeTurn sends one more request than it measures. The first request fills the CPU's caches, which otherwise would
// favor the proxy that serves the most paths.
func (p *requestPath) takeTurn(ctx context.Context, requests int) (requestCost, error) {
	if _, err := p.send(ctx); err != nil {
		return requestCost{}, err
	}
	before, err := p.readCPUTime()
	if err != nil {
		return requestCost{}, err
	}
	var waited time.Duration
	for range requests {
		took, err := p.send(ctx)
		if err != nil {
			return requestCost{}, err
		}
		waited += took
	}
	after, err := p.readCPUTime()
	return requestCost{cpu: (after - before) / time.Duration(requests), latency: waited / time.Duration(requests)}, err
}

func (p *requestPath) send(ctx context.Context) (time.Duration, error) {
	if p.call == nil {
		return p.client.getOK(ctx, p.url)
	}
	begin := time.Now()
	err := p.call(ctx)
	return time.Since(begin), err
}

func (p *requestPath) readCPUTime() (time.Duration, error) {
	if p.proxy == 0 {
		return 0, nil
	}
	return measure.CPUTime(p.proxy)
}

// compareSamples returns the row for the median ratio of samples that were taken together. An aim of 0 means none.
func compareSamples(what string, got []time.Duration, baseline string, compared []time.Duration, aim float64) measure.Figure {
	ratios := measure.Ratios(got, compared)
	figure := measure.Figure{
		OK: true, What: what, Aim: "none",
		Measured: fmt.Sprintf("%.3fx (%d us; quartiles %.3fx and %.3fx)",
			measure.P50(ratios), measure.P50(got).Microseconds(), measure.Quantile(ratios, 0.25), measure.Quantile(ratios, 0.75)),
		Compared: fmt.Sprintf("%s (%d us)", baseline, measure.P50(compared).Microseconds()),
	}
	if aim != 0 {
		figure.OK, figure.Aim = measure.P50(ratios) <= aim, fmt.Sprintf("<= %gx", aim)
	}
	return figure
}
