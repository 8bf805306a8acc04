package collect

import (
	"fmt"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Raw TCP bypasses a dry run, but bypasses an enforced limit only while an older connection stays open. An open request does not.
func TestListRawTCPCallers(t *testing.T) {
	t.Parallel()
	now := time.Unix(10000, 0)
	pod := model.Pod{Namespace: "shop", Service: model.ServiceKey{Name: "web"}}
	pod.Access.Limits = annotation.RateLimits{{Port: 80, Rate: 1, DryRun: true}, {Port: 81, Rate: 1}}
	f := Facts{TrustDomain: "td", Now: now, LastCalls: map[stats.Call]LastCall{}}
	for _, number := range []string{"80", "81", "82"} {
		for caller, passed := range map[string]time.Time{"closed": now, "old": now.Add(-time.Hour)} {
			f.LastCalls[stats.Call{
				SourceNamespace: "a", SourceService: caller, DestinationNamespace: "shop", DestinationService: "web", Port: number, Protocol: "tcp",
			}] = LastCall{Passed: passed}
		}
	}
	var r Recorder
	r.RecordOpen(pod, model.OpenCall{Port: 81, CallerID: "spiffe://td/ns/a/sa/open", At: now})
	r.RecordOpen(pod, model.OpenCall{Port: 81, CallerID: "spiffe://td/ns/a/sa/stream", Method: "GET", Path: "/", At: now})
	f.Open, _ = r.ListOpen(now)
	if got := fmt.Sprint(f.ListRawTCPCallers(pod, now.Add(-time.Minute))); got != "map[80:[ns/a/sa/closed] 81:[ns/a/sa/open]]" {
		t.Errorf("got %s", got)
	}
}
