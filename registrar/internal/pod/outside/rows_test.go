package outside

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

func buildKey(namespace, caller, host string) model.OutsideKey {
	return model.OutsideKey{Namespace: namespace, Caller: caller, Kind: model.OutsideHost, Destination: host, Port: 443, Protocol: model.OutsideTCP}
}

func addCall(rs *rows, key model.OutsideKey) {
	rs.add([]increment{{key: key, opened: 1, answered: 1, lastSeen: time.Now()}})
}

// A namespace that has filled the node gives rows to other namespaces, and only it is reported.
func TestShareOfRows(t *testing.T) {
	t.Parallel()
	rs := newRows(true)
	for i := range maxRows + 100 {
		addCall(rs, buildKey("crawler", fmt.Sprint("worker", i/50), fmt.Sprint("host", i)))
	}
	for i := range 500 {
		addCall(rs, buildKey("shop", fmt.Sprint("web", i/50), fmt.Sprint("host", i)))
	}
	for i := range maxRows {
		addCall(rs, buildKey("crawler", fmt.Sprint("job", i), "host"))
	}
	shop := rs.copyRows("shop")
	if len(rs.byKey) != maxRows || len(shop) != 500 || shop[toOther(buildKey("shop", "web9", ""))] != nil {
		t.Errorf("the node has %d rows and shop has %d, want %d and 500", len(rs.byKey), len(shop), maxRows)
	}
	if excesses := rs.losses.ListExcesses(); len(excesses) != 1 || excesses[0].Namespace != "crawler" {
		t.Errorf("excesses: %+v", excesses)
	}
	if all, own := rs.listTruncated(""), rs.listTruncated("shop"); !slices.Equal(all, []string{"crawler"}) || own != nil {
		t.Errorf("got the truncated namespaces %q, and %q for shop", all, own)
	}
}

// Whatever the calls, the rows and series stay within their limits, a new call is always counted, and everything expires.
func TestRowLimits(t *testing.T) {
	t.Parallel()
	for seed, namespaces := range []int{1, 7, 3 * maxRows} {
		synctest.Test(t, func(t *testing.T) {
			rs, random := newRows(true), rand.New(rand.NewPCG(uint64(seed), 0))
			for range 2 * maxRows {
				key := buildKey(fmt.Sprint(random.IntN(namespaces)), fmt.Sprint(random.IntN(40)), fmt.Sprint(random.IntN(500)))
				time.Sleep(time.Second)
				addCall(rs, key)
				if rs.byKey[key] == nil && rs.byKey[toOther(key)] == nil || len(rs.byKey) > maxRows || rs.byCaller[toOther(key)] > maxRowsPerCaller {
					t.Fatalf("after %+v: %d rows, %d of that caller", key, len(rs.byKey), rs.byCaller[toOther(key)])
				}
			}
			if len(rs.copySeries()) != maxRows || rs.usage.Total() != maxRows {
				t.Errorf("%d series and a usage of %d, want %d", len(rs.copySeries()), rs.usage.Total(), maxRows)
			}
			time.Sleep(model.OutsideRetention)
			if left := len(rs.copySeries()) + len(rs.byKey) + len(rs.byCaller) + rs.usage.Total(); left != 0 {
				t.Errorf("%d entries are left", left)
			}
		})
	}
}

// Without the label host, a series covers several rows, and does not fall when one of them expires.
func TestSeriesWithoutHost(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		rs := newRows(false)
		addCall(rs, buildKey("shop", "web", "a.test"))
		time.Sleep(model.OutsideRetention / 2)
		addCall(rs, buildKey("shop", "web", "b.test"))
		addCall(rs, toOther(buildKey("shop", "web", "")))
		time.Sleep(model.OutsideRetention / 2)
		registry := prometheus.NewPedanticRegistry()
		registry.MustRegister(newMetrics(rs))
		families, err := registry.Gather()
		var got []string
		for _, f := range families {
			for _, m := range f.GetMetric() {
				series := f.GetName()
				for _, l := range m.GetLabel() {
					series += " " + l.GetName() + "=" + l.GetValue()
				}
				got = append(got, fmt.Sprint(series, " ", m.GetCounter().GetValue()))
			}
		}
		want := []string{
			"portolan_outside_answered_connections_total port=443 protocol=tcp source_namespace=shop source_service=web 2",
			"portolan_outside_connections_total port=443 protocol=tcp source_namespace=shop source_service=web 2",
			"portolan_outside_connections_total port=other protocol=other source_namespace=shop source_service=web 1",
			"portolan_outside_skipped_dns_responses_total 0",
		}
		if err != nil || !slices.Equal(got, want) || len(rs.byKey) != 2 {
			t.Errorf("%d rows and the series %q (%v), want 2 and %q", len(rs.byKey), got, err, want)
		}
	})
}

// A handshake in progress is not unanswered, and open connections without a row stay within their caller's limit.
func TestListCalls(t *testing.T) {
	t.Parallel()
	busy := buildKey("shop", "web", "a.test")
	sockets := []socketCount{{key: busy, connecting: 2}, {key: busy, open: 5}}
	for i := range 100 {
		sockets = append(sockets, socketCount{key: buildKey("shop", "web", fmt.Sprint("host", i)), open: 1})
	}
	calls := listCalls(map[model.OutsideKey]*row{busy: {opened: 10, answered: 7}}, sockets)
	first, last := calls[0], calls[len(calls)-1]
	if len(calls) != maxRowsPerCaller+1 || first.Unanswered != 1 || first.Open != 5 || last.Kind != model.OutsideOther || last.Open != 101-maxRowsPerCaller {
		t.Errorf("%d rows, from %+v to %+v", len(calls), first, last)
	}
}

// Old rows of addresses do not hide a host that is blocked now. The row other gains no old calls, which would look like a rate.
func TestHostReplacesAddress(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		rs, blocked := newRows(true), buildKey("shop", "web", "blocked.test")
		address := func(i int) model.OutsideKey {
			key := buildKey("shop", "web", nthAddress(i).String())
			key.Kind = model.OutsideAddress
			return key
		}
		for i := range maxRowsPerCaller + 1 {
			addCall(rs, address(i))
			time.Sleep(time.Second)
		}
		rs.add([]increment{{key: blocked, opened: 12, lastSeen: time.Now()}})
		got, other := rs.copyRows(""), toOther(blocked)
		if len(got) != maxRowsPerCaller+1 || got[blocked] == nil || got[address(0)] != nil || got[other].opened != 1 {
			t.Errorf("%d rows: the host has %+v, the oldest address %+v, and other %+v", len(got), got[blocked], got[address(0)], got[other])
		}
		if total := rs.copySeries()[rs.series.buildLabels(other)]; total.opened != 1 {
			t.Errorf("the series of other has %d calls, want 1", total.opened)
		}
		rs.removeLocked(other)
		addCall(rs, buildKey("shop", "web", "next.test"))
		if r := rs.copyRows("")[other]; r == nil || r.opened != 0 {
			t.Errorf("other has %+v, want a row without calls that marks the list as incomplete", r)
		}
	})
}

// A row dates its latest failure, and handshakes in progress do not move that date.
func TestLastUnanswered(t *testing.T) {
	t.Parallel()
	rs, key, start := newRows(false), buildKey("shop", "web", "a.test"), time.Now()
	for minute, tc := range []struct {
		opened, answered, connecting uint64
		// want is the minute of the latest failure, or -1.
		want int
	}{{3, 2, 1, -1}, {0, 1, 0, -1}, {5, 3, 0, 2}, {9, 6, 3, 2}, {9, 7, 5, 2}, {1, 6, 0, 2}, {2, 0, 1, 6}} {
		rs.add([]increment{{key: key, opened: tc.opened, answered: tc.answered, lastSeen: start.Add(time.Duration(minute) * time.Minute)}})
		got := listCalls(rs.copyRows(""), []socketCount{{key: key, connecting: tc.connecting}})[0].LastUnanswered
		if tc.want < 0 != got.IsZero() || tc.want >= 0 && !got.Equal(start.Add(time.Duration(tc.want)*time.Minute)) {
			t.Errorf("minute %d: the latest failure was after %v, want %d minutes", minute, got.Sub(start), tc.want)
		}
	}
}
