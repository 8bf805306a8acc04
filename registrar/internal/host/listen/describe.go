package listen

import (
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/portolan-mesh/portolan/api/port"
)

// The limits of Describe, whose result must fit into an event.
const (
	maxDescribedPorts = 8
	maxDescribedAddrs = 2
)

// Describe lists the ports of a pod's applications, in a form that can follow "listens on", such as
// "3000, 6060 (only on 127.0.0.1)". It shows the addresses of each port that is not reachable at any of own. The
// snapshot must be a whole table.
func (s Snapshot) Describe(own ...netip.Addr) string {
	var numbers []uint16
	reserved := append(port.Uncallable(), port.ServicesMarked)
	for _, x := range s.sockets {
		isOutbound := port.Mesh(x.addr.Port()) && x.addr.Addr().IsLoopback()
		if !slices.Contains(reserved, x.addr.Port()) && !isOutbound && !x.isTap() {
			numbers = append(numbers, x.addr.Port())
		}
	}
	numbers = slices.Compact(numbers)
	if len(numbers) == 0 {
		return "no TCP port"
	}
	return joinFirst(numbers, maxDescribedPorts, func(number uint16) string {
		if slices.ContainsFunc(own, func(a netip.Addr) bool { return s.Reaches(netip.AddrPortFrom(a, number)) }) {
			return strconv.Itoa(int(number))
		}
		return fmt.Sprintf("%d (only on %s)", number, joinFirst(s.Addrs(number), maxDescribedAddrs, netip.Addr.String))
	})
}

// joinFirst formats at most limit values, and counts the rest.
func joinFirst[T any](values []T, limit int, format func(T) string) string {
	var texts []string
	for _, v := range values[:min(len(values), limit)] {
		texts = append(texts, format(v))
	}
	text := strings.Join(texts, ", ")
	if len(values) > limit {
		text += fmt.Sprintf(" and %d more", len(values)-limit)
	}
	return text
}
