package traffic

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// The calls to a peer are a separate flow, so that Envoy can evict either series.
func TestParsePeer(t *testing.T) {
	t.Parallel()
	const series = `portolan_requests_total{reporter="source",source_namespace="shop",source_service="a",destination_namespace="shop",destination_service="b",port="80",code="200"`
	c, err := Parse(strings.NewReader("# TYPE portolan_requests_total counter\n" + series + "} 3\n" + series + `,peer="mesh-a"} 5` + "\n"))
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, call := range c.Calls {
		got = append(got, fmt.Sprint(call.Peer, ":", call.Results["200"], call.Plaintext))
	}
	if diff := cmp.Diff([]string{"mesh-a:5 false", ":3 false"}, got); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
}

// Calls that move to a peer, or back, replace the earlier failures. A connection that stays with the peer replaces nothing.
func TestRecorderFollowsFailover(t *testing.T) {
	t.Parallel()
	type sample struct {
		local, peer results
		openAtPeer  int
	}
	for name, tt := range map[string]struct {
		samples []sample
		want    []string
	}{
		"fails over": {[]sample{{local: results{"503": 2}}, {local: results{"503": 2}, peer: results{"200": 1}}}, []string{"mesh-a:0"}},
		"returns":    {[]sample{{peer: results{"503": 2}}, {local: results{"200": 1}, peer: results{"503": 2}}}, []string{":0"}},
		"both":       {[]sample{{local: results{"503": 2}, peer: results{"200": 1}}}, []string{"mesh-a:0", ":2"}},
		"stays open": {
			[]sample{{openAtPeer: 1}, {local: results{"503": 2}, openAtPeer: 1}, {local: results{"503": 2}, openAtPeer: 1}}, []string{"mesh-a:0", ":2"},
		},
	} {
		r, atPeer := NewRecorder(nil), newFlow()
		atPeer.Peer = "mesh-a"
		for i, s := range tt.samples {
			r.addSample(time.Unix(int64(i), 0), Counters{Calls: []Call{{Flow: newFlow(), Results: s.local}, {Flow: atPeer, Results: s.peer, Open: s.openAtPeer}}})
		}
		var got []string
		for _, flow := range []Flow{atPeer, newFlow()} {
			if recent, ok := r.recent[flow]; ok {
				got = append(got, fmt.Sprint(recent.Peer, ":", recent.Failed))
			}
		}
		if diff := cmp.Diff(tt.want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}
