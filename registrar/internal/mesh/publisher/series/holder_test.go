package series

import (
	"log/slog"
	"slices"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// A namespace without pods is held until a report that began after its last pod lacks it, and only while the node has pods.
func TestHolder(t *testing.T) {
	t.Parallel()
	h := NewHolder(cache.New(cache.Config{}), slog.New(slog.DiscardHandler))
	newPod := func(namespace string) model.Pod {
		return model.Pod{Key: model.AttachmentKey{ContainerID: namespace}, Identity: model.Identity{Namespace: namespace}}
	}
	stays, job := newPod("shop"), newPod("ops")
	for i, step := range []struct {
		do   func()
		want []string
	}{
		{func() { h.AddPod(stays); h.AddPod(job); h.KeepNamespaces([]string{"shop", "earlier"}) }, []string{"earlier"}},
		{func() { h.RemovePod(job.Key) }, []string{"earlier", "ops"}},
		{func() { h.KeepNamespaces(nil) }, []string{"ops"}},
		{func() { h.KeepNamespaces(nil) }, nil},
		{func() { h.KeepNamespaces([]string{"ops"}) }, []string{"ops"}},
		{func() { h.AddPod(job) }, nil},
		{func() { h.RemovePod(job.Key); h.RemovePod(stays.Key) }, nil},
	} {
		if step.do(); !slices.Equal(h.published, step.want) {
			t.Errorf("after step %d, got %q, want %q", i, h.published, step.want)
		}
	}
}
