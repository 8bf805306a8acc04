package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
)

const (
	// The flag needs a restart, so ADDs are compared in outsideBlocks pairs of blocks.
	outsideBlocks, addsPerBlock = 7, 9
	idlePods                    = 110
	// idlePeriod covers one reading of each table, and one garbage collection of each set.
	idlePeriod = time.Minute
	// idleDelay lets a restarted registrar finish its start.
	idleDelay = 10 * time.Second
)

// setOutsideCalls restarts the registrar with the counting on or off.
func (c *cluster) setOutsideCalls(ctx context.Context, tb testing.TB, isOn bool) {
	tb.Helper()
	must(tb, c.node.Registrar.Stop(ctx))
	c.node.Registrar.SetFlag("--outside-calls", strconv.FormatBool(isOn))
	must(tb, c.node.StartRegistrar(ctx))
	must(tb, c.node.WaitReady(ctx))
}

// measureOutsideCalls compares ADDs and connections with and without the counting.
func measureOutsideCalls(tb testing.TB, r *rig) []measure.Figure {
	tb.Helper()
	c := startCluster(tb, r, 2)
	c.addPod(tb, labeled, "resident", nil) // keeps the certificate
	timeBlock := func(isOn bool) measure.Variant[time.Duration] {
		return measure.Variant[time.Duration]{Name: fmt.Sprint("counting: ", isOn), Measure: func(ctx context.Context) (time.Duration, error) {
			c.setOutsideCalls(ctx, tb, isOn)
			got, err := measure.Interleave(ctx, addsPerBlock, c.timeAdd("labeled", labeled, nil))
			if err != nil {
				return 0, err
			}
			return measure.P50(got[0]), nil
		}}
	}
	adds, err := measure.Interleave(tb.Context(), outsideBlocks, timeBlock(true), timeBlock(false))
	must(tb, err)

	c.setOutsideCalls(tb.Context(), tb, true)
	listener := listenIn(tb, c.addPod(tb, unlabeled, "server", nil), 8080)
	go discardAll(listener)
	counted, plain := c.addPod(tb, labeled, "counted", nil), c.addPod(tb, labeled, "plain", nil)
	timeCalls := func(p *node.Pod) measure.Variant[time.Duration] {
		return measure.Variant[time.Duration]{Name: p.Spec.Name, Measure: func(ctx context.Context) (time.Duration, error) {
			return inNamespace(p.Netns, func() (time.Duration, error) {
				return timeConnections(ctx, listener.Addr().String(), plainConnections/10, nil)
			})
		}}
	}
	must(tb, c.node.Registrar.Stop(tb.Context())) // it would restore the table
	_, err = plain.Exec(tb.Context(), "nft", "delete table inet portolan_outside")
	must(tb, err)
	restore, err := measure.PinToOneCore()
	must(tb, err)
	calls, err := measure.Interleave(tb.Context(), 20*plainRounds, timeCalls(counted), timeCalls(plain))
	must(tb, restore())
	must(tb, err)
	if table, err := counted.Exec(tb.Context(), "nft", "list table inet portolan_outside"); err != nil || !strings.Contains(table, " . 8080 ") {
		tb.Fatalf("the connections were not counted: %s (%v)", table, err)
	}
	const baseline = "without the counting"
	return []measure.Figure{
		compareSamples("ADD of a labeled pod whose outside calls are counted", adds[0], baseline, adds[1], 1.05),
		compareSamples(fmt.Sprintf("Time for %d consecutive outside connections", plainConnections/10), calls[0], baseline, calls[1], 1.03),
	}
}

// idleCost is what a node uses during idlePeriod.
type idleCost struct {
	// registrar is a part of machine, which includes the kernel's threads.
	machine, registrar time.Duration
	// resident is the registrar's memory, in bytes.
	resident int64
}

// measureOutsideIdle compares a full node with and without the counting. Nothing else may run on the machine.
func measureOutsideIdle(tb testing.TB, r *rig) []measure.Figure {
	tb.Helper()
	c := startCluster(tb, r, 2)
	for i := range idlePods {
		c.addPod(tb, labeled, fmt.Sprint("idle-", i), nil)
	}
	idle := func(isOn bool) idleCost {
		c.setOutsideCalls(tb.Context(), tb, isOn)
		time.Sleep(idleDelay)
		before := readIdleCost(tb, c.node.Registrar.Pid())
		time.Sleep(idlePeriod)
		after := readIdleCost(tb, c.node.Registrar.Pid())
		after.machine, after.registrar = after.machine-before.machine, after.registrar-before.registrar
		return after
	}
	off, on := idle(false), idle(true)
	percent := func(d time.Duration) float64 { return 100 * measure.Ratio(d, idlePeriod) }
	resident := float64(on.resident-off.resident) / 1e6
	return []measure.Figure{
		{
			OK: percent(on.machine-off.machine) <= 1, What: fmt.Sprintf("CPU time of the counting in %d idle pods", idlePods), Aim: "<= 1 % of a core",
			Measured: fmt.Sprintf("%+.2f %% of a core (the registrar %+.2f %%)", percent(on.machine-off.machine), percent(on.registrar-off.registrar)),
			Compared: fmt.Sprintf("without it (%.2f %%; the registrar %.2f %%)", percent(off.machine), percent(off.registrar)),
		},
		{
			OK: resident <= 4, What: "Its memory in the registrar", Aim: "<= 4 MB",
			Measured: fmt.Sprintf("%+.1f MB", resident),
			Compared: fmt.Sprintf("without it (the registrar %.0f MB)", float64(off.resident)/1e6),
		},
	}
}

func readIdleCost(tb testing.TB, registrar int) (cost idleCost) {
	tb.Helper()
	var err error
	cost.registrar, err = measure.CPUTime(registrar)
	must(tb, err)
	cost.resident, err = measure.ResidentMemory(registrar)
	must(tb, err)
	const tick = 10 * time.Millisecond
	for _, column := range []int{0, 1, 2, 5, 6} { // user, nice, system, irq and softirq
		cost.machine += tick * time.Duration(readProcNumber(tb, "/proc/stat", "cpu ", column))
	}
	return cost
}

// readProcNumber returns one of the numbers that follow a label in a file.
func readProcNumber(tb testing.TB, path, label string, column int) int64 {
	tb.Helper()
	text, err := os.ReadFile(path)
	must(tb, err)
	_, rest, _ := strings.Cut(string(text), label)
	n, err := strconv.ParseInt(strings.Fields(rest)[column], 10, 64)
	must(tb, err)
	return n
}
