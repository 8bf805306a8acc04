package main

import (
	"context"
	"fmt"
	"io"
	"net/rpc"
	"net/rpc/jsonrpc"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
)

// The names of the versions in the output.
const (
	thisVersion   = "this version"
	latestRelease = "the latest release"
)

// version is a cluster whose node runs one version of the mesh. A sandbox has room for one node, so each version is a
// child process that serves an Agent in its own sandbox.
type version struct {
	name  string
	agent *rpc.Client
}

// versions holds this version and then the releases, the latest first.
type versions []version

// pipes joins the two pipes between a version and its agent.
type pipes struct {
	io.Reader
	io.WriteCloser
}

// startVersions starts the clusters, whose Envoys have this number of workers. earlier are the directories of further releases.
func startVersions(tb testing.TB, r *rig, workers int, earlier ...string) versions {
	tb.Helper()
	must(tb, r.stopNode(tb.Context()))
	start := func(name, programs string) version {
		v := startAgent(tb, name)
		_, err := callAgent[None](v, "Start", AgentOptions{Bin: r.bin, Envoy: r.envoyPath(), Programs: programs, Workers: workers})
		must(tb, err)
		return v
	}
	all := versions{start(thisVersion, r.bin)}
	if r.release != "" {
		all = append(all, start(latestRelease, r.release))
	}
	for _, dir := range earlier {
		all = append(all, start("release "+filepath.Base(dir), dir))
	}
	return all
}

func startAgent(tb testing.TB, name string) version {
	tb.Helper()
	cmd := exec.CommandContext(tb.Context(), "/proc/self/exe")
	cmd.Env, cmd.Stderr = append(os.Environ(), agentEnv+"=1"), os.Stderr
	in, err := cmd.StdinPipe()
	must(tb, err)
	out, err := cmd.StdoutPipe()
	must(tb, err)
	must(tb, cmd.Start())
	v := version{name: name, agent: jsonrpc.NewClient(pipes{out, in})}
	tb.Cleanup(func() {
		_ = v.agent.Close() // makes the agent exit
		must(tb, cmd.Wait())
	})
	return v
}

// callAgent calls a method of a version's Agent.
func callAgent[Reply, Argument any](v version, method string, argument Argument) (reply Reply, err error) {
	if err := v.agent.Call("Agent."+method, argument, &reply); err != nil {
		return reply, fmt.Errorf("run %s: %w", v.name, err)
	}
	return reply, nil
}

// callTogether calls a method of all agents at the same time, and returns the replies by version.
func callTogether[Reply, Argument any](tb testing.TB, all versions, method string, argument Argument) []Reply {
	tb.Helper()
	replies := make([]Reply, len(all))
	var group errgroup.Group
	for i, v := range all {
		group.Go(func() (err error) {
			replies[i], err = callAgent[Reply](v, method, argument)
			return err
		})
	}
	must(tb, group.Wait())
	return replies
}

// callInTurns calls a method of one agent after the other, and returns the replies by version and round.
func callInTurns[Reply any](tb testing.TB, all versions, method string, rounds int) [][]Reply {
	tb.Helper()
	var variants []measure.Variant[Reply]
	for _, v := range all {
		variants = append(variants, measure.Variant[Reply]{Name: method, Measure: func(context.Context) (Reply, error) {
			return callAgent[Reply](v, method, None{})
		}})
	}
	replies, err := measure.Interleave(tb.Context(), rounds, variants...)
	must(tb, err)
	return replies
}

// compareVersions returns the figure for one value of each version. aim is the highest ratio to the release, or 0.
func compareVersions(what string, values []float64, unit string, aim float64) measure.Figure {
	figure := measure.Figure{OK: true, What: what, Measured: fmt.Sprintf("%.3g %s", values[0], unit), Aim: "none"}
	if len(values) == 1 {
		return figure
	}
	figure.Measured = fmt.Sprintf("%.2fx (%s)", values[0]/values[1], figure.Measured)
	figure.Compared = fmt.Sprintf("%s (%.3g %s)", latestRelease, values[1], unit)
	if aim != 0 {
		figure.OK, figure.Aim = values[0] <= aim*values[1], fmt.Sprintf("<= %gx", aim)
	}
	return figure
}

// mapValues applies f to each value.
func mapValues[From, To any](values []From, f func(From) To) []To {
	out := make([]To, len(values))
	for i, value := range values {
		out[i] = f(value)
	}
	return out
}
