package node

import (
	"fmt"
	"os"
	"strconv"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/scripts/harness/node"
)

// countSocketsIn returns how many sockets of a process belong to a network namespace, and so keep it alive.
func countSocketsIn(t *testing.T, p *node.Process, netns os.FileInfo) (count int) {
	t.Helper()
	process, err := unix.PidfdOpen(p.Pid(), 0)
	must(t, err)
	defer unix.Close(process)
	files, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", p.Pid()))
	must(t, err)
	for _, file := range files {
		number, _ := strconv.Atoi(file.Name())
		socket, err := unix.PidfdGetfd(process, number, 0)
		if err != nil { // it has been closed
			continue
		}
		fd, err := unix.IoctlRetInt(socket, unix.SIOCGSKNS)
		must(t, unix.Close(socket))
		if err != nil { // not a socket
			continue
		}
		namespace := os.NewFile(uintptr(fd), "netns")
		info, err := namespace.Stat()
		must(t, err)
		must(t, namespace.Close())
		if os.SameFile(info, netns) {
			count++
		}
	}
	return count
}
