package measure

import (
	"fmt"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// ResidentMemory returns the resident memory of a process, in bytes.
func ResidentMemory(pid int) (int64, error) { return ResidentMemoryIn(procfs.DefaultMountPoint, pid) }

// ResidentMemoryIn is ResidentMemory for a process of another sandbox, whose /proc is at this path.
func ResidentMemoryIn(proc string, pid int) (int64, error) {
	stat, err := readStat(proc, pid)
	return int64(stat.ResidentMemory()), err
}

// CPUTime returns the CPU time that a process has used so far, to the nanosecond.
func CPUTime(pid int) (time.Duration, error) {
	// The clock ID is the one that clock_getcpuclockid(3) returns.
	const schedulerClock = 2
	var used unix.Timespec
	if err := unix.ClockGettime(int32(^pid<<3|schedulerClock), &used); err != nil {
		return 0, fmt.Errorf("read the CPU time of process %d: %w", pid, err)
	}
	return time.Duration(used.Nano()), nil
}

// CPUTimeIn is CPUTime for a process of another sandbox, whose /proc is at this path. It counts in steps of 10 ms.
func CPUTimeIn(proc string, pid int) (time.Duration, error) {
	stat, err := readStat(proc, pid)
	return time.Duration(stat.CPUTime() * float64(time.Second)), err
}

func readStat(path string, pid int) (procfs.ProcStat, error) {
	fs, err := procfs.NewFS(path)
	if err != nil {
		return procfs.ProcStat{}, fmt.Errorf("open %s: %w", path, err)
	}
	proc, err := fs.Proc(pid)
	if err != nil {
		return procfs.ProcStat{}, fmt.Errorf("look at process %d: %w", pid, err)
	}
	stat, err := proc.Stat()
	if err != nil {
		return procfs.ProcStat{}, fmt.Errorf("look at process %d: %w", pid, err)
	}
	return stat, nil
}
