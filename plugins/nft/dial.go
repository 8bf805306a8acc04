package nft

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/google/nftables"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

const (
	// connTimeout limits all exchanges of a connection together. The largest configuration needs up to a second of
	// CPU time, which can take much longer on a busy machine. It applies only to writes: the kernel has answered when a write
	// returns, and after a read deadline the library would try forever to read that answer.
	connTimeout = time.Minute
	// bufferLimit is the limit of a connection's send and receive buffers. The kernel echoes every new rule of a
	// transaction, and rejects a transaction that is larger than the send buffer.
	bufferLimit = 64 << 20
)

// Dial opens a connection to the nftables of the calling thread's namespace. It holds one socket until CloseLasting.
// Dial also returns that socket, for the messages that the library cannot encode.
func Dial() (*nftables.Conn, *netlink.Conn, error) {
	var socket *netlink.Conn
	conn, err := nftables.New(nftables.AsLasting(), nftables.WithSockOptions(func(c *netlink.Conn) error {
		socket = c
		return errors.Join(c.SetReadBuffer(bufferLimit), c.SetWriteBuffer(bufferLimit), c.SetWriteDeadline(time.Now().Add(connTimeout)))
	}))
	if err != nil {
		return nil, nil, fmt.Errorf("open nftables: %w", err)
	}
	return conn, socket, nil
}

// BuildMessage returns a request about the family inet, for the socket that Dial returns.
func BuildMessage(kind netlink.HeaderType, flags netlink.HeaderFlags, encode func(*netlink.AttributeEncoder)) (netlink.Message, error) {
	encoder := netlink.NewAttributeEncoder()
	encoder.ByteOrder = binary.BigEndian
	encode(encoder)
	attributes, err := encoder.Encode()
	return netlink.Message{
		Header: netlink.Header{Type: unix.NFNL_SUBSYS_NFTABLES<<8 | kind, Flags: netlink.Request | flags},
		Data:   append([]byte{unix.NFPROTO_INET, unix.NFNETLINK_V0, 0, 0}, attributes...),
	}, err
}

// BuildBatch returns the messages as one transaction.
func BuildBatch(messages ...netlink.Message) []netlink.Message {
	data := []byte{unix.NFPROTO_UNSPEC, unix.NFNETLINK_V0, 0, unix.NFNL_SUBSYS_NFTABLES}
	begin := netlink.Message{Header: netlink.Header{Type: unix.NFNL_MSG_BATCH_BEGIN, Flags: netlink.Request}, Data: data}
	end := netlink.Message{Header: netlink.Header{Type: unix.NFNL_MSG_BATCH_END, Flags: netlink.Request}, Data: data}
	return append(append([]netlink.Message{begin}, messages...), end)
}
