package inbound

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/containernetworking/plugins/pkg/ns"
	"golang.org/x/sys/unix"
)

const (
	// checkPort is the port that CheckProbe dials. No application can listen on it.
	checkPort = 0
	// checkTimeout allows for one retransmission of the SYN.
	checkTimeout = 3 * time.Second
)

// Probe programs all tables in a temporary network namespace, to find out whether the kernel supports them. It leaves
// nothing behind.
func Probe() error {
	temporary, err := ns.TempNetNS()
	if err != nil {
		return fmt.Errorf("create a network namespace for the kernel probe: %w", err)
	}
	defer func() { _ = temporary.Close() }()
	tables := []table{Filter{Token: 1}.buildTable(), buildBlockTable(), Tokens{netip.IPv6Loopback(): 1}.buildTable()}
	err = temporary.Do(func(ns.NetNS) error {
		for _, t := range tables {
			c, err := dialNode()
			if err == nil {
				err = applyAndClose(c, t)
			}
			if err != nil {
				return err
			}
		}
		_, err := listFlows("/proc/thread-self/ns/net")
		return err
	})
	if err != nil {
		return fmt.Errorf("access rules need the kernel options NFT_CT, NFT_REJECT_INET, NF_CONNTRACK_MARK and NF_CT_NETLINK, "+
			"and on older kernels NFT_COUNTER and NFT_OBJREF: %w", err)
	}
	return nil
}

// CheckProbe proves that a SYN from root in the calling thread's network namespace reaches a pod's filter with the
// right token. path is the pod's namespace, and to is one of its addresses. The SYN reaches no application and is not
// counted as plaintext. The proof does not depend on the pod's rule.
func CheckProbe(ctx context.Context, path string, to netip.Addr) error {
	if err := checkProbe(ctx, path, to.Unmap()); err != nil {
		return fmt.Errorf("send a test probe to %s: %w", to, err)
	}
	return nil
}

func checkProbe(ctx context.Context, path string, to netip.Addr) error {
	if !to.IsValid() {
		return errors.New("pass one of the pod's addresses")
	}
	c, err := dialPod(path)
	if err != nil {
		return err
	}
	defer func() { _ = c.CloseLasting() }()
	before, err := table{name: PodTable}.readCounters(c)
	if err != nil {
		return err
	}
	dialer := net.Dialer{Timeout: checkTimeout}
	client, dialErr := dialer.DialTCP(ctx, "tcp", netip.AddrPort{}, netip.AddrPortFrom(to, checkPort))
	if dialErr == nil {
		_ = client.Close()
	}
	after, err := table{name: PodTable}.readCounters(c)
	switch counter := nameCheckCounter(to.Is4()); {
	case err != nil:
		return err
	case dialErr != nil && !errors.Is(dialErr, unix.ECONNREFUSED):
		return fmt.Errorf("the pod did not respond: %w", dialErr)
	case after[counter] <= before[counter]:
		return errors.New("it did not arrive with the pod's token")
	}
	return nil
}

// nameCheckCounter returns the name of the counter for the SYNs to checkPort that have the token.
func nameCheckCounter(v4 bool) string {
	if v4 {
		return "checks4"
	}
	return "checks6"
}
