package explain_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

// newBalancing describes the values as a registrar does.
func newBalancing(b setting.Balancing, ejected ...string) *explain.Balancing {
	return &explain.Balancing{Balancing: b, Settings: b.Describe(), Ejected: ejected}
}

// Ejected pods receive no calls, unless no other pod remains.
func TestEjectedPods(t *testing.T) {
	t.Parallel()
	g := newGolden(t)
	for _, tt := range []struct {
		facts   explain.Facts
		ejected []string
		want    string
	}{
		{newWorkingFacts(t, "payments:9090"), []string{"default/payments-1"}, "1 of 3 receive requests for port 9090, 1 ejected\n"},
		{newWorkingFacts(t, "payments:9090"), []string{"default/payments-1", "default/payments-2"}, "2 of 3 receive requests for port 9090\n"},
		{newServiceFacts(t, "web:80"), []string{"shop/web-1"}, "2 of 3 receive calls, 1 ejected\n"},
		{newServiceFacts(t, "web:80"), []string{"shop/web-1", "shop/web-2", "shop/web-3"}, "3 of 3 receive calls\n"},
	} {
		tt.facts.Balancing = newBalancing(setting.Balancing{Algorithm: "round-robin", EjectAfter: 3}, tt.ejected...)
		if got := summarize(g.explain(strings.Join(tt.ejected, ", "), tt.facts)); !strings.Contains(got, tt.want) {
			t.Errorf("want %q, got\n%s", tt.want, got)
		}
	}
}

// A sticky port explains its uneven load, and a sticky value with a limit is a warning.
func TestStickyPorts(t *testing.T) {
	t.Parallel()
	g := newGolden(t)
	const user = "header x-user"
	for _, tt := range []struct {
		balancing setting.Balancing
		want      string
	}{
		{setting.Balancing{Algorithm: "header:x-user", Sticky: model.Stickiness{Key: user}, SlowStart: time.Minute}, "sticky by header x-user\n"},
		{setting.Balancing{Algorithm: "cookie:route:1h", Sticky: model.Stickiness{Key: "cookie route", Limit: model.StickyLocal}}, "sticky by cookie route\n"},
		{setting.Balancing{Algorithm: "header:x-user", Sticky: model.Stickiness{Key: user, Limit: model.StickyRawTCP}, RawTCP: true, SlowStart: time.Minute}, "round-robin, slow start"},
		{setting.Balancing{Algorithm: "round-robin", Sticky: model.Stickiness{Key: user, Limit: model.StickyOverridden}}, "sessionAffinity: ClientIP selects the pod"},
	} {
		facts := newServiceFacts(t, "web:80")
		facts.Balancing = newBalancing(tt.balancing)
		if got := summarize(g.explain(fmt.Sprint(tt.balancing.Sticky), facts)); !strings.Contains(got, tt.want) {
			t.Errorf("want %q, got\n%s", tt.want, got)
		}
	}
}
