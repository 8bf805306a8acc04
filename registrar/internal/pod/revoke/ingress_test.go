package revoke

import (
	"log/slog"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/plugins/connection"
)

// The ingress loses a connection after the drain time if its caller is no longer listed, or if its port leads to another export.
func TestIngressGuard(t *testing.T) {
	t.Parallel()
	const kept, unlisted, moved, restored, dialed, foreign = 1, 2, 3, 4, 5, 6
	uses := map[uint16]string{kept: "a", unlisted: "a", moved: "a", restored: "a"}
	var open []connection.Open
	for number := uint16(kept); number <= foreign; number++ {
		open = append(open, connection.Open{Remote: netip.AddrPortFrom(netip.MustParseAddr("10.0.0.1"), number), HasListener: number != dialed})
	}
	var reset []uint16
	g := IngressGuard{
		Log:     slog.New(slog.DiscardHandler),
		List:    func() ([]connection.Open, error) { return open, nil },
		FindUse: func(_, remote netip.AddrPort) (string, bool) { return uses[remote.Port()], remote.Port() != foreign },
		Reset: func(selected []connection.Open) (int, error) {
			for _, c := range selected {
				reset = append(reset, c.Remote.Port())
			}
			return len(selected), nil
		},
	}
	now := time.Unix(1e9, 0)
	review := func(want ...uint16) {
		t.Helper()
		now = now.Add(10 * time.Second)
		if err := g.Review(true, now); err != nil || !slices.Equal(reset, want) {
			t.Fatalf("reset %v, want %v: %v", reset, want, err)
		}
	}
	review()
	uses[unlisted], uses[moved], uses[restored] = "", "b", ""
	review()
	review()
	uses[restored] = "a"
	review()
	review(unlisted, moved)
}
