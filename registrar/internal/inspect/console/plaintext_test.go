package console

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
)

// Plaintext marks the map, the tile and the port only while it lasts. Afterward the pages say when it was last seen.
func TestPastPlaintext(t *testing.T) {
	t.Parallel()
	outside := func(r *reading.Reading, c status.PlaintextCount) {
		c.Service, c.Port = "shop/redis", 6379
		r.Plaintext = []status.PlaintextCount{c}
	}
	inside := func(r *reading.Reading, calls uint64) {
		flow := traffic.Flow{Caller: "shop/web", Service: "shop/redis", Port: "6379", Protocol: "tcp", Plaintext: true}
		r.Calls = []traffic.Call{{Flow: flow, Results: map[string]uint64{"-": calls}}}
	}
	// The node's clock is an hour ahead. The rounds are a minute apart, and the last one is 39.
	for name, tt := range map[string]struct {
		fill func(r *reading.Reading, round uint64)
		want string
	}{
		"dated by the node": {func(r *reading.Reading, round uint64) {
			outside(r, status.PlaintextCount{Admitted: 3, LastAdmitted: r.Time.Add(-time.Duration(round+11) * time.Minute)})
		}, "50 min ago"},
		"open until later": {func(r *reading.Reading, round uint64) {
			outside(r, status.PlaintextCount{Admitted: 3, Open: 3 - min(3, round), LastAdmitted: r.Time.Add(-time.Duration(round+11) * time.Minute)})
		}, "37 min ago"},
		"undated, but grown": {func(r *reading.Reading, round uint64) { outside(r, status.PlaintextCount{Admitted: min(2, round)}) }, "37 min ago"},
		"undated":            {func(r *reading.Reading, _ uint64) { outside(r, status.PlaintextCount{Admitted: 3}) }, "before the console started"},
		"from a pod":         {func(r *reading.Reading, round uint64) { inside(r, min(2, round)) }, "37 min ago"},
		"undated from a pod": {func(r *reading.Reading, _ uint64) { inside(r, 3) }, "before the console started"},
		"current":            {func(r *reading.Reading, round uint64) { outside(r, status.PlaintextCount{Admitted: round}) }, ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := NewServer(Source{})
			var m reading.Mesh
			for round := range uint64(40) {
				time.Sleep(time.Minute)
				r := reading.Reading{Node: "node1", Time: time.Now().Add(time.Hour), Calls: []traffic.Call{}}
				r.Services = []reading.Service{{Key: "shop/redis", Ports: []reading.Port{{Number: 6379, Protocol: "tcp", Pods: 1, Ready: 1}}}}
				tt.fill(&r, round)
				m.Add([]reading.Reading{r}, nil)
			}
			s.updateView(&m)
			_, body := getPage(t, s, "/")
			for _, mark := range []string{`class="tile plaintext"`, `<a class="edge plaintext`, `class="chip plaintext"`, outsideCaller} {
				if strings.Contains(body, mark) != (tt.want == "") {
					t.Errorf("%s: the overview is wrong about %s", name, mark)
				}
			}
			if tt.want != "" {
				checkText(t, s, "/", "Plaintext 0 last seen "+tt.want)
				checkText(t, s, "/plaintext", "last seen "+tt.want)
				checkText(t, s, "/service?name=shop/redis", "6379 tcp plaintext last seen "+tt.want)
			}
		})
	}
}

// Another mesh decides whether its port uses TLS, so the tile does not count the calls to it as encrypted.
func TestImportedCallsMayBePlaintext(t *testing.T) {
	t.Parallel()
	read := func(n uint64) reading.Reading {
		r := reading.Reading{
			Node: "node1", Time: time.Unix(int64(10*n), 0),
			Services: []reading.Service{{Key: "shop/api@east", Ports: []reading.Port{{Number: 80, Protocol: "http", Pods: 1, Ready: 1}}}},
			Calls:    []traffic.Call{countCalls(n, traffic.Flow{Caller: "shop/web", Service: "shop/api", Port: "80"}, 0.01, map[string]uint64{"200": 10})},
		}
		return r
	}
	checkText(t, newTestServer(read(1), read(2)), "/", "Plaintext 0 here, unknown to other meshes")
}
