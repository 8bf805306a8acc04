package annotation

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/port"
)

// PortRange is the ports from First through Last.
type PortRange struct{ First, Last uint16 }

// Contains reports whether a port is in the range.
func (r PortRange) Contains(number uint16) bool { return r.First <= number && number <= r.Last }

// String formats the range as in an annotation.
func (r PortRange) String() string {
	if r.First == r.Last {
		return fmt.Sprint(r.First)
	}
	return fmt.Sprintf("%d-%d", r.First, r.Last)
}

// parseOnDemandPorts reads the ports that count as open while nothing listens on them.
func (p *parser) parseOnDemandPorts() []PortRange {
	var list []PortRange
	for _, element := range p.splitList(KeyOnDemandPorts, emptyListFix) {
		from, to, isRange := strings.Cut(element, "-")
		if !isRange {
			to = from
		}
		first, firstErr := port.ParseNumber(trimBlanks(from))
		last, lastErr := port.ParseNumber(trimBlanks(to))
		switch quoted := quoteTruncated(element, maxEntryText); {
		case firstErr != nil || lastErr != nil:
			p.addError(KeyOnDemandPorts, quoted+" is not a port or range", `write 1-65535, as in "20,5000-5002"`)
		case first > last:
			p.addError(KeyOnDemandPorts, quoted+" is reversed", "write the lower port first")
		default:
			list = append(list, PortRange{First: first, Last: last})
		}
	}
	slices.SortFunc(list, func(a, b PortRange) int { return cmp.Or(cmp.Compare(a.First, b.First), cmp.Compare(a.Last, b.Last)) })
	list = slices.Compact(list)
	p.checkCount(KeyOnDemandPorts, len(list), MaxPorts)
	return list
}
