package inbound

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/google/nftables/expr"
	"github.com/google/nftables/userdata"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// commentProbes is the comment of the rule that admits a token.
const commentProbes = "probes"

// ReadToken returns the token of the filter in the namespace at path, or 0 if there is none.
func ReadToken(path string) (token uint64, err error) {
	c, err := dialPod(path)
	if err == nil {
		token, err = readToken(c)
		err = errors.Join(err, c.CloseLasting())
	}
	if err != nil {
		return 0, fmt.Errorf("read the probe token in %s: %w", path, err)
	}
	return token, nil
}

// readToken decodes only the token's rule. Rejected: GetRules, which fails for a rule that matches the dialed port.
func readToken(c conn) (uint64, error) {
	messages, err := table{name: PodTable}.dumpRules(c, chainDecide)
	if err != nil {
		return 0, err
	}
	for _, m := range messages {
		r, err := parseRule(m.Data)
		if err != nil {
			return 0, err
		}
		if comment, _ := userdata.GetString(r.UserData, userdata.TypeComment); strings.HasPrefix(comment, commentProbes+" ") {
			return parseToken(m.Data)
		}
	}
	return 0, nil
}

// parseToken is the reverse of matchToken. It returns 0 for a rule with other expressions.
func parseToken(message []byte) (uint64, error) {
	d, err := newDecoder(message)
	if err != nil {
		return 0, err
	}
	var compared []byte
	for d.Next() {
		if d.Type() == unix.NFTA_RULE_EXPRESSIONS {
			d.Nested(func(list *netlink.AttributeDecoder) error {
				for list.Next() {
					list.Nested(func(e *netlink.AttributeDecoder) error {
						data, err := parseComparison(e)
						compared = append(compared, data...)
						return err
					})
				}
				return nil
			})
		}
	}
	if len(compared) != 7 { // the protocol and the token
		return 0, d.Err()
	}
	return binary.BigEndian.Uint64(slices.Concat([]byte{0, 0}, compared[1:])), d.Err()
}

// parseComparison returns the value of an expression that is a comparison, and nil for any other.
func parseComparison(d *netlink.AttributeDecoder) ([]byte, error) {
	for isComparison := false; d.Next(); {
		switch {
		case d.Type() == unix.NFTA_EXPR_NAME:
			isComparison = d.String() == "cmp"
		case d.Type() == unix.NFTA_EXPR_DATA && isComparison:
			var c expr.Cmp
			err := expr.Unmarshal(unix.NFPROTO_INET, d.Bytes(), &c)
			return c.Data, err
		}
	}
	return nil, nil
}
