package node

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/expect"
	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
)

// Pods of payments are replaced by pods that add port 9090, and then by pods without it. All of them listen on 9090.
// Every call gets a response from a pod that advertises its port, or a clean refusal while there is no such pod. If
// pods advertise 9090 when they should not, the same check detects the misrouted calls.
func TestPortIsAddedAndRemoved(t *testing.T) {
	for _, tt := range []struct {
		name    string
		without string // ports of the pods that should not advertise 9090
		right   bool
	}{
		{name: "as declared", without: "8080,5432=tcp", right: true},
		{name: "advertised by mistake", without: "8080,9090=h2,5432=tcp"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			n := startNode(t, node.Options{RegistrarFlags: []string{patientDrain}})
			client := addClient(t, n, "client")
			var pods []*node.Pod
			timeline := expect.Timeline{Window: time.Second}
			// Each change takes effect at some time during its step, which can outlast the window on a busy machine.
			replace := func(annotated string, advertised ...uint16) {
				t.Helper()
				former := pods
				for range 2 {
					began := time.Now()
					p := addPod(t, n, paymentsPod(fmt.Sprintf("payments-%d", len(timeline.Spans)), annotated, "http:8080", "h2:9090", "tcp:5432"))
					pods = append(pods, p)
					waitHealthy(t, n, 8080, len(pods))
					timeline.Spans = append(timeline.Spans, expect.Span{Pod: p.Spec.Name, Default: 8080, Ports: advertised, Reachable: began, From: time.Now()})
				}
				for _, p := range former {
					i := slices.IndexFunc(timeline.Spans, func(s expect.Span) bool { return s.Pod == p.Spec.Name })
					timeline.Spans[i].To = time.Now()
					removePod(t, p)
					timeline.Spans[i].Gone = time.Now()
				}
				pods = pods[len(former):]
			}
			replace(tt.without, 8080, 5432)
			const service = "payments.aether.internal"
			calls := load.Call(t, client,
				"http://"+service+"?rate=10", "post://"+service+":8080?rate=20", "post://"+service+":9090?rate=20",
				"grpc://"+service+":9090?rate=10", "tcp://"+service+":5432?rate=10")
			const callsPerState = 20
			calls.AwaitCalls(t, callsPerState)
			replace("8080,9090=h2,5432=tcp", 8080, 9090, 5432)
			calls.AwaitCalls(t, callsPerState)
			replace(tt.without, 8080, 5432)
			calls.AwaitCalls(t, callsPerState)
			report := calls.Stop(t, load.Want{AnyFailure: true}).Report(timeline)
			t.Logf("\n%s", report)
			total := report.Total()
			switch err := report.Err(); {
			case !tt.right && (total.WrongLandings == 0 || expect.IsVoid(err)):
				t.Errorf("the check missed the calls to a port that their pod does not advertise: %v", err)
			case tt.right && total.WrongLandings+total.Resets+total.Failures > 0:
				// There are so few calls that one late call misses the rate, which matters only if it can explain a failure.
				expect.Record(t, err)
			}
		})
	}
}
