package explain_test

import (
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
)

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
		tt.facts.Balancing = &explain.Balancing{Algorithm: "round-robin", EjectAfter: 3, Ejected: tt.ejected}
		if got := summarize(g.explain(strings.Join(tt.ejected, ", "), tt.facts)); !strings.Contains(got, tt.want) {
			t.Errorf("want %q, got\n%s", tt.want, got)
		}
	}
}
