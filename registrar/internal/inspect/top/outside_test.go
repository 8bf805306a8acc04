package top

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/outside"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// The rates of outside calls stay correct while registrars restart, rows are evicted, and nodes come and go.
func TestOutsideRates(t *testing.T) {
	t.Parallel()
	type reports = []model.OutsideReport
	newReport := func(node string, since, now int64, opened, unanswered uint64) model.OutsideReport {
		key := model.OutsideKey{Namespace: "shop", Caller: "web", Kind: model.OutsideHost, Destination: "a.test", Port: 443, Protocol: model.OutsideTCP}
		return model.OutsideReport{
			Node: node, Pods: 1, Since: time.Unix(since, 0), Time: time.Unix(now, 0),
			Calls: []model.OutsideCalls{{OutsideKey: key, Opened: opened, Unanswered: unanswered}},
		}
	}
	const row = "CALLER DESTINATION PORT OPENED/s UNANSWERED/s web a.test 443 "
	first, silent := newReport("n1", 0, 100, 100, 10), model.OutsideReport{Node: "n1", Problems: []string{"down"}}
	for _, tt := range []struct {
		name string
		// rounds follow first. nil stands for a failure to list the nodes.
		rounds []reports
		want   string
	}{
		{"steady", []reports{{newReport("n1", 0, 110, 120, 15)}}, row + "2.0 0.5"},
		{"idle", []reports{{newReport("n1", 0, 110, 100, 10)}}, "no new connections outside the mesh: kubectl portolan outside lists earlier and open connections"},
		{"completed handshakes", []reports{{newReport("n1", 0, 110, 120, 5)}}, row + "2.0 0"},
		{"evicted row", []reports{{newReport("n1", 0, 110, 30, 20)}}, row + "3.0 2.0"},
		{"restart", []reports{{newReport("n1", 105, 110, 200, 0)}}, "calls from n1 are unknown: rates need a second reading"},
		{"second reading after a restart", []reports{{newReport("n1", 105, 110, 200, 50)}, {newReport("n1", 105, 120, 210, 50)}}, row + "1.0 0"},
		{"last minute", []reports{{newReport("n1", 0, 110, 900, 10)}, {newReport("n1", 0, 170, 960, 10)}}, row + "1.0 0"},
		{"silent node", []reports{{silent}}, "calls from n1 are unknown: down"},
		{"returning node", []reports{{silent}, nil, {newReport("n1", 0, 200, 200, 90)}}, "calls from n1 are unknown: rates need a second reading"},
		{"no list of nodes", []reports{{newReport("n1", 0, 110, 120, 15)}, nil}, "calls from n1 are unknown: no API server"},
		{"replaced node", []reports{{newReport("n2", 0, 110, 500, 0)}}, "calls from n2 are unknown: rates need a second reading"},
		{"two nodes", []reports{{first, newReport("n2", 0, 100, 0, 0)}, {newReport("n1", 0, 110, 120, 15), newReport("n2", 0, 110, 10, 10)}}, row + "3.0 1.5"},
	} {
		var m Monitor
		m.AddOutside(reports{first})
		for _, round := range tt.rounds {
			if round == nil {
				m.AddError(errors.New("no API server"))
			} else {
				m.AddOutside(round)
			}
		}
		r := m.BuildReport(Query{Outside: &outside.Query{Namespace: "shop"}}, time.Time{})
		if got := strings.Join(strings.Fields(strings.Join(slices.Concat(r.FormatTable(), r.FormatWarnings()), " ")), " "); got != tt.want {
			t.Errorf("%s: got %q, want %q", tt.name, got, tt.want)
		}
	}
}
