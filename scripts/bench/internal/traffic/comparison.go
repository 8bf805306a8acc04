package traffic

import (
	"context"
	"fmt"
	"time"

	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
)

// MaxCost is the target for the cost of a request, as a multiple of its cost with the hand-written Envoy.
const MaxCost = 1.2

const (
	rounds = 15
	// manyConnections saturate an Envoy with two workers.
	manyConnections = 16
)

// Way is one network path from the client pod to the server.
type Way struct {
	// URL is the URL that the client requests.
	URL string
	// Envoys are the process IDs of the Envoys on the path.
	Envoys []int
}

// Comparison compares four paths between the same two pods.
type Comparison struct {
	// Hops describes the Envoys on the path, for the table.
	Hops string
	// Direct has no Envoy on the path. HTTP1 and HTTP2 use Envoys with a hand-written configuration, which send this
	// protocol from the client's to the server's network namespace.
	Direct, Mesh, HTTP1, HTTP2 Way
	// Fortio runs fortio in the client pod and returns its output.
	Fortio func(ctx context.Context, args ...string) (string, error)
}

// Latency returns the row for the latency of one connection.
func (c Comparison) Latency(ctx context.Context) ([]measure.Figure, error) {
	one, err := c.sendLoads(ctx, 1)
	if err != nil {
		return nil, err
	}
	return []measure.Figure{c.latencyFigure(one)}, nil
}

// Throughput returns two rows for the requests per second of many connections. The mesh
// forwards the requests of HTTP/1.1 clients with HTTP/1.1; the rows compare it with a
// hand-written configuration that does the same, and with one that forwards them with
// HTTP/2.
func (c Comparison) Throughput(ctx context.Context) ([]measure.Figure, error) {
	many, err := c.sendLoads(ctx, manyConnections)
	if err != nil {
		return nil, err
	}
	return []measure.Figure{c.throughputFigure(many, 2, "HTTP/1.1"), c.throughputFigure(many, 3, "HTTP/2")}, nil
}

// RawTCP returns the rows for the latency and the rate of the same requests on a raw TCP port, where the proxies only
// forward bytes. mesh and written are the paths through the mesh and through the hand-written Envoys.
func (c Comparison) RawTCP(ctx context.Context, mesh, written Way) (figures []measure.Figure, _ error) {
	for _, connections := range []int{1, manyConnections} {
		loads, err := measure.Interleave(ctx, rounds,
			c.newVariant("direct", c.Direct, connections), c.newVariant("the mesh", mesh, connections), c.newVariant("hand-written", written, connections))
		if err != nil {
			return nil, err
		}
		var rates [3][]float64
		var times [3][]time.Duration
		for i, rounds := range loads {
			for _, l := range rounds {
				rates[i], times[i] = append(rates[i], l.qps), append(times[i], l.p50)
			}
		}
		describe := func(i int) string {
			return fmt.Sprintf("%.0f/s, median %s", measure.P50(rates[i]), measure.Millis(measure.P50(times[i])))
		}
		relative := measure.P50(measure.Ratios(rates[1], rates[2]))
		figures = append(figures, measure.Figure{
			OK: relative >= 1/MaxCost, What: fmt.Sprintf("requests/s over raw TCP, connections: %d, %s", connections, c.Hops),
			Measured: fmt.Sprintf("%+.1f %% (%s; direct %s)", 100*(relative-1), describe(1), describe(0)),
			Compared: "hand-written Envoy (" + describe(2) + ")", Aim: fmt.Sprintf(">= %+.0f %%", 100*(1/MaxCost-1)),
		})
	}
	return figures, nil
}

// sendLoads measures all paths and returns the loads indexed by path, in field order, and by round.
func (c Comparison) sendLoads(ctx context.Context, connections int) ([][]load, error) {
	return measure.Interleave(ctx, rounds, c.newVariant("direct", c.Direct, connections), c.newVariant("the mesh", c.Mesh, connections),
		c.newVariant("hand-written, HTTP/1.1 between", c.HTTP1, connections), c.newVariant("hand-written, HTTP/2 between", c.HTTP2, connections))
}

// newVariant returns a variant that sends one load over a path.
func (c Comparison) newVariant(name string, w Way, connections int) measure.Variant[load] {
	return measure.Variant[load]{Name: name, Measure: func(ctx context.Context) (load, error) {
		before, err := totalCPUTime(w.Envoys)
		if err != nil {
			return load{}, err
		}
		report, err := c.Fortio(ctx, fortioLoad(connections, w.URL)...)
		if err != nil {
			return load{}, err
		}
		l, err := readLoad(report)
		if err != nil {
			return load{}, err
		}
		after, err := totalCPUTime(w.Envoys)
		l.envoy = float64((after - before).Microseconds()) / float64(l.requests)
		return l, err
	}}
}

// totalCPUTime returns the total CPU time that the processes have used so far.
func totalCPUTime(pids []int) (sum time.Duration, err error) {
	for _, pid := range pids {
		used, err := measure.CPUTime(pid)
		if err != nil {
			return 0, err
		}
		sum += used
	}
	return sum, nil
}

func (c Comparison) latencyFigure(loads [][]load) measure.Figure {
	var times [4][]time.Duration
	for i, rounds := range loads {
		for _, l := range rounds {
			times[i] = append(times[i], l.p50)
		}
	}
	added := func(i int) time.Duration { return measure.P50(measure.Minus(times[i], times[0])) }
	mesh, http1, http2 := added(1), added(2), added(3)
	best := min(http1, http2)
	return measure.Figure{
		OK: measure.Ratio(mesh, best) <= MaxCost, What: "latency that the mesh adds, one connection, " + c.Hops,
		Measured: fmt.Sprintf("%+.1f %% (+%s to direct %s)", 100*(measure.Ratio(mesh, best)-1), measure.Millis(mesh), measure.Millis(measure.P50(times[0]))),
		Compared: fmt.Sprintf("hand-written Envoy with HTTP/1.1 (+%s) or HTTP/2 (+%s) between the passes, the better", measure.Millis(http1), measure.Millis(http2)),
		Aim:      fmt.Sprintf("<= %+.0f %%", 100*(MaxCost-1)),
	}
}

// throughputFigure compares the mesh with the path at index i.
func (c Comparison) throughputFigure(loads [][]load, i int, version string) measure.Figure {
	var rates, spent [4][]float64
	for i, rounds := range loads {
		for _, l := range rounds {
			rates[i], spent[i] = append(rates[i], l.qps), append(spent[i], l.envoy)
		}
	}
	relative := measure.Ratios(rates[1], rates[i])
	return measure.Figure{
		OK:   measure.P50(relative) >= 1/MaxCost,
		What: fmt.Sprintf("requests/s of HTTP/1.1 clients, %d connections, %s", manyConnections, c.Hops),
		Measured: fmt.Sprintf("%+.1f %% (%.0f/s, %.0f us of Envoy's CPU time each; direct %.0f/s)",
			100*(measure.P50(relative)-1), measure.P50(rates[1]), measure.P50(spent[1]), measure.P50(rates[0])),
		Compared: fmt.Sprintf("hand-written Envoy with %s between the passes (%.0f/s, %.0f us)", version, measure.P50(rates[i]), measure.P50(spent[i])),
		Aim:      fmt.Sprintf(">= %+.0f %%", 100*(1/MaxCost-1)),
	}
}
