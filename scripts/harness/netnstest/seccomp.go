package netnstest

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	offsetCall, offsetThirdArgument = 0, 32 // in struct seccomp_data, on a little-endian machine
	load, jumpIfEqual               = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K
)

// notification is struct seccomp_notif.
type notification struct {
	id                 uint64
	pid, flags         uint32
	call, architecture uint32
	instruction        uint64
	args               [6]uint64
}

// decision is struct seccomp_notif_resp.
type decision struct {
	id    uint64
	value int64
	errno int32
	flags uint32
}

// callFilter makes some system calls of one thread fail.
type callFilter struct {
	// selects falls through for the calls that refuses decides, and skips one more instruction for the others. A seccomp
	// filter cannot read a request itself.
	selects []unix.SockFilter
	refuses func(notification) bool
	errno   unix.Errno
}

// runFiltered calls fn on a new thread that has the filter.
func runFiltered(tb testing.TB, f callFilter, fn func() error) {
	tb.Helper()
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread() // never unlocked, so that the filtered thread exits
		listener, err := f.install()
		if err == nil {
			go f.supervise(listener)
			err = fn()
		}
		done <- err
	}()
	if err := <-done; err != nil {
		tb.Fatal(err)
	}
}

// install makes the calling thread's selected calls wait for a decision.
func (f callFilter) install() (listener int, err error) {
	filter := slices.Concat(f.selects, []unix.SockFilter{
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_USER_NOTIF},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW},
	})
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	fd, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, unix.SECCOMP_FILTER_FLAG_NEW_LISTENER, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return 0, fmt.Errorf("install a seccomp filter: %w", errno)
	}
	return int(fd), nil
}

// supervise decides the filter's calls until its last thread has exited.
func (f callFilter) supervise(listener int) {
	defer func() { _ = unix.Close(listener) }()
	ioctl := func(request uintptr, argument unsafe.Pointer) bool {
		_, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(listener), request, uintptr(argument))
		return errno == 0
	}
	for {
		ready := []unix.PollFd{{Fd: int32(listener), Events: unix.POLLIN}}
		if _, err := unix.Poll(ready, -1); errors.Is(err, unix.EINTR) {
			continue
		}
		if ready[0].Revents&unix.POLLIN == 0 {
			return
		}
		var n notification
		if !ioctl(unix.SECCOMP_IOCTL_NOTIF_RECV, unsafe.Pointer(&n)) {
			continue // a signal has interrupted the call, which the kernel restarts
		}
		d := decision{id: n.id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
		if f.refuses(n) {
			d = decision{id: n.id, errno: -int32(f.errno)}
		}
		ioctl(unix.SECCOMP_IOCTL_NOTIF_SEND, unsafe.Pointer(&d))
	}
}

// readMemory returns the caller's memory at an address, or zeros if it cannot be read.
func (n notification) readMemory(address uint64, size int) []byte {
	data := make([]byte, size)
	local := unix.Iovec{Base: unsafe.SliceData(data)}
	local.SetLen(size)
	_, _ = unix.ProcessVMReadv(int(n.pid), []unix.Iovec{local}, []unix.RemoteIovec{{Base: uintptr(address), Len: size}}, 0)
	return data
}
