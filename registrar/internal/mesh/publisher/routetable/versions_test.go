package routetable

import (
	"fmt"
	"slices"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/mesh/projection"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

func newResult(name string) routes.Result {
	return *buildFailing(&routes.Result{
		Parent: model.RouteTarget{Service: model.ServiceKey{Name: name}}, Ports: map[uint16]model.PortRoutes{routes.OtherPorts: {{}}},
	})
}

// After a restart, no table lacks a parent while the rejected rules are searched for, and only these stay replaced.
func TestRejectionAfterRestartFailsClosed(t *testing.T) {
	t.Parallel()
	v, faulty := newVersions(), model.ServiceKey{Name: "s5"}
	for i := range 8 {
		v.set(newResult(fmt.Sprint("s", i)))
	}
	for round := 0; len(v.pending) > 0; round++ {
		table := v.startTrial()
		if len(table) != 8 || round > 16 {
			t.Fatalf("table %d has %d parents", round, len(table))
		}
		if table[faulty] == v.wanted[faulty] {
			v.reject("bad")
		} else {
			v.accept()
		}
	}
	for key, r := range v.startTrial() {
		if (r == v.wanted[key]) == (key == faulty) || (v.rejected[key] != "") != (key == faulty) {
			t.Errorf("%s: has its wanted rules: %t, rejection %q", key, r == v.wanted[key], v.rejected[key])
		}
	}
}

// Envoy can accept the current table and reject the next, so the current table's rules count although newer ones are wanted.
func TestListRulesIncludesTrial(t *testing.T) {
	t.Parallel()
	v := newVersions()
	setPath := func(path string) *model.RouteRule {
		r := newResult("s")
		routed := &r.Ports[routes.OtherPorts][0].Rules[0]
		routed.Match.Path.Value = path
		v.set(r)
		return routed.Rule
	}
	accepted := setPath("/accepted")
	v.startTrial()
	v.accept()
	v.set(routes.Result{Parent: newResult("s").Parent})
	v.startTrial() // a deletion
	if got := v.listRules(); !slices.Equal(got, []*model.RouteRule{accepted}) {
		t.Errorf("got %d rules, want only the accepted rule", len(got))
	}
	sent := setPath("/sent")
	v.startTrial()
	wanted := setPath("/wanted")
	for i, rule := range []*model.RouteRule{accepted, sent, wanted} {
		if !slices.Contains(v.listRules(), rule) {
			t.Errorf("version %d is missing", i+1)
		}
	}
}

// A service that appears under an existing route gets its rules without the pace's delay.
func TestNewRoutedHostIsUrgent(t *testing.T) {
	t.Parallel()
	table := newHostnames(t)
	table.SetRoutes(newResult("routed"))
	for _, name := range []string{"other", "routed"} {
		table.Set(model.ServiceKey{Name: name}, []projection.VirtualHost{{Name: name, Domains: []string{name}, Cluster: name}}, projection.Routing{})
		if table.urgent != (name == "routed") {
			t.Errorf("%s: urgent is %t", name, table.urgent)
		}
	}
}
