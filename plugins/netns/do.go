// Package netns runs functions in the network namespaces of pods.
package netns

import (
	"errors"
	"fmt"
	"io/fs"
	"runtime"
	"sync"

	"github.com/containernetworking/plugins/pkg/ns"
	nshandle "github.com/vishvananda/netns"
)

// ErrGone reports that nothing is at the path of a network namespace. It is an
// fs.ErrNotExist.
var ErrGone = fmt.Errorf("it is gone: %w", fs.ErrNotExist)

// Do runs fn inside the namespace at path, on a dedicated thread. A thread that cannot leave the namespace again is
// not reused. fn must not start goroutines that need the namespace.
func Do(path string, fn func() error) error {
	namespace, err := ns.GetNS(path)
	if _, gone := errors.AsType[ns.NSPathNotExistErr](err); gone {
		err = ErrGone
	}
	if err != nil {
		return fmt.Errorf("enter network namespace %s: %w", path, err)
	}
	defer func() { _ = namespace.Close() }()
	var thread sync.WaitGroup
	thread.Go(func() { err = runInside(namespace, fn) })
	thread.Wait()
	return err
}

// runInside moves the calling goroutine's thread into the namespace and back. If it cannot return, the thread stays
// locked, and so ends with the goroutine. ns.NetNS.Do works alike, but checks and opens the current namespace twice,
// which costs more than opening a socket.
func runInside(namespace ns.NetNS, fn func() error) error {
	runtime.LockOSThread()
	home, err := nshandle.GetFromPath("/proc/thread-self/ns/net")
	if err != nil {
		runtime.UnlockOSThread()
		return fmt.Errorf("open the current network namespace: %w", err)
	}
	defer func() {
		if nshandle.Set(home) == nil {
			runtime.UnlockOSThread()
		}
		_ = home.Close()
	}()
	if err := namespace.Set(); err != nil {
		return fmt.Errorf("enter network namespace %s: %w", namespace.Path(), err)
	}
	return fn()
}

// Open runs open inside the namespace at path and returns the socket that it opened, which stays in that namespace.
// Use the socket outside of Do: the netlink library starts a goroutine for each message, and waiting for it costs
// two thread switches, because Do's goroutine is locked to its thread.
func Open[T any](path string, open func() (T, error)) (T, error) {
	var socket T
	err := Do(path, func() (err error) {
		socket, err = open()
		return err
	})
	return socket, err
}
