package measure

import (
	"fmt"
	"time"

	"github.com/prometheus/procfs"
)

// MainThreadCPUTime returns the CPU time that the main thread of a process has used so far.
func MainThreadCPUTime(pid int) (time.Duration, error) {
	proc, err := procfs.NewProc(pid)
	if err != nil {
		return 0, fmt.Errorf("find process %d: %w", pid, err)
	}
	stat, err := proc.Schedstat()
	if err != nil {
		return 0, fmt.Errorf("read the scheduler statistics of process %d: %w", pid, err)
	}
	return time.Duration(stat.RunningNanoseconds), nil
}
