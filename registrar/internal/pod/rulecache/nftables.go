package rulecache

import (
	"encoding/binary"
	"errors"
	"hash/maphash"
	"syscall"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/capture"
)

// maxDatagram is the most that the kernel puts into one datagram of a dump.
const maxDatagram = 32 << 10

var errMalformed = errors.New("unexpected response from nftables")

// nftablesSocket reads a network namespace's nftables without decoding them. The kernel responds during the system calls, so
// nothing has to wait.
//
// Rejected: notifications, as for routes. One subscriber makes the kernel build them in all namespaces, also for kube-proxy.
type nftablesSocket int

// openNftablesSocket opens a socket in the calling thread's namespace.
func openNftablesSocket() (nftablesSocket, error) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_NETFILTER)
	return nftablesSocket(fd), err
}

// readGeneration returns the number that each transaction increases. Packets do not change it, even if they add elements.
func (s nftablesSocket) readGeneration() (uint32, error) {
	if err := s.send(unix.NFT_MSG_GETGEN, 0); err != nil {
		return 0, err
	}
	var buffer [256]byte
	messages, err := s.receive(buffer[:])
	if err != nil {
		return 0, err
	}
	return parseGeneration(messages)
}

func parseGeneration(messages []syscall.NetlinkMessage) (uint32, error) {
	const value = nl.SizeofNfgenmsg + unix.SizeofNlAttr // of the first attribute
	if len(messages) != 1 || messages[0].Header.Type != unix.NFNL_SUBSYS_NFTABLES<<8|unix.NFT_MSG_NEWGEN {
		return 0, errMalformed
	}
	data := messages[0].Data
	if len(data) < value+4 || binary.NativeEndian.Uint16(data[value-2:]) != unix.NFTA_GEN_ID {
		return 0, errMalformed
	}
	return binary.BigEndian.Uint32(data[value:]), nil
}

// readDigest returns a hash of what Cache.Ensure lets a verification read in nftables, and the size of that in bytes.
func (s nftablesSocket) readDigest(seed maphash.Seed) (digest uint64, size int, err error) {
	var hash maphash.Hash
	hash.SetSeed(seed)
	buffer := make([]byte, maxDatagram)
	dump := func(kind int, names ...string) {
		if err == nil {
			err = s.send(kind, unix.NLM_F_DUMP, names...)
		}
		if err == nil {
			err = s.receiveDump(buffer, func(object []byte) {
				_, _ = hash.Write(object) // never fails
				size += len(object)
			})
		}
	}
	dump(unix.NFT_MSG_GETTABLE)
	dump(unix.NFT_MSG_GETCHAIN)
	dump(unix.NFT_MSG_GETRULE)
	dump(unix.NFT_MSG_GETSET, capture.Table)
	dump(unix.NFT_MSG_GETSETELEM, capture.Table, capture.PortSetName(true))
	dump(unix.NFT_MSG_GETSETELEM, capture.Table, capture.PortSetName(false))
	return hash.Sum64(), size, err
}

// receiveDump passes the attributes of each object to add. A missing table or set has no objects.
func (s nftablesSocket) receiveDump(buffer []byte, add func(object []byte)) error {
	for {
		messages, err := s.receive(buffer)
		if err != nil {
			return err
		}
		for _, m := range messages {
			if len(m.Data) < nl.SizeofNfgenmsg { // an error code has the same size
				return errMalformed
			}
			if m.Header.Type != unix.NLMSG_DONE && m.Header.Type != unix.NLMSG_ERROR {
				add(m.Data[nl.SizeofNfgenmsg:]) // the header contains the generation
				continue
			}
			if errno := unix.Errno(-binary.NativeEndian.Uint32(m.Data)); errno != 0 && errno != unix.ENOENT {
				return errno
			}
			return nil
		}
	}
}

// send sends a request about the family inet. names are its first attributes, which are a table and then a set.
func (s nftablesSocket) send(kind, flags int, names ...string) error {
	request := nl.NetlinkRequest{
		Type: uint16(unix.NFNL_SUBSYS_NFTABLES<<8 | kind), Flags: uint16(unix.NLM_F_REQUEST | flags),
	}
	request.AddData(&nl.Nfgenmsg{NfgenFamily: unix.NFPROTO_INET})
	for i, name := range names {
		request.AddData(nl.NewRtAttr(i+1, nl.ZeroTerminated(name)))
	}
	_, err := unix.Write(int(s), request.Serialize())
	return err
}

// receive returns the messages of the next datagram, which refer to buffer.
func (s nftablesSocket) receive(buffer []byte) ([]syscall.NetlinkMessage, error) {
	n, _, err := unix.Recvfrom(int(s), buffer, unix.MSG_TRUNC)
	if err != nil {
		return nil, err
	}
	if n > len(buffer) {
		return nil, errMalformed
	}
	return syscall.ParseNetlinkMessage(buffer[:n])
}
