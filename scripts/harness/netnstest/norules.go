package netnstest

import (
	"encoding/binary"
	"fmt"
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

// WithoutNodeRules calls fn as on an AKS node with eBPF host routing: each nftables transaction of fn's goroutine that
// adds a rule fails with EPERM, unless the goroutine has entered another network namespace. fn must not call Fatal.
func WithoutNodeRules(tb testing.TB, fn func() error) {
	tb.Helper()
	node, err := os.Readlink("/proc/thread-self/ns/net")
	if err != nil {
		tb.Fatal(err)
	}
	runFiltered(tb, callFilter{
		selects: []unix.SockFilter{{Code: load, K: offsetCall}, {Code: jumpIfEqual, K: unix.SYS_SENDMSG, Jf: 1}},
		refuses: func(n notification) bool {
			current, _ := os.Readlink(fmt.Sprintf("/proc/%d/ns/net", n.pid))
			return current == node && n.addsRule()
		},
		errno: unix.EPERM,
	}, fn)
}

// addsRule reports whether a call of sendmsg has an NFT_MSG_NEWRULE in its first buffer.
func (n notification) addsRule() bool {
	const offsetVector, offsetLength = 16, 8 // in struct msghdr and struct iovec, on a 64-bit machine
	readWord := func(address uint64) uint64 { return binary.NativeEndian.Uint64(n.readMemory(address, 8)) }
	vector := readWord(n.args[1] + offsetVector)
	for rest := n.readMemory(readWord(vector), int(readWord(vector+offsetLength))); len(rest) >= unix.SizeofNlMsghdr; {
		if binary.NativeEndian.Uint16(rest[4:]) == unix.NFNL_SUBSYS_NFTABLES<<8|unix.NFT_MSG_NEWRULE {
			return true
		}
		rest = rest[min(len(rest), max(unix.SizeofNlMsghdr, int(binary.NativeEndian.Uint32(rest)))):]
	}
	return false
}
