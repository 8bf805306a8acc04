package capture

import (
	"fmt"
	"net"

	"github.com/vishvananda/netlink"

	"github.com/portolan-mesh/portolan/plugins/netns"
	"github.com/portolan-mesh/portolan/plugins/nft"
)

// RestoreLoopback brings the loopback interface of the namespace at path up again, if it is down. The connections between
// an application and Envoy need it, and containerd brings it down before it calls the other plugins' DEL.
func RestoreLoopback(path string) error {
	h, err := netns.Open(path, openRoutes)
	if err == nil {
		defer h.Close()
		err = restoreLoopback(h)
	}
	if err != nil {
		return fmt.Errorf("bring the loopback interface up in %s: %w", path, err)
	}
	return nil
}

func restoreLoopback(h *netlink.Handle) error {
	link, err := h.LinkByIndex(nft.LoopbackIndex)
	if err != nil || link.Attrs().Flags&net.FlagUp != 0 {
		return err
	}
	if err := h.LinkSetUp(link); err != nil {
		return err
	}
	// The kernel keeps the local IPv4 routes of an interface that is down, but deletes the IPv6 routes.
	found, err := hasReplyRule(h, netlink.FAMILY_V6)
	if found {
		return h.RouteReplace(replyRoute(netlink.FAMILY_V6))
	}
	return err
}
