package main

import (
	"errors"
	"fmt"
	"os/exec"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
)

const (
	// watchInterval is the time between two readings of `top --watch` and of the console.
	watchInterval = 5 * time.Second
	// probeInterval is the default period of a kubelet's probes.
	probeInterval = 10 * time.Second
)

// Window describes a time in which the pods send nothing.
type Window struct {
	Length time.Duration
	// Watched adds the readings of `top --watch`, and Probed adds an HTTP probe of each pod.
	Watched, Probed bool
}

// ProcessUsage is what a process uses in a Window.
type ProcessUsage struct {
	// Percent is its share of a core.
	Percent float64
	// Anonymous and Resident are its memory at the end, in bytes.
	Anonymous, Resident int64
}

// NodeUsage is what a node uses in a Window.
type NodeUsage struct {
	Registrar, Envoy, DNS ProcessUsage
	// ReaderPercent is the share of a core of the commands that fetch the readings.
	ReaderPercent float64
}

// MeasureWindow returns when the window has passed.
func (a *Agent) MeasureWindow(w Window, usage *NodeUsage) error {
	return a.runStep(func(tb testing.TB) {
		tb.Helper()
		begin, before := time.Now(), a.readCPUTimes(tb)
		repeat := func(interval time.Duration, f func(round int)) {
			for round := range int(w.Length / interval) {
				sleep(tb, time.Until(begin.Add(time.Duration(round)*interval)))
				f(round)
			}
		}
		var readers time.Duration
		switch {
		case w.Watched:
			repeat(watchInterval, func(int) { readers += a.fetchReading(tb) })
		case w.Probed:
			repeat(probeInterval/time.Duration(len(a.pods)), func(round int) { a.probePod(tb, round%len(a.pods)) })
		}
		sleep(tb, time.Until(begin.Add(w.Length)))
		after, elapsed := a.readCPUTimes(tb), time.Since(begin)
		readUsage := func(pid int, used time.Duration) ProcessUsage {
			anonymous, anonymousErr := measure.AnonymousMemory(pid)
			resident, err := measure.ResidentMemory(pid)
			must(tb, errors.Join(anonymousErr, err))
			return ProcessUsage{Percent: 100 * measure.Ratio(used, elapsed), Anonymous: anonymous, Resident: resident}
		}
		*usage = NodeUsage{
			Registrar:     readUsage(a.node.Registrar.Pid(), after.registrar-before.registrar),
			Envoy:         readUsage(a.node.Envoy.Pid(), after.envoy-before.envoy),
			DNS:           readUsage(a.node.DNS.Pid(), after.dns-before.dns),
			ReaderPercent: 100 * measure.Ratio(readers, elapsed),
		}
	})
}

// fetchReading runs the command that the kubectl plugin runs in each registrar's container, and returns its CPU time.
// The plugin asks only one node for the services.
func (a *Agent) fetchReading(tb testing.TB) time.Duration {
	tb.Helper()
	args := []string{"console", "--node", "-o", "json", "--services=false"}
	if !a.isRelease { // v0.6.0 lacks these flags
		args = append(args, "--gzip", "--namespaces=")
	}
	cmd := exec.CommandContext(tb.Context(), a.node.Binary("registrar"), args...)
	if out, err := cmd.CombinedOutput(); err != nil {
		tb.Fatalf("fetch a reading: %v: %s", err, out)
	}
	return cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
}

// probePod sends a request from the node over a new connection, as a kubelet does.
func (a *Agent) probePod(tb testing.TB, index int) {
	tb.Helper()
	_, err := newCaller("/proc/1/ns/net", false).getOK(tb.Context(), fmt.Sprintf("http://%s:%d/", a.pods[index].IP(), httpPort))
	must(tb, err)
}
