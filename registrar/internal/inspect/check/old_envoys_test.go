package check

import (
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
)

func TestOldEnvoys(t *testing.T) {
	t.Parallel()
	now := time.Date(2030, 1, 10, 0, 0, 0, 0, time.UTC)
	closeAfter := func(d time.Duration, isDeadline bool) status.Closing {
		return status.Closing{Start: now.Add(d), End: now.Add(d + time.Minute), Reason: "of this", IsDeadline: isDeadline}
	}
	const name, held = "dataplane-a (v0.7.0, envoy 1.40.0) on node1", ": held by sts/db in shop (5 connections) and the ingress (1 connection)"
	const note = "old Envoys note: the old Envoy " + name + " was replaced at 2030-01-03T00:00:01Z"
	for _, tt := range []struct {
		edit func(*status.OldEnvoy)
		want []string
	}{
		{func(*status.OldEnvoy) {}, []string{note + held + ": when these connections may close, reset them with `kubectl portolan reconnect --outdated --node node1`"}},
		{func(e *status.OldEnvoy) { e.Since = e.Since.Add(-time.Second) }, []string{"old Envoys warning: an old Envoy has had no security fix for 7 days: " + name + held}},
		{func(e *status.OldEnvoy) { e.IsLastAllowed = true }, []string{note, "old Envoys note: the next upgrade or replacement of the data plane would reset"}},
		{func(e *status.OldEnvoy) { e.IsFromPrevious = true }, []string{note, "old Envoys note: an upgrade to the next release would reset the connections of dataplane-a on node1"}},
		{func(e *status.OldEnvoy) { e.IsFromPrevious, e.Holders = true, nil }, []string{note + ": no connection is left"}},
		{func(e *status.OldEnvoy) { e.Problem, e.Holders = "why", nil }, []string{note + ": held by unknown workloads (why)"}},
		{func(e *status.OldEnvoy) { e.Closing = closeAfter(time.Hour, true) }, []string{note + held + "; its connections will be reset from 2030-01-10T01:00:00Z to"}},
		{func(e *status.OldEnvoy) { e.Closing = closeAfter(0, false) }, []string{"old Envoys warning: an old Envoy must close its connections: " + name + held + "; its"}},
	} {
		e := status.OldEnvoy{
			Name: "dataplane-a", Release: "v0.7.0", Agent: "envoy 1.40.0", Since: now.Add(time.Second - oldEnvoyWarningAge), Closing: closeAfter(300*24*time.Hour, true),
			Holders: []status.Holder{
				{Connections: 1}, {Namespace: "shop", Pod: "db-0", Workload: "sts/db", Connections: 2}, {Namespace: "shop", Pod: "db-1", Workload: "sts/db", Connections: 3},
			},
		}
		tt.edit(&e)
		f := NodeFacts{Now: now, Status: status.Document{Node: "node1", OldEnvoys: []status.OldEnvoy{e}}}
		wantOutput(t, f, "^old Envoys (note|warning)", tt.want...)
		var out strings.Builder
		if err := NewReport(f.Check()).Print(&out, false); err != nil || !strings.Contains(out.String(), name) {
			t.Errorf("without --verbose: %s (%v)", out.String(), err)
		}
	}
}

// An upgrade can raise the minimum version of Envoy while an old one runs.
func TestOldEnvoyMayHaveOldVersion(t *testing.T) {
	t.Parallel()
	doc := status.Document{Envoy: []status.Envoy{{Agent: "envoy 1.39.0", Admin: "a"}}, OldEnvoys: []status.OldEnvoy{{Admin: "a"}}}
	wantOutput(t, NodeFacts{Status: doc}, "too old")
}
