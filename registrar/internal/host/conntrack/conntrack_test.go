package conntrack

import (
	"bytes"
	"testing"

	"github.com/mdlayher/netlink"
)

// Arbitrary messages never cause a panic, and addresses always come from the message.
func FuzzParseFlow(f *testing.F) {
	nest := func(kind uint16, data []byte) []byte {
		b, _ := netlink.MarshalAttributes([]netlink.Attribute{{Type: kind | netlink.Nested, Data: data}})
		return b
	}
	header := make([]byte, sizeOfHeader)
	f.Add(header[:1])
	f.Add(append(header, nest(ctTupleOriginal, nest(ctTupleIP, nest(ctSource4, []byte{10, 0, 0, 1})))...))
	f.Add(append(header, nest(ctTupleReply, nest(ctTupleProtocol, nest(ctSourcePort, []byte{1})))...))
	f.Add(append(header, nest(ctProtocolInfo, nest(ctInfoTCP, nest(ctFlagsOriginal, nil)))...))
	f.Fuzz(func(t *testing.T, message []byte) {
		if got, _ := ParseFlow(message); !bytes.Contains(message, got.Original.From.Addr().AsSlice()) {
			t.Errorf("%x: got %+v", message, got)
		}
	})
}
