package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/scripts/cmd/soak/internal/client"
	"github.com/portolan-mesh/portolan/scripts/cmd/soak/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
	"github.com/portolan-mesh/portolan/scripts/lab"
)

const (
	// explainsPerKind is how many working and how many failing calls are explained in each round.
	explainsPerKind = 2
	// checkMemory is how long `check` may report what is no longer true: a sample interval and recentTimeout of
	// testdata/shortened.txt, and the 10 seconds in which the registrar reviews its pods.
	checkMemory = 27 * time.Second
	// checkInterval is the time between two runs of `check`, each of which costs seconds of CPU time.
	checkInterval = 4 * time.Second
)

// plugin runs the kubectl plugin.
type plugin struct {
	lab  lab.Lab
	path string
}

// run returns the output and the exit status, which is -1 if the plugin did not exit by itself.
func (p plugin) run(ctx context.Context, args ...string) (out string, status int) {
	cmd := p.lab.Command(ctx, append([]string{p.path}, args...)...)
	cmd.Env = append(cmd.Env, "PATH="+filepath.Dir(p.lab.Script())+":"+os.Getenv("PATH")) // the lab's kubectl
	output, err := cmd.CombinedOutput()
	if len(output) == 0 && err != nil {
		return err.Error(), cmd.ProcessState.ExitCode()
	}
	return string(output), cmd.ProcessState.ExitCode()
}

// inspector judges the diagnostic tools in a settled state.
type inspector struct {
	plugin  plugin
	history *model.History
	report  *report
	record  func(model.Call)
	random  *rand.Rand
}

// series is a request with the client that repeats it.
type series struct {
	client  client.Client
	request model.Request
}

func listSeries(clients map[string][]client.Client) (all []series) {
	for _, namespace := range []string{model.Front, hostnameNamespace} {
		for _, from := range clients[namespace] {
			for _, target := range listTargets(namespace) {
				all = append(all,
					series{from, model.Request{Target: target, Port: model.HTTPPort, Path: model.OrdersPath, User: "user"}},
					series{from, model.Request{Target: target, Port: model.HTTPPort, Path: model.AdminPath, User: "user", ForCanary: true}},
					series{from, model.Request{Target: target, Port: model.TCPPort}})
			}
		}
	}
	return all
}

// judgeExplain makes series of calls, and explains some that succeed and some that fail.
func (i inspector) judgeExplain(ctx context.Context, clients map[string][]client.Client) {
	state, all := i.history.ReadState(time.Now()), listSeries(clients)
	i.random.Shuffle(len(all), func(a, b int) { all[a], all[b] = all[b], all[a] })
	explained := map[bool]int{}
	for _, s := range all {
		calls := i.makeCalls(ctx, s)
		if problem := state.JudgeSeries(calls); problem != "" {
			i.report.failf("%s: %s", problem, calls[0])
		}
		isServed := calls[0].Result == model.Served
		if explained[isServed] == explainsPerKind || ctx.Err() != nil {
			continue
		}
		explained[isServed]++
		out, status := i.plugin.run(ctx, formatExplain(s)...)
		i.report.countVerdict(fmt.Sprint("explain exits with ", status))
		if problem := state.JudgeExplain(calls, status); problem != "" {
			i.report.failf("%s: %s\n%s", problem, calls[0], out)
		}
	}
}

// makeCalls makes the calls of a series. It stops early if they are slow, as when the network rejects them at a limited rate.
func (i inspector) makeCalls(ctx context.Context, s series) (calls []model.Call) {
	for begin := time.Now(); len(calls) < model.SeriesLength; {
		var call model.Call
		if s.request.Port == model.TCPPort {
			call = s.client.HoldSession(ctx, s.request, 0, 1)
		} else {
			call = s.client.Post(ctx, s.request)
		}
		i.record(call)
		if calls = append(calls, call); time.Since(begin) > 2*time.Second {
			break
		}
	}
	return calls
}

func formatExplain(s series) []string {
	args := []string{"explain", "--namespace", s.client.Caller.Namespace, s.client.Caller.Pod}
	if s.request.Port == model.TCPPort {
		return append(args, client.FormatAddress(s.request))
	}
	args = append(args, "http://"+client.FormatAddress(s.request)+s.request.Path, "--method", "POST")
	if s.request.ForCanary {
		args = append(args, "--header", model.CanaryHeader+": true")
	}
	return args
}

// judgeCheck waits until `check` agrees with the model.
func (i inspector) judgeCheck(ctx context.Context) {
	state := i.history.ReadState(time.Now())
	for deadline := time.Now().Add(checkMemory); ctx.Err() == nil; wait.Sleep(ctx, checkInterval) {
		isLast := time.Now().After(deadline)
		out, status := i.plugin.run(ctx, "check", "--strict")
		unhealthy, err := parseCheck(out, status)
		if problem := state.JudgeCheck(unhealthy); err == nil && problem != "" {
			err = errors.New(problem)
		}
		switch {
		case err == nil:
			i.report.countVerdict(fmt.Sprint("check --strict exits with ", status))
			return
		case isLast:
			i.report.failf("%v after %v:\n%s", err, checkMemory, out)
			return
		}
	}
}

// parseCheck returns the checks that warn or fail.
func parseCheck(out string, status int) (names []string, err error) {
	for _, match := range regexp.MustCompile(`(?m)^(?:node\d )?(\S.*?)  +(?:warning|FAILED):`).FindAllStringSubmatch(out, -1) {
		names = append(names, match[1])
	}
	if want := map[bool]int{true: 0, false: 2}[len(names) == 0]; status != want {
		return nil, fmt.Errorf("check has %d findings, but exits with %d", len(names), status)
	}
	return slices.Compact(names), nil
}
