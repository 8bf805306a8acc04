package measure

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// ResidentMemory returns the resident memory of a process, in bytes.
func ResidentMemory(pid int) (int64, error) {
	proc, err := procfs.NewProc(pid)
	if err != nil {
		return 0, fmt.Errorf("find process %d: %w", pid, err)
	}
	stat, err := proc.Stat()
	if err != nil {
		return 0, fmt.Errorf("read the status of process %d: %w", pid, err)
	}
	return int64(stat.ResidentMemory()), nil
}

// AnonymousMemory returns the resident memory of a process that no file backs, in bytes. For a process that shares its
// cgroup, this is closest to ChargedMemory, which also has kernel memory and the files that the process read first.
func AnonymousMemory(pid int) (int64, error) {
	proc, err := procfs.NewProc(pid)
	if err != nil {
		return 0, fmt.Errorf("find process %d: %w", pid, err)
	}
	status, err := proc.NewStatus()
	if err != nil {
		return 0, fmt.Errorf("read the status of process %d: %w", pid, err)
	}
	return int64(status.RssAnon), nil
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

// ChargedMemory returns the working set of a process's cgroup, in bytes. The kubelet reports and evicts by this figure.
// Unlike resident memory, it counts a page of a shared binary for only one container.
func ChargedMemory(pid int) (int64, error) {
	dir, isV1, err := findCgroup(pid, "memory")
	if err != nil {
		return 0, err
	}
	if isV1 {
		return readWorkingSet(dir, "memory.usage_in_bytes", "total_inactive_file")
	}
	return readWorkingSet(dir, "memory.current", "inactive_file")
}

// JoinCPUCgroup moves a process to the cgroup that gives another process its CPU weight and limit.
func JoinCPUCgroup(pid, other int) error {
	dir, _, err := findCgroup(other, "cpu")
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, "cgroup.procs"), []byte(strconv.Itoa(pid)), 0o600)
}

// findCgroup returns the directory of the cgroup with which a controller manages a process.
func findCgroup(pid int, controller string) (dir string, isV1 bool, err error) {
	const root = "/sys/fs/cgroup"
	proc, err := procfs.NewProc(pid)
	if err != nil {
		return "", false, fmt.Errorf("find process %d: %w", pid, err)
	}
	groups, err := proc.Cgroups()
	if err != nil || len(groups) == 0 {
		return "", false, errors.Join(fmt.Errorf("find the cgroup of process %d", pid), err)
	}
	if i := slices.IndexFunc(groups, func(g procfs.Cgroup) bool { return slices.Contains(g.Controllers, controller) }); i >= 0 {
		return filepath.Join(root, controller, groups[i].Path), true, nil
	}
	return filepath.Join(root, groups[len(groups)-1].Path), false, nil
}

// readWorkingSet subtracts a field of memory.stat from the usage of a cgroup.
func readWorkingSet(dir, usageFile, inactiveField string) (int64, error) {
	usageText, usageErr := os.ReadFile(filepath.Join(dir, usageFile))
	stat, err := os.ReadFile(filepath.Join(dir, "memory.stat"))
	if err := errors.Join(usageErr, err); err != nil {
		return 0, fmt.Errorf("read a cgroup's memory: %w", err)
	}
	_, inactiveText, _ := strings.Cut(string(stat), "\n"+inactiveField+" ")
	var usage, inactive int64
	if _, err := fmt.Sscan(string(usageText)+" "+inactiveText, &usage, &inactive); err != nil {
		return 0, fmt.Errorf("parse the memory of %s: %w", dir, err)
	}
	return usage - inactive, nil
}
