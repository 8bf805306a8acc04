package nodefailure

import (
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// newNode returns a node whose Ready condition has had this status since the given time.
func newNode(name string, status corev1.ConditionStatus, since time.Time) *corev1.Node {
	return &corev1.Node{
		Name:   name,
		Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: status, LastTransitionTime: metav1.NewTime(since)}}},
	}
}

// A node's endpoints are removed once per failure, after the timeout. They are kept while most kubelets do not
// report, and for another timeout after that, because kubelets do not all recover together after an outage. They
// are also kept if the node's own kubelet reports.
func TestFailuresAreConfirmed(t *testing.T) {
	t.Parallel()
	start := time.Date(2026, time.March, 1, 12, 0, 0, 0, time.UTC)
	const up, silent, broken = corev1.ConditionTrue, corev1.ConditionUnknown, corev1.ConditionFalse
	f := failures{timeout: 10 * time.Second, known: map[string]*failure{}}
	reports := map[string]time.Time{}
	for _, step := range []struct {
		name    string
		at      time.Duration
		a, b, c corev1.ConditionStatus
		again   time.Duration // when the status of node a last changed
		reports string        // whose kubelets report now
		want    string
		most    bool
	}{
		{name: "all run", a: up, b: up, c: broken, reports: "abc"},
		{name: "a has just failed", at: time.Second, a: silent, b: up, c: up, reports: "bc"},
		{name: "a is back", at: 5 * time.Second, a: up, b: up, c: up, reports: "abc"},
		{name: "a fails again", at: 9 * time.Second, a: silent, b: up, c: up, again: 9 * time.Second, reports: "bc"},
		{name: "not yet", at: 18 * time.Second, a: silent, b: up, c: up, again: 9 * time.Second, reports: "bc"},
		{name: "due", at: 19 * time.Second, a: silent, b: up, c: up, again: 9 * time.Second, reports: "bc", want: "a"},
		{name: "done", at: 20 * time.Second, a: silent, b: up, c: up, again: 9 * time.Second, reports: "bc"},
		{name: "b fails, and c, which the node controller has not changed yet", at: 21 * time.Second, a: silent, b: silent, c: up, again: 9 * time.Second},
		{name: "most do not report", at: 40 * time.Second, a: silent, b: silent, c: up, again: 9 * time.Second, most: true},
		{name: "still", at: 60 * time.Second, a: silent, b: silent, c: silent, again: 9 * time.Second},
		{name: "a and c are back, b not yet", at: 61 * time.Second, a: up, b: silent, c: up, reports: "ac"},
		{name: "b reports, and the node controller has not changed it yet", at: 71 * time.Second, a: up, b: silent, c: up, reports: "abc"},
		{name: "b does not report again", at: 80 * time.Second, a: up, b: silent, c: up, reports: "ac"},
		{name: "b has failed", at: 81 * time.Second, a: up, b: silent, c: up, reports: "ac", want: "b"},
	} {
		now := start.Add(step.at)
		others := start.Add(20 * time.Second)
		nodes := []*corev1.Node{newNode("a", step.a, start.Add(step.again)), newNode("b", step.b, others), newNode("c", step.c, others)}
		for _, n := range nodes {
			if strings.Contains(step.reports, n.Name) {
				reports[n.Name] = now
			}
		}
		failed, most := confirmFailures(f.findDue(nodes, now), reports, now)
		var names []string
		for _, d := range failed {
			names = append(names, d.node)
			d.handled = true
		}
		slices.Sort(names)
		if got := strings.Join(names, " "); got != step.want || most != step.most {
			t.Errorf("%s: failed %q, most %v", step.name, got, most)
		}
	}
}

// If there are no Leases, the state of the kubelets is unknown, so no node counts as failed.
func TestNoReports(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, time.March, 1, 12, 0, 0, 0, time.UTC)
	if failed, most := confirmFailures([]*failure{{node: "a", last: now}}, nil, now); len(failed) != 0 || !most {
		t.Errorf("failed %v, most %v", failed, most)
	}
}
