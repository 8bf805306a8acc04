package measure

import (
	"errors"
	"fmt"
	"os"
	"runtime"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// PinToOneCore moves this process and the other processes to the same core, where they share caches and clock speed
// and need no interrupt to wake each other. restore releases only this process.
func PinToOneCore(others ...int) (restore func() error, err error) {
	var allowed, one unix.CPUSet
	if err := unix.SchedGetaffinity(0, &allowed); err != nil {
		return nil, fmt.Errorf("read the CPU affinity: %w", err)
	}
	for core := 0; one.Count() == 0; core++ {
		if allowed.IsSet(core) {
			one.Set(core)
		}
	}
	runtime.GOMAXPROCS(1)
	restore = func() error {
		defer runtime.SetDefaultGOMAXPROCS()
		return setAffinity(os.Getpid(), allowed)
	}
	for _, pid := range append([]int{os.Getpid()}, others...) {
		if err := setAffinity(pid, one); err != nil {
			return nil, errors.Join(err, restore())
		}
	}
	return restore, nil
}

// setAffinity repeats until it finds no new thread, because a thread inherits the affinity that its creator has.
func setAffinity(pid int, cores unix.CPUSet) error {
	done := make(map[int]bool)
	for known := -1; known < len(done); {
		known = len(done)
		threads, err := procfs.AllThreads(pid)
		if err != nil {
			return fmt.Errorf("list the threads of process %d: %w", pid, err)
		}
		for _, thread := range threads {
			if err := unix.SchedSetaffinity(thread.PID, &cores); err != nil && !errors.Is(err, unix.ESRCH) {
				return fmt.Errorf("set the CPU affinity of process %d: %w", pid, err)
			}
			done[thread.PID] = true
		}
	}
	return nil
}
