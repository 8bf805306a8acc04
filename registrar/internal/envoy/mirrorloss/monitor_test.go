package mirrorloss

import (
	"context"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// A namespace exceeds its share while its counter grows, even in a new Envoy, and not because of what it dropped before the
// registrar started. Copies that are too large are no excess.
func TestExcessFollowsCounter(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var dropped, reads atomic.Int64
		var isDeleted atomic.Bool
		dropped.Store(500)
		m := New(Config{
			ReadCounters: func(context.Context, string) (map[string]int, error) {
				return map[string]int{
					"cluster.mirror|http|ops.upstream_rq_active_overflow": int(dropped.Load()), "cluster.mirror|http.too_large.owner.shop": int(reads.Add(1)),
				}, nil
			},
			ListNamespaces: func() []string {
				if isDeleted.Load() {
					return nil
				}
				return []string{"ops", "shop"}
			},
			ListRoutes: func(string) []model.RouteKey {
				return []model.RouteKey{{Kind: model.HTTPRoute, Name: "web"}, {Kind: model.GRPCRoute, Name: "api"}}
			},
			Log: slog.New(slog.DiscardHandler),
		})
		go m.Run(t.Context())
		expect := func(after time.Duration, want string) {
			t.Helper()
			time.Sleep(after) // fake time
			synctest.Wait()
			var got string
			for _, e := range m.ListExcesses() {
				got += e.Namespace + ": " + e.Message
			}
			if !strings.HasPrefix(got, want) || (got == "") != (want == "") || strings.Contains(got, "shop") {
				t.Fatalf("got %q, want %q", got, want)
			}
		}
		expect(readInterval, "")
		dropped.Add(7)
		expect(readInterval, "ops: its routes dropped 7 copies of requests, because 256 were already in progress: repair the slow mirror of HTTPRoute web or GRPCRoute api,")
		expect(excessTimeout-readInterval, "ops: its routes dropped 7 ")
		expect(readInterval, "")
		dropped.Store(3)
		expect(readInterval, "ops: its routes dropped 3 ")

		isDeleted.Store(true)
		before := reads.Load()
		if expect(readInterval, ""); reads.Load() != before {
			t.Error("Envoy was asked although no route has a mirror")
		}
	})
}
