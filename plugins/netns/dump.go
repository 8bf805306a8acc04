package netns

import (
	"errors"

	"github.com/vishvananda/netlink"
)

// dumpAttempts limits how many times Dump reads a list that keeps changing.
const dumpAttempts = 10

// Dump returns a list from the kernel. If the list changes while it is read, the result can lack unchanged entries,
// so Dump reads it again.
//
// If the list keeps changing, Dump returns an error. Rejected: the CNI plugins' package netlinksafe, which returns
// the incomplete list instead. A pod could then appear to have lost its address.
func Dump[T any](list func() ([]T, error)) ([]T, error) {
	out, err := list()
	for i := 1; i < dumpAttempts && errors.Is(err, netlink.ErrDumpInterrupted); i++ {
		out, err = list()
	}
	return out, err
}
