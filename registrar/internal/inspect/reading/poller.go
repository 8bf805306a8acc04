package reading

import (
	"context"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	// A round waits for a node lateFactor times as long as the nodes usually take, within these limits. firstWait applies until
	// a node has responded.
	lateFactor                  = 3
	minWait, firstWait, maxWait = 2 * time.Second, 5 * time.Second, 10 * time.Second
	// silenceTimeout is how long a late node's previous reading stands in for it, unless the node is always that slow.
	silenceTimeout = 6 * time.Second
)

// Poller reads nodes in rounds, which a node that hangs does not hold up. Its query continues, and a later round has the
// result. It is not safe for concurrent use.
type Poller struct {
	// Limit is how many nodes a round waits for concurrently.
	Limit int

	nodes map[string]*polledNode
}

type polledNode struct {
	// result is nil unless a query is in progress, which began at started.
	result  chan response
	started time.Time
	last    response
}

type response struct {
	reading  Reading
	duration time.Duration
}

// Read returns a reading for each node. query gets the node's index, and may still run after Read has returned.
func (p *Poller) Read(ctx context.Context, nodes []string, query func(i int) Reading) []Reading {
	wait, previous := p.chooseWait(), p.nodes
	p.nodes = make(map[string]*polledNode, len(nodes))
	out := make([]Reading, len(nodes))
	var group errgroup.Group
	group.SetLimit(p.Limit)
	for i, name := range nodes {
		n := previous[name]
		if n == nil {
			n = &polledNode{}
		}
		p.nodes[name] = n
		group.Go(func() error {
			out[i] = n.read(ctx, wait, func() Reading { return query(i) })
			out[i].Node = name
			return nil
		})
	}
	_ = group.Wait() // errors are part of each reading
	return out
}

func (p *Poller) chooseWait() time.Duration {
	var durations []time.Duration
	for _, n := range p.nodes {
		if !n.last.reading.Time.IsZero() {
			durations = append(durations, n.last.duration)
		}
	}
	if len(durations) == 0 {
		return firstWait
	}
	slices.Sort(durations)
	return min(max(lateFactor*durations[(len(durations)-1)/2], minWait), maxWait)
}

// read starts a query and waits for it, unless an earlier query has no result yet.
func (n *polledNode) read(ctx context.Context, wait time.Duration, query func() Reading) Reading {
	if n.result == nil {
		result, started := make(chan response, 1), time.Now()
		n.result, n.started = result, started
		go func() {
			r := query()
			result <- response{r, time.Since(started)}
		}()
		select {
		case r := <-result:
			return n.finish(r)
		case <-time.After(wait):
		case <-ctx.Done():
		}
	}
	select {
	case r := <-n.result:
		return n.finish(r)
	default:
	}
	if waited := time.Since(n.started); n.last.reading.Time.IsZero() || waited >= max(silenceTimeout, 2*n.last.duration) {
		if len(n.last.reading.Problems) > 0 && n.last.reading.Time.IsZero() { // the previous failure says more
			return n.last.reading
		}
		return Reading{Problems: []string{fmt.Sprintf("the registrar has not responded for %s", waited.Round(time.Second))}}
	}
	return n.last.reading // Mesh.Add takes nothing from the same counters
}

func (n *polledNode) finish(r response) Reading {
	n.result, n.last = nil, r
	n.last.reading.Services = nil // another node may report newer services
	return r.reading
}
