package programtest

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// FreezeThread stops only the first thread of a process that has this name, until the process exits.
func FreezeThread(tb testing.TB, pid int, name string) {
	tb.Helper()
	tid := findThread(tb, pid, name)
	frozen := make(chan error, 1)
	go func() {
		runtime.LockOSThread() // the tracer is a thread, which exits with this goroutine
		err := unix.PtraceSeize(tid)
		if err == nil {
			err = unix.PtraceInterrupt(tid)
		}
		frozen <- err
		// The process's parent learns of its exit only after the tracer has collected the thread.
		for status := unix.WaitStatus(0); err == nil || errors.Is(err, unix.EINTR); {
			if _, err = unix.Wait4(tid, &status, unix.WALL, nil); err == nil && !status.Stopped() {
				return
			}
		}
	}()
	if err := <-frozen; err != nil {
		tb.Fatalf("freeze the thread %s of process %d: %v", name, pid, err)
	}
}

func findThread(tb testing.TB, pid int, name string) (tid int) {
	tb.Helper()
	paths, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/comm", pid)) // the pattern is valid
	for _, path := range paths {
		if text, _ := os.ReadFile(path); strings.TrimSpace(string(text)) == name {
			tid, _ = strconv.Atoi(filepath.Base(filepath.Dir(path)))
			return tid
		}
	}
	tb.Fatalf("process %d has no thread %s", pid, name)
	return 0
}
