package outside

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
)

// The meter attributes each connection and each answer once, whatever happens between two readings.
func TestMeter(t *testing.T) {
	t.Parallel()
	type reading struct {
		// usedAt is the minute of the reading, and of the last connection. If opened is 0, the reading lacks the destination.
		usedAt, opened, answered int
		// name is empty for a destination that the mesh carries.
		name string
		want []string
	}
	for name, readings := range map[string][]reading{
		"growth":                    {{0, 3, 3, "a", []string{"a 3/3"}}, {0, 3, 3, "a", nil}, {2, 5, 4, "a", []string{"a 2/1"}}},
		"an expiry that was seen":   {{0, 3, 3, "a", []string{"a 3/3"}}, {usedAt: 5}, {7, 4, 4, "a", []string{"a 4/4"}}},
		"a skipped element":         {{0, 3, 3, "a", []string{"a 3/3"}}, {}, {1, 4, 3, "a", []string{"a 1/0"}}},
		"a skipped answer":          {{0, 3, 3, "a", []string{"a 3/3"}}, {1, 4, 0, "a", []string{"a 1/0"}}, {2, 5, 3, "a", []string{"a 1/0"}}},
		"a lower count":             {{0, 3, 3, "a", []string{"a 3/3"}}, {6, 1, 1, "a", []string{"a 1/1"}}},
		"a job every five minutes":  {{0, 1, 1, "a", []string{"a 1/1"}}, {5, 1, 1, "a", []string{"a 1/1"}}},
		"a late answer":             {{0, 1, 0, "a", []string{"a 1/0"}}, {0, 1, 1, "a", []string{"a 0/1"}}},
		"a late answer, a new name": {{0, 1, 0, "a", []string{"a 1/0"}}, {1, 2, 2, "b", []string{"b 1/1", "a 0/1"}}},
		"an early answer":           {{0, 1, 2, "a", []string{"a 1/1"}}, {1, 2, 2, "a", []string{"a 1/1"}}},
		"answers to Envoy":          {{0, 1, 9, "a", []string{"a 1/1"}}, {0, 1, 9, "a", nil}, {2, 3, 9, "a", []string{"a 2/0"}}},
		"only the answers expire":   {{0, 2, 2, "a", []string{"a 2/2"}}, {5, 3, 0, "a", []string{"a 1/0"}}, {8, 4, 1, "a", []string{"a 1/1"}}},
		"a carried destination":     {{0, 2, 1, "", nil}, {1, 3, 3, "a", []string{"a 1/1"}}},
	} {
		var m meter
		to := inbound.Destination{AddrPort: netip.MustParseAddrPort("192.0.2.1:443")}
		for i, r := range readings {
			at := time.Unix(0, 0).Add(time.Duration(r.usedAt) * time.Minute)
			expires := at.Add(inbound.DestinationTimeout)
			buildSet := func(n int) map[inbound.Destination]inbound.Counter {
				if n == 0 {
					return nil
				}
				return map[inbound.Destination]inbound.Counter{to: {Value: uint64(n), Expires: expires}}
			}
			increments, _ := m.measure(inbound.OutsideTraffic{Opened: buildSet(r.opened), Answered: buildSet(r.answered)}, at, func(inbound.Destination) (target, bool) {
				return target{key: model.OutsideKey{Destination: r.name}}, r.name != ""
			})
			var got []string
			for _, in := range increments {
				got = append(got, fmt.Sprintf("%s %d/%d", in.key.Destination, in.opened, in.answered))
			}
			if !slices.Equal(got, r.want) {
				t.Errorf("%s, reading %d: got %q, want %q", name, i, got, r.want)
			}
			if next := m.findNextExpiry(expires.Add(time.Hour)); r.opened > 0 && !next.Equal(expires) {
				t.Errorf("%s, reading %d: the next expiry is %v", name, i, next)
			}
		}
	}
}
