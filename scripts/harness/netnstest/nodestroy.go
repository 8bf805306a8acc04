package netnstest

import (
	"encoding/binary"
	"testing"

	"golang.org/x/sys/unix"
)

// A SOCK_DESTROY request is a netlink header followed by a struct inet_diag_req_v2.
const destroyRequestSize = unix.SizeofNlMsghdr + 56

// WithoutSocketDestroy calls fn as if the kernel had no INET_DIAG_DESTROY: each SOCK_DESTROY request of fn's goroutine,
// and of the processes that it starts, fails with EOPNOTSUPP. All other requests reach the kernel. fn must not call
// Fatal.
func WithoutSocketDestroy(tb testing.TB, fn func() error) {
	tb.Helper()
	runFiltered(tb, callFilter{
		selects: []unix.SockFilter{
			{Code: load, K: offsetCall},
			{Code: jumpIfEqual, K: unix.SYS_SENDTO, Jf: 3},
			{Code: load, K: offsetThirdArgument},
			{Code: jumpIfEqual, K: destroyRequestSize, Jf: 1},
		},
		refuses: notification.isDestroyRequest, errno: unix.EOPNOTSUPP,
	}, fn)
}

func (n notification) isDestroyRequest() bool {
	header := n.readMemory(n.args[1], unix.SizeofNlMsghdr)
	return binary.NativeEndian.Uint32(header) == destroyRequestSize && binary.NativeEndian.Uint16(header[4:]) == unix.SOCK_DESTROY
}
