package collect

import (
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Only the flows with the latest calls count, and calls in an earlier protocol neither prove nor disprove anything.
func TestSumLatest(t *testing.T) {
	t.Parallel()
	flow := func(second int64, protocol string, calls, failed uint64) traffic.Recent {
		return traffic.Recent{Protocol: protocol, Time: time.Unix(second, 0), Calls: calls, Failed: failed}
	}
	for name, tt := range map[string]struct {
		flows         []traffic.Recent
		calls, failed uint64
		change        string
	}{
		"older success":       {[]traffic.Recent{flow(1, "h2", 9, 0), flow(2, "h2", 1, 1), flow(2, "h2", 2, 2)}, 3, 3, ""},
		"both protocols":      {[]traffic.Recent{flow(1, "http", 9, 9), flow(1, "h2", 1, 0)}, 1, 0, ""},
		"failed as HTTP/1.1":  {[]traffic.Recent{flow(1, "http", 9, 9)}, 9, 9, "the port's protocol is now h2"},
		"succeeded as HTTP/1": {[]traffic.Recent{flow(1, "http", 9, 0)}, 0, 0, ""},
	} {
		if got := sumLatest(tt.flows, "h2"); got.Calls != tt.calls || got.Failed != tt.failed || got.Change != tt.change {
			t.Errorf("%s: got %+v", name, got)
		}
	}
}

// Failures are outdated only if no pod from their time still gets the call.
func TestCalledPodsNewer(t *testing.T) {
	t.Parallel()
	f := &explain.Facts{Call: explain.Call{Host: "web"}}
	var records []model.Endpoint
	for i, name := range []string{"web-1", "web-2"} {
		f.Pods = append(f.Pods, explain.Pod{Name: "shop/" + name, Node: "node1", Assigned: true, Health: model.Healthy.String()})
		records = append(records, model.Endpoint{Service: model.ServiceKey{Namespace: "shop"}, PodName: name, Since: time.Unix(int64(2+2*i), 0)})
	}
	if !areCalledPodsNewer(f, records, time.Unix(1, 0)) || areCalledPodsNewer(f, records, time.Unix(3, 0)) {
		t.Error("want true before both pods started, and false between their starts")
	}
}

// Delayed connections are no evidence once the port is declared as tcp.
func TestDelayBeforeFix(t *testing.T) {
	t.Parallel()
	for protocol, want := range map[string]uint64{"": 2, "http": 2, "tcp": 0} {
		if got := sumLatest([]traffic.Recent{{Protocol: "http", Calls: 2, Delayed: 2}}, protocol); got.Calls != want || got.Delayed != want {
			t.Errorf("protocol %q: got %+v", protocol, got)
		}
	}
}
