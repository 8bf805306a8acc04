package liveness

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"
)

// tick is the unit of the CPU times in /proc on every architecture of Envoy.
const tick = 10 * time.Millisecond

// threadSample is a thread's state letter and its CPU time, as in proc_pid_stat(5). It is zero if they are unknown.
type threadSample struct {
	state string
	cpu   time.Duration
}

// hangClock measures how long a thread has hung. A thread that sleeps or is stopped hangs all the time. A thread that waits for
// a CPU or for the disk is the victim of a busy node, so only its CPU time counts.
type hangClock struct {
	elapsed time.Duration
	last    threadSample
}

// add counts the interval since the last sample. The caller passes the nominal interval, because it may have been starved too.
func (c *hangClock) add(now threadSample, interval time.Duration) {
	switch {
	case now.state != "R" && now.state != "D":
		c.elapsed += interval
	case c.last.state != "":
		c.elapsed += now.cpu - c.last.cpu
	}
	c.last = now
}

func readMainThread(pid int) threadSample {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/stat", pid)) // fails for a process in another PID namespace
	return parseStat(string(text))
}

func parseStat(text string) threadSample {
	const state, userTime, systemTime = 0, 11, 12
	// The fields follow the thread's name, which can contain any character.
	fields := strings.Fields(text[strings.LastIndexByte(text, ')')+1:])
	if len(fields) <= systemTime {
		return threadSample{}
	}
	user, _ := strconv.ParseUint(fields[userTime], 10, 38) // the size keeps the sum within a Duration
	system, _ := strconv.ParseUint(fields[systemTime], 10, 38)
	return threadSample{state: fields[state], cpu: time.Duration(user+system) * tick}
}
