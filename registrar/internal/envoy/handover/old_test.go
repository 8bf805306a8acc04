package handover

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
)

// newOldManager returns a Manager of v0.9.1 with old Envoys of these releases, which were replaced an hour apart before now.
func newOldManager(node string, now time.Time, releases ...string) *Manager {
	var envoys connected
	drains := map[string]*drain{}
	for i, release := range slices.Backward(releases) {
		name := strconv.Itoa(i)
		envoys = append(envoys, cache.Envoy{Admin: name, Release: release, Draining: true})
		drains[name] = &drain{since: now.Add(time.Duration(i-len(releases)) * time.Hour)}
	}
	m := New(Config{Envoys: append(envoys, cache.Envoy{Admin: "current"}), Node: node, Release: "v0.9.1", CloseTime: 10 * time.Minute})
	m.drains = drains
	return m
}

func TestWhichOldEnvoysStay(t *testing.T) {
	t.Parallel()
	const next, last = "goes with the next release", "goes with the next Envoy"
	for _, tt := range []struct {
		releases []string
		want     []Reason
	}{
		{[]string{"v0.9.0"}, []Reason{""}},
		{[]string{"v0.8.3"}, []Reason{next}},
		{[]string{"v0.10.0"}, []Reason{""}}, // after a rollback
		{[]string{"dev", "v0.0.0-20270108200017-dec42c167871"}, []Reason{last, ""}},
		{[]string{""}, []Reason{TooOld}},
		{[]string{"v0.9.0", "v0.9.0", "v0.9.0", "v0.9.1"}, []Reason{TooMany, TooMany, last, ""}},
		{[]string{"v0.9.0", "v0.7.9", "v0.9.0"}, []Reason{last, TooOld, ""}},
	} {
		var got []Reason
		for _, e := range newOldManager("node1", time.Now(), tt.releases...).ListOld() {
			switch {
			case e.IsLastAllowed:
				got = append(got, last)
			case e.IsFromPrevious:
				got = append(got, next)
			default:
				got = append(got, e.Closing.Reason)
			}
		}
		if !slices.Equal(got, tt.want) {
			t.Errorf("%q: got %q, want %q", tt.releases, got, tt.want)
		}
	}
}

func FuzzCountReleasesBehind(f *testing.F) {
	for _, tt := range []struct {
		version, current string
		want             int
	}{{"v0.9.0", "v1.0.0", 1}, {"v0.9.0", "v1.1.0-rc.1", 2}, {"v1.4.0", "v3.0.0", 2}, {"v1.0.0", "v0.9.0", 0}, {"v0.6.0", "dev", 0}, {"v0.6.0", "v0.6.1-0.2027", 0}} {
		if got := countReleasesBehind(tt.version, tt.current); got != tt.want {
			f.Errorf("%+v: got %d", tt, got)
		}
		f.Add(tt.version, tt.current)
	}
	f.Fuzz(func(t *testing.T, a, b string) {
		if x, y := countReleasesBehind(a, b), countReleasesBehind(b, a); min(x, y) != 0 {
			t.Errorf("%q is %d behind %q, which is %d behind", a, x, b, y)
		}
	})
}

// Nodes that exceed the limit together close at different times. Each first waits for an unused Envoy to exit, and then keeps
// its plan.
func TestNodesCloseAtDifferentTimes(t *testing.T) {
	t.Parallel()
	now, minutes := time.Now(), map[int]int{}
	for i := range 100 {
		m := newOldManager(fmt.Sprint("node", i), now, "v0.9.0", "v0.9.0", "v0.9.0")
		w := m.listOldAt(now)[0].Closing
		if w.Start.Sub(now) < time.Minute || w.End.Sub(w.Start) != 2*time.Minute || w.End.Sub(now) > 10*time.Minute || m.listOldAt(w.Start)[0].Closing != w {
			t.Errorf("node%d: got %+v at %s", i, w, now)
		}
		minutes[int(w.Start.Sub(now).Minutes())]++
		m.cfg.Envoys = m.cfg.Envoys.(connected)[1:]
		if w := m.listOldAt(w.Start)[0].Closing; w != (Window{}) {
			t.Errorf("after the third Envoy has exited: got %+v", w)
		}
	}
	for minute, nodes := range minutes {
		if nodes > 25 {
			t.Errorf("%d of 100 nodes start in minute %d", nodes, minute)
		}
	}
}

// The resets would otherwise all be due when the node has an Envoy again.
func TestClosingBeginsAgainAfterOutage(t *testing.T) {
	t.Parallel()
	now := time.Now()
	m := newOldManager("node1", now, "v0.9.0", "v0.9.0", "v0.9.0")
	all, first := m.cfg.Envoys.(connected), m.listOldAt(now)[0].Closing
	m.cfg.Envoys = all[:3]
	if w := m.listOldAt(first.Start)[0].Closing; w != (Window{}) {
		t.Errorf("without a successor: got %+v", w)
	}
	m.cfg.Envoys = all
	if w := m.listOldAt(first.End)[0].Closing; w.Start.Sub(first.End) != first.Start.Sub(now) {
		t.Errorf("after the outage: got %+v, and %+v before", w, first)
	}
}

func TestDeadlineWindow(t *testing.T) {
	t.Parallel()
	const year = 365 * 24 * time.Hour
	for grace, want := range map[time.Duration][2]time.Duration{
		year: {year - 10*time.Minute, year - 5*time.Second}, 600 * time.Second: {450 * time.Second, 595 * time.Second}, 20 * time.Second: {15 * time.Second, 19 * time.Second},
		-time.Second: {-time.Second, -time.Second},
	} {
		m := newOldManager("node1", time.Now(), "v0.9.0")
		since := m.drains["0"].since
		m.SetDeadline("0", since.Add(grace))
		if w := m.ListOld()[0].Closing; [2]time.Duration{w.Start.Sub(since), w.End.Sub(since)} != want || w.Reason != HasDeadline {
			t.Errorf("%s: got %+v after %s, want %v", grace, w, since, want)
		}
	}
}

// Each quarter of a window gets about a quarter of the resets, and no round gets much more than its share.
func TestPaceIsEven(t *testing.T) {
	t.Parallel()
	const window = 2 * time.Minute
	for _, all := range []int{8, 10_000} {
		start, open := time.Now(), all
		var p pace
		var quarters [4]int
		for at := time.Duration(0); at < window; at += closeInterval {
			if p.advance(start.Add(at), start.Add(window)) {
				count := p.take(open)
				open, quarters[4*at/window] = open-count, quarters[4*at/window]+count
				if count > 1+all/200 {
					t.Errorf("%d of %d connections at %s", count, all, at)
				}
			}
		}
		if slices.Max(quarters[:])-slices.Min(quarters[:]) > 2+all/100 || open > 1+all/200 {
			t.Errorf("%d connections: the quarters got %v, and %d are left", all, quarters, open)
		}
	}
}

// A marker needs no file that an uninstallation would leave, and says nothing about the next Envoy at the same path.
func TestMarker(t *testing.T) {
	t.Parallel()
	admin, since := serveAdmin(t), time.Now().Add(-time.Hour)
	if err := writeMarker(admin, since); err != nil || !readMarker(admin).Equal(since) {
		t.Errorf("got %s (%v), want %s", readMarker(admin), err, since)
	}
	if files, err := os.ReadDir(filepath.Dir(admin)); len(files) != 1 {
		t.Errorf("got the files %v (%v), want only the socket", files, err)
	}
	if err := os.Rename(serveAdmin(t), admin); err != nil || !readMarker(admin).IsZero() {
		t.Errorf("with a new socket: got %s (%v)", readMarker(admin), err)
	}
}

// After a restart of the registrar, the link neither replaces the socket of an old Envoy that has not reconnected, nor leads
// to one whose drain is not recognized yet.
func TestLinkSparesOldEnvoys(t *testing.T) {
	t.Parallel()
	old, current := serveAdmin(t), serveAdmin(t)
	m := newManager("", cache.Envoy{Admin: current})
	m.cfg.Link = old
	m.updateLink(t.Context())
	if target, err := os.Readlink(old); err == nil {
		t.Errorf("a link to %s has replaced the socket", target)
	}
	err := writeMarker(old, time.Now())
	if got := chooseLinkTarget([]cache.Envoy{{Admin: current}, {Admin: old}}, "link"); err != nil || got != current {
		t.Errorf("got the target %s (%v), want %s", got, err, current)
	}
}
