package inbound

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/google/nftables"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/netns"
	"github.com/portolan-mesh/portolan/plugins/nft"
)

// sizeOfHeader is the size of struct nfgenmsg, with which every netfilter message starts.
const sizeOfHeader = 4

// conn is a connection to the netfilter of one network namespace.
type conn struct {
	*nftables.Conn
	socket *netlink.Conn
}

// dialPod connects to the namespace at path.
func dialPod(path string) (conn, error) { return netns.Open(path, dialNode) }

// dialNode connects to the calling thread's namespace.
func dialNode() (conn, error) {
	c, socket, err := nft.Dial()
	return conn{c, socket}, err
}

func (c conn) dump(kind netlink.HeaderType, family byte, filter []netlink.Attribute) ([]netlink.Message, error) {
	attributes, err := netlink.MarshalAttributes(filter)
	if err != nil {
		return nil, err
	}
	return c.socket.Execute(netlink.Message{
		Header: netlink.Header{Type: kind, Flags: netlink.Request | netlink.Dump},
		Data:   append([]byte{family, unix.NFNETLINK_V0, 0, 0}, attributes...),
	})
}

func (c conn) listElements(set nftables.Set) ([]nftables.SetElement, error) {
	elements, err := c.GetSetElements(&set)
	if err != nil {
		return nil, fmt.Errorf("list set %s: %w", set.Name, nft.ReplaceNotExist(err, nft.ErrNoObject))
	}
	return elements, nil
}

// listRules returns a chain's rules without their expressions, or none if the chain does not exist. Rejected: GetRules,
// which spends milliseconds of every ADD on decoding the expressions.
func (t table) listRules(c conn, chainName string) ([]*nftables.Rule, error) {
	messages, err := t.dumpRules(c, chainName)
	if err != nil {
		return nil, err
	}
	rules := make([]*nftables.Rule, len(messages))
	for i, m := range messages {
		if rules[i], err = parseRule(m.Data); err != nil {
			return nil, fmt.Errorf("parse a rule of chain %s: %w", chainName, err)
		}
		rules[i].Table, rules[i].Chain = t.toTable(), &nftables.Chain{Name: chainName}
	}
	return rules, nil
}

func (t table) dumpRules(c conn, chainName string) ([]netlink.Message, error) {
	messages, err := c.dump(unix.NFNL_SUBSYS_NFTABLES<<8|unix.NFT_MSG_GETRULE, unix.NFPROTO_INET, []netlink.Attribute{
		{Type: unix.NFTA_RULE_TABLE, Data: []byte(t.name + "\x00")},
		{Type: unix.NFTA_RULE_CHAIN, Data: []byte(chainName + "\x00")},
	})
	if err != nil {
		return nil, fmt.Errorf("list rules of chain %s: %w", chainName, err)
	}
	return messages, nil
}

func parseRule(message []byte) (*nftables.Rule, error) {
	d, err := newDecoder(message)
	if err != nil {
		return nil, err
	}
	var r nftables.Rule
	for d.Next() {
		switch d.Type() {
		case unix.NFTA_RULE_HANDLE:
			r.Handle = d.Uint64()
		case unix.NFTA_RULE_USERDATA:
			r.UserData = d.Bytes()
		}
	}
	return &r, d.Err()
}

func newDecoder(message []byte) (*netlink.AttributeDecoder, error) {
	if len(message) < sizeOfHeader {
		return nil, errors.New("truncated header")
	}
	d, err := netlink.NewAttributeDecoder(message[sizeOfHeader:])
	if err == nil {
		d.ByteOrder = binary.BigEndian
	}
	return d, err
}
