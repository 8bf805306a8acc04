package inbound

import (
	"errors"
	"fmt"
	"time"

	"github.com/google/nftables"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/nft"
)

// createWithSets creates the table, and in it dynamic sets whose elements expire. It encodes the transaction itself, because
// the library cannot set the interval of a set's garbage collection.
func (t table) createWithSets(c conn, sets []nftables.Set, collectInterval time.Duration) error {
	var errs []error
	create := func(kind netlink.HeaderType, encode func(*netlink.AttributeEncoder)) netlink.Message {
		message, err := nft.BuildMessage(kind, netlink.Acknowledge|netlink.Create, encode)
		errs = append(errs, err)
		return message
	}
	batch := []netlink.Message{create(unix.NFT_MSG_NEWTABLE, func(e *netlink.AttributeEncoder) { e.String(unix.NFTA_TABLE_NAME, t.name) })}
	for i, set := range sets {
		batch = append(batch, create(unix.NFT_MSG_NEWSET, func(e *netlink.AttributeEncoder) {
			e.String(unix.NFTA_SET_TABLE, t.name)
			e.String(unix.NFTA_SET_NAME, set.Name)
			e.Uint32(unix.NFTA_SET_ID, uint32(i+1))
			e.Uint32(unix.NFTA_SET_FLAGS, unix.NFT_SET_TIMEOUT|unix.NFT_SET_EVAL)
			e.Uint32(unix.NFTA_SET_KEY_TYPE, set.KeyType.GetNFTMagic())
			e.Uint32(unix.NFTA_SET_KEY_LEN, set.KeyType.Bytes)
			e.Uint64(unix.NFTA_SET_TIMEOUT, uint64(set.Timeout.Milliseconds()))
			e.Uint32(unix.NFTA_SET_GC_INTERVAL, uint32(collectInterval.Milliseconds()))
			e.Nested(unix.NFTA_SET_DESC, func(e *netlink.AttributeEncoder) error {
				e.Uint32(unix.NFTA_SET_DESC_SIZE, set.Size)
				return nil
			})
		}))
	}
	err := errors.Join(errs...)
	if err == nil {
		_, err = c.socket.SendMessages(nft.BuildBatch(batch...))
	}
	for i := 0; i < len(batch) && err == nil; i++ { // the kernel acknowledges each message inside the batch
		_, err = c.socket.Receive()
	}
	if err != nil {
		return fmt.Errorf("create the sets of table inet %s: %w", t.name, nft.ReplaceNotExist(err, nft.ErrNoObject))
	}
	return nil
}
