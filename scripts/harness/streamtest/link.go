package streamtest

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/containernetworking/plugins/pkg/ns"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// Host is one end of a link.
type Host struct {
	// Netns is the path of its network namespace.
	Netns string
	// Addresses are addresses that it already has, one per family. Both ends list the families in the same order.
	Addresses []netip.Addr
}

// Delay routes the packets between two hosts over a new link with this delay in each direction, until the test finishes.
// The link consists of two tun devices, because not every kernel has netem. Connections over it use CUBIC, the default of
// most distributions, on which the sizes of their send buffers depend.
func Delay(tb testing.TB, a, b Host, delay time.Duration) {
	tb.Helper()
	first, second := a.openDevice(tb, b), b.openDevice(tb, a)
	go forward(first, second, delay)
	go forward(second, first, delay)
}

// openDevice creates a device with routes to the peer's addresses.
func (h Host) openDevice(tb testing.TB, peer Host) (device *os.File) {
	tb.Helper()
	if err := ns.WithNetNSPath(h.Netns, func(ns.NetNS) (err error) {
		var link netlink.Link
		if device, link, err = createTun(); err != nil {
			return err
		}
		tb.Cleanup(func() { _ = device.Close() })
		err = netlink.LinkSetUp(link)
		for i, to := range peer.Addresses {
			err = errors.Join(err, netlink.RouteAdd(&netlink.Route{
				LinkIndex: link.Attrs().Index, Congctl: "cubic", Src: h.Addresses[i].AsSlice(),
				Dst: &net.IPNet{IP: to.AsSlice(), Mask: net.CIDRMask(to.BitLen(), to.BitLen())},
			}))
		}
		return err
	}); err != nil {
		tb.Fatalf("add a link with a delay in %s: %v", h.Netns, err)
	}
	return device
}

// createTun creates a device that offloads checksums and segmentation, like a network card.
func createTun() (*os.File, netlink.Link, error) {
	request, err := unix.NewIfreq("delay%d")
	if err != nil {
		return nil, nil, err
	}
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI | unix.IFF_VNET_HDR)
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, nil, fmt.Errorf("open /dev/net/tun: %w", err)
	}
	err = errors.Join(unix.IoctlIfreq(fd, unix.TUNSETIFF, request), unix.IoctlSetInt(fd, unix.TUNSETOFFLOAD, unix.TUN_F_CSUM|unix.TUN_F_TSO4|unix.TUN_F_TSO6))
	link, linkErr := netlink.LinkByName(request.Name())
	if err := errors.Join(err, linkErr); err != nil {
		return nil, nil, errors.Join(err, unix.Close(fd))
	}
	return os.NewFile(uintptr(fd), request.Name()), link, nil
}

// forward copies packets until from is closed.
func forward(from, to *os.File, delay time.Duration) {
	type packet struct {
		due  time.Time
		data []byte
	}
	queue := make(chan packet, 4096)
	defer close(queue)
	go func() {
		for p := range queue {
			time.Sleep(time.Until(p.due))
			_, _ = to.Write(p.data) // a link may lose packets
		}
	}()
	for buffer := make([]byte, 128<<10); ; {
		n, err := from.Read(buffer)
		if err != nil {
			return
		}
		queue <- packet{time.Now().Add(delay), slices.Clone(buffer[:n])}
	}
}
