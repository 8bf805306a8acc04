package problems

import (
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
)

// fixedTargets has the target ports 80, 81 and 82. Its value describes the listeners.
type fixedTargets string

func (fixedTargets) ListForwards(model.Pod) []model.Forward {
	return []model.Forward{
		{Number: 8080, Service: "web", Target: 80},
		{Name: "https", Number: 443, Service: "web", Target: 81},
	}
}

func (f fixedTargets) ListListeners(model.Pod) ([]uint16, error) {
	number, err := port.ParseNumber(string(f))
	return []uint16{number}, err
}

func (fixedTargets) ListTargetPorts(model.Pod) []uint16   { return []uint16{80, 81, 82} }
func (f fixedTargets) DescribeListeners(model.Pod) string { return string(f) }

// A target port that stays closed gets one event, which says what does listen. A port that is advertised, is open in
// one IP family, or is only a containerPort gets none.
func TestClosedTargets(t *testing.T) {
	t.Parallel()
	var events eventRecorder
	tracker := NewTracker(slog.New(slog.DiscardHandler), &events)
	v4, v6 := netip.MustParseAddr("10.1.0.2"), netip.MustParseAddr("fd00::2")
	pod := Pod{
		Addresses: []netip.Addr{v4, v6}, Ports: []port.Port{{Number: 82}},
		Workload: &model.Workload{ObjectUID: "u1"}, Closed: []netip.AddrPort{netip.AddrPortFrom(v6, 81)},
	}
	for _, number := range []uint16{80, 82, 83} {
		pod.Closed = append(pod.Closed, netip.AddrPortFrom(v4, number), netip.AddrPortFrom(v6, number))
	}
	var closed map[model.AttachmentKey]closedTargets
	var now time.Time
	expect := func(after time.Duration, listeners fixedTargets, wantEvents int, want string) {
		t.Helper()
		now = now.Add(after)
		closed = tracker.checkTargets([]Pod{pod}, listeners, closed, now)
		if got := model.JoinProblems(tracker.List("u1")).String(); len(events) != wantEvents || !strings.Contains(got, want) || want == "" && got != "" {
			t.Fatalf("got the events %v and the status %q, want %d and %q", events, got, wantEvents, want)
		}
	}
	expect(0, "3000", 0, "")
	expect(time.Hour, "3000", 0, "") // not Ready
	pod.Health = model.Healthy
	expect(0, "3000", 0, "")
	expect(notListeningDelay-time.Second, "3000", 0, "")
	expect(time.Second, "3000", 1, "nothing listens on port 80, to which a Kubernetes Service sends calls: the application listens on 3000;")
	expect(notListeningDelay, "3001", 1, "listens on 3001;")
	pod.Closed = nil
	expect(0, "80", 1, "")
	if admission.ClosedTargets([]uint16{80}, "").Severity != model.SeverityWarning {
		t.Error("a port that nobody may ever call fails the check")
	}
}
