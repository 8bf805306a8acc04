package daemon

import (
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/protobuf/types/known/structpb"
)

// The rules of v0.6.0 stay while any Envoy lacks the module or none is connected, and through a brief absence of the old Envoy.
func TestAwaitOnlyModules(t *testing.T) {
	t.Parallel()
	old := &corev3.Node{}
	fresh := &corev3.Node{Metadata: &structpb.Struct{Fields: map[string]*structpb.Value{"portolan.module": structpb.NewBoolValue(true)}}}
	var sweeps [][]*corev3.Node
	for _, phase := range []struct {
		sweeps int
		nodes  []*corev3.Node
	}{
		{2 * oldRuleSweeps, nil},
		{2 * oldRuleSweeps, []*corev3.Node{old}},
		{oldRuleSweeps - 1, []*corev3.Node{fresh}},
		{2 * oldRuleSweeps, []*corev3.Node{fresh, old}},
		{oldRuleSweeps, []*corev3.Node{fresh}},
	} {
		for range phase.sweeps {
			sweeps = append(sweeps, phase.nodes)
		}
	}
	ticks := make(chan time.Time)
	close(ticks) // ticks as fast as it is read
	seen := 0
	ok := awaitOnlyModules(t.Context(), ticks, func() []*corev3.Node {
		seen++
		return sweeps[min(seen, len(sweeps))-1]
	})
	if !ok || seen != len(sweeps) {
		t.Errorf("returned %t after %d sweeps, want true after %d", ok, seen, len(sweeps))
	}
}
