package main

import (
	"errors"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
)

const (
	// sweepPeriod is the period of the registrar's sweep. A window of this length contains one sweep wherever it starts.
	sweepPeriod = 10 * time.Second
	// settleDelay is how long the registrar polls a new pod's ports more often than usual.
	settleDelay = 30 * time.Second
	// A window has up to maxChanges new services, one every changeInterval.
	maxChanges     = 6
	changeInterval = 1500 * time.Millisecond
	changeWindows  = 3
	// The registrar is quiet after a second in which it used less than quietCPUTime.
	quietCPUTime = 200 * time.Millisecond
	quietTimeout = 20 * time.Second
)

// cpuTimes holds the CPU times of a node's processes, and of Envoy's main thread.
type cpuTimes struct{ registrar, dns, envoy, envoyMain time.Duration }

// combineTimes applies f to the values that each field has in the samples.
func combineTimes(f func([]time.Duration) time.Duration, samples ...cpuTimes) cpuTimes {
	var registrar, dns, envoy, envoyMain []time.Duration
	for _, s := range samples {
		registrar, dns = append(registrar, s.registrar), append(dns, s.dns)
		envoy, envoyMain = append(envoy, s.envoy), append(envoyMain, s.envoyMain)
	}
	return cpuTimes{f(registrar), f(dns), f(envoy), f(envoyMain)}
}

func (c *cluster) readCPUTimes(tb testing.TB) cpuTimes {
	tb.Helper()
	registrar, registrarErr := measure.CPUTime(c.node.Registrar.Pid())
	dns, dnsErr := measure.CPUTime(c.node.DNS.Pid())
	envoy, envoyErr := measure.CPUTime(c.node.Envoy.Pid())
	envoyMain, err := measure.MainThreadCPUTime(c.node.Envoy.Pid())
	must(tb, errors.Join(registrarErr, dnsErr, envoyErr, err))
	return cpuTimes{registrar, dns, envoy, envoyMain}
}

// awaitQuiet waits until the registrar has finished its deferred work. It returns after quietTimeout in any case,
// because an overloaded registrar is never quiet.
func (n *meshNode) awaitQuiet(tb testing.TB) {
	tb.Helper()
	for begin := time.Now(); time.Since(begin) < quietTimeout; {
		before := n.readCPUTimes(tb).registrar
		sleep(tb, time.Second)
		if n.readCPUTimes(tb).registrar-before < quietCPUTime {
			return
		}
	}
}

// measureRestart returns the CPU time of a new registrar process until it is quiet.
func (n *meshNode) measureRestart(tb testing.TB) time.Duration {
	tb.Helper()
	must(tb, n.node.Registrar.Stop(tb.Context()))
	must(tb, n.node.StartRegistrar(tb.Context()))
	must(tb, n.node.WaitReady(tb.Context()))
	n.started = time.Now()
	n.awaitMetric(tb, "portolan_registry_lists_total", 1)
	n.awaitQuiet(tb)
	return n.readCPUTimes(tb).registrar
}

// measureWindow adds services one by one, and returns the CPU times of a whole number of sweep periods. The window
// lasts at least changeInterval beyond the last hostname's publication, so that it includes deferred work.
func (n *meshNode) measureWindow(tb testing.TB, changes int) (used cpuTimes, periods int) {
	tb.Helper()
	begin, before := time.Now(), n.readCPUTimes(tb)
	for i := range changes {
		sleep(tb, time.Until(begin.Add(time.Duration(i)*changeInterval)))
		n.addServices(tb, 1, 1)
		n.awaitNewestName(tb)
	}
	periods = 1 + int((time.Since(begin)+changeInterval)/sweepPeriod)
	sleep(tb, time.Until(begin.Add(time.Duration(periods)*sweepPeriod)))
	return combineTimes(func(t []time.Duration) time.Duration { return t[1] - t[0] }, before, n.readCPUTimes(tb)), periods
}

// measureIdleAndChange returns the CPU times of an idle second, and the additional CPU times for a new service with its
// first pod.
func (n *meshNode) measureIdleAndChange(tb testing.TB) (idle, change cpuTimes) {
	tb.Helper()
	sleep(tb, time.Until(n.started.Add(settleDelay)))
	first, _ := n.measureWindow(tb, 0)
	second, _ := n.measureWindow(tb, 0)
	idle = combineTimes(func(t []time.Duration) time.Duration { return (t[0] + t[1]) / (2 * sweepPeriod / time.Second) }, first, second)
	// A busy registrar gets fewer changes, because they would displace its periodic work.
	changes := max(1, int(maxChanges*(1-idle.registrar.Seconds())))
	var samples []cpuTimes
	for range changeWindows {
		used, periods := n.measureWindow(tb, changes)
		// The cheaper idle window is the baseline, because the other may contain a garbage collection.
		samples = append(samples, combineTimes(func(t []time.Duration) time.Duration {
			return max(0, t[0]-time.Duration(periods)*min(t[1], t[2])) / time.Duration(changes)
		}, used, first, second))
	}
	return idle, combineTimes(measure.P50[time.Duration], samples...)
}
