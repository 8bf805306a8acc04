// Package nft holds code shared by the packages that use nftables in a pod's namespace.
package nft

import (
	"time"

	"github.com/google/nftables"
)

// closeDelay is longer than the grace period after which the kernel frees what a transaction
// deleted, some tens of milliseconds on a busy machine.
const closeDelay = time.Second

// CloseLate closes the connection after a second. If a socket is closed while the kernel still has deleted objects
// to free, the close waits for that and holds the namespace's nftables lock. That would also delay the runtime,
// which deletes the pod's interface after DEL. The delay matters only in long-running processes; the kernel closes
// the connections of a process that exits.
func CloseLate(conn *nftables.Conn) {
	time.AfterFunc(closeDelay, func() { _ = conn.CloseLasting() })
}
