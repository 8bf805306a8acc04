package usage

import (
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// passSurvey lets one survey of the pod ops/load pass, which sends this many requests per second and has this many that Envoy has
// not read. It returns the pod's delay.
func (n *testNode) passSurvey(rate uint64, unread int) (delay time.Duration) {
	n.edit(func() {
		n.setRateLocked(model.ServiceKey{Namespace: "ops", Name: "load"}, rate)
		for i := range n.sockets["ops/load"] {
			n.sockets["ops/load"][i].HasUnread = i < unread
		}
	})
	for surveys := n.countSurveys(); n.countSurveys() == surveys; {
		n.setHeap(10, sampleInterval)
	}
	n.setHeap(10, queueSamples*sampleInterval)
	n.edit(func() {
		for _, p := range n.pods {
			if got := n.limits[p.Key.String()].Delay; p.Netns == "ops/load" {
				delay = got
			} else if got != 0 {
				n.t.Errorf("%s is delayed by %v", p.Netns, got)
			}
		}
	})
	return delay
}

func (n *testNode) addFlood(neighbor string) {
	n.addPod("ops/load", 0, buildHTTP(512))
	n.addPod("ops/cron", 0, buildHTTP(1))
	n.addPod(neighbor, 0, buildHTTP(2))
	n.passSurvey(5000, 0) // the first survey has no rates
}

// The delay grows while the flood waits in Envoy, shrinks when it no longer does, and ends soon after the flood.
func TestFloodIsDelayed(t *testing.T) {
	t.Parallel()
	runOnNode(t, model.SharesEnforce, func(n *testNode) {
		n.addFlood("shop/web")
		for i, step := range []struct {
			rate   uint64
			unread int
			wantMS int64
		}{{5000, 5, 0}, {5000, 30, 60}, {5000, 20, 100}, {2500, 0, 90}, {100, 100, 45}, {100, 0, 22}, {100, 0, 0}} {
			got := n.passSurvey(step.rate, step.unread).Milliseconds()
			if got < step.wantMS*19/20 || got > step.wantMS*21/20 { // a survey's period includes some of the previous step
				t.Errorf("step %d: the delay is %d ms, want %d", i, got, step.wantMS)
			}
			if got > 0 {
				n.want("delayed cpu-time ops/load")
			}
		}
		n.want()
		for range 5 {
			n.passSurvey(5000, 512)
		}
		if got := n.ListFindings()[0].Message; !strings.Contains(got, "waits 1000 ms") {
			t.Errorf("at the longest delay, the message is %q", got)
		}
	})
}

// On a slow CPU, a flood is recognized by its queue instead of its rate.
func TestFloodOnSlowCPU(t *testing.T) {
	t.Parallel()
	for mode, want := range map[model.ShareMode]string{model.SharesEnforce: "delayed", model.SharesWarn: "warned"} {
		runOnNode(t, mode, func(n *testNode) {
			n.addFlood("shop/web")
			n.passSurvey(1500, minFloodQueue-1)
			n.want()
			n.passSurvey(1500, 30)
			n.want(want + " cpu-time ops/load")
		})
	}
}

// Nothing is delayed without enforcement, without another namespace, or if Envoy is slow because it lacks CPU time.
func TestFloodIsNotDelayed(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		mode     model.ShareMode
		neighbor string
		rate     uint64
	}{
		"warn":    {model.SharesWarn, "shop/web", 5000},
		"alone":   {model.SharesEnforce, "ops/web", 5000},
		"starved": {model.SharesEnforce, "shop/web", 700},
	} {
		runOnNode(t, tt.mode, func(n *testNode) {
			n.addFlood(tt.neighbor)
			if got := n.passSurvey(tt.rate, 300); got != 0 {
				t.Errorf("%s: the delay is %v", name, got)
			}
		})
	}
}
