package daemon

import (
	"context"
	"fmt"
	"strings"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
)

// A watcher is admitted only if every Envoy has confirmed that it records.
func TestAwaitRecording(t *testing.T) {
	t.Parallel()
	for want, c := range map[string]struct {
		envoys  []*corev3.Node
		applied error
	}{
		"<nil>":                 {[]*corev3.Node{{}}, nil},
		"no Envoy is connected": {nil, context.DeadlineExceeded},
		"has not confirmed":     {[]*corev3.Node{{}}, context.DeadlineExceeded},
	} {
		err := awaitRecording(t.Context(), func() []*corev3.Node { return c.envoys }, func(context.Context) error { return c.applied })
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}
