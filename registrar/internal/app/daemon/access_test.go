package daemon

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
)

// A report says that open connections are missing while the registrar restores its pods, and shortly afterward.
func TestAccessReportAfterRestart(t *testing.T) {
	for uptime, want := range map[time.Duration]bool{-time.Hour: true, time.Hour: false} { // a negative uptime stays short on a slow machine
		pod := newPod("c1", "10.1.0.2", netnstest.New(t).Path)
		pod.Since = time.Now().Add(-2 * time.Hour)
		r := newRunner(t, func(runConfig) []model.Pod { return []model.Pod{pod} })
		r.started = time.Now().Add(-uptime)
		hasJustStarted := func() bool {
			return slices.ContainsFunc(r.newCollectors().Access.Collect(t.Context(), "").Problems, func(p string) bool { return strings.Contains(p, "has just started") })
		}
		if !hasJustStarted() {
			t.Error("the report has no such problem before the pods are restored")
		}
		stop := r.start(t)
		if got := hasJustStarted(); got != want {
			t.Errorf("after %s, the report has the problem: %t", uptime, got)
		}
		stop()
	}
}
