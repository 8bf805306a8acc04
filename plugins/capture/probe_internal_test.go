package capture

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/google/nftables"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// fakeKernel accepts nftables transactions, except those that contain the bytes in lacks. It rejects those with
// ENOENT, like a kernel without the module.
type fakeKernel struct {
	lacks []byte
	table bool // our table is there
}

func (k *fakeKernel) dial() (*nftables.Conn, error) {
	return nftables.New(nftables.AsLasting(), nftables.WithTestDial(k.handleRequest))
}

func (k *fakeKernel) handleRequest(req []netlink.Message) ([]netlink.Message, error) {
	const subsystem = unix.NFNL_SUBSYS_NFTABLES << 8
	if len(req) == 1 && req[0].Header.Type == subsystem|unix.NFT_MSG_GETTABLE && k.table {
		name, err := netlink.MarshalAttributes([]netlink.Attribute{{Type: unix.NFTA_TABLE_NAME, Data: []byte(Table + "\x00")}})
		if err != nil {
			return nil, err
		}
		answer := req[0]
		answer.Header.Type = subsystem | unix.NFT_MSG_NEWTABLE
		answer.Header.Flags = 0
		answer.Data = append([]byte{unix.NFPROTO_INET, 0, 0, 0}, name...)
		return []netlink.Message{answer}, nil
	}
	for _, m := range req {
		if bytes.Contains(m.Data, k.lacks) {
			return nil, unix.ENOENT
		}
	}
	for _, m := range req {
		if m.Header.Type == subsystem|unix.NFT_MSG_NEWTABLE {
			k.table = true
		}
		if m.Header.Type == subsystem|unix.NFT_MSG_DELTABLE {
			k.table = false
		}
	}
	return nil, io.EOF // no more to read: every message is acknowledged
}

// The probe reports the missing feature, the kernel's error and the fix, and leaves no table behind.
func TestProbeNamesFeature(t *testing.T) {
	t.Parallel()
	for lacks, want := range map[string]string{
		"redir\x00":         "nft redirect",
		"notrack\x00":       "nft notrack",
		"nat\x00":           "nft NAT chains in inet tables",
		"raw_output\x00":    "nft chains with raw priority",
		"meta\x00":          "nft meta expressions",
		"payload\x00":       "nft payload expressions",
		"tcp_ports6\x00":    "nft sets of (address . port)",
		"alive\x00":         "nft sets with a timeout",
		"portolan\x00":      "nft inet tables",
		"by annotation\x00": "the nft rules of the capture",
	} {
		t.Run(want, func(t *testing.T) {
			k := &fakeKernel{lacks: []byte(lacks)}
			err := probeKernel(k.dial)
			feature, ok := errors.AsType[*FeatureError](err)
			if !ok || feature.Feature != want || !errors.Is(err, unix.ENOENT) {
				t.Fatalf("probe = %v, want a *FeatureError about %q", err, want)
			}
			if !strings.HasPrefix(feature.Error(), "kernel lacks "+want+": ") {
				t.Errorf("message = %q", feature)
			}
			if k.table {
				t.Error("a table is left")
			}
		})
	}
	k := &fakeKernel{lacks: []byte("nothing like this")}
	if err := probeKernel(k.dial); err != nil {
		t.Errorf("probe of a kernel that has everything: %v", err)
	}
}

// The probe for Kubernetes Services names the missing kernel option.
func TestProbeServicesNamesOption(t *testing.T) {
	t.Parallel()
	for lacks, want := range map[string]string{
		"match\x00":       "CONFIG_NETFILTER_XT_MATCH_BPF",
		"\x01\x00ct\x00":  "CONFIG_NF_CONNTRACK_MARK",
		"source_port\x00": "CONFIG_NFT_NAT",
	} {
		k := &fakeKernel{lacks: []byte(lacks)}
		err := sockets{}.probeServices(k.dial, Config{ServiceReplies: true, ServicePrograms: "/programs-"})
		if feature, ok := errors.AsType[*FeatureError](err); !ok || !strings.Contains(feature.Error(), want) {
			t.Errorf("probe = %v, want a *FeatureError about %s", err, want)
		}
	}
}

// This kernel has everything, and the probe leaves no descriptor and no change
// in the caller's namespace.
func TestProbe(t *testing.T) {
	t.Parallel()
	for range 3 {
		if err := Probe(); err != nil {
			t.Fatal(err)
		}
	}
	c, err := dialNftables()
	if err != nil {
		t.Fatal(err)
	}
	tables, err := c.ListTables()
	if err := errors.Join(err, c.CloseLasting()); err != nil || len(tables) != 0 {
		t.Errorf("tables of the caller's namespace: %v, %v", tables, err)
	}
}

// The difference of two sorted lists is what is new and what is gone, so that an
// element that stays is never deleted.
func TestDifference(t *testing.T) {
	t.Parallel()
	list := func(text string) []string { return strings.Fields(text) }
	for _, tc := range []struct{ name, have, want, added, removed string }{
		{"equal", "1 2 3", "1 2 3", "", ""},
		{"empty", "", "", "", ""},
		{"all new", "", "1 2", "1 2", ""},
		{"all gone", "1 2", "", "", "1 2"},
		{"both ends and middle", "2 3 5", "1 3 4 6", "1 4 6", "2 5"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			added, removed := diffPorts(tcpPorts(t, list(tc.have)), tcpPorts(t, list(tc.want)))
			if got := formatPorts(added); got != tc.added {
				t.Errorf("added %q, want %q", got, tc.added)
			}
			if got := formatPorts(removed); got != tc.removed {
				t.Errorf("removed %q, want %q", got, tc.removed)
			}
		})
	}
}
