package federation

import (
	"fmt"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/load"
)

// While the owner replaces its pods one by one, HTTP/2 requests from the other mesh succeed, and none reaches a
// wrong port or another service that reuses a pod IP. With two pods, both get a share of the requests.
func TestRollout(t *testing.T) {
	p := startPair(t, 2)
	url := "http://" + payments + ":9090/"

	// A connection carries 1,000 requests to a single pod, so this opens at least ten connections.
	got := load.Get(t, p.client, "-h2", "-c", "16", "-n", "10000", url).Stop(t, fromService("payments", 9090))
	for _, pod := range []string{"payments-1", "payments-2"} {
		if share := got.Answers["200 "+pod+":9090"]; share < got.Requests/10 {
			t.Errorf("%s got %d of %d requests", pod, share, got.Requests)
		}
	}

	requests := 10000
	if testing.Short() {
		requests = 2500
	}
	during := load.Get(t, p.client, "-h2", "-c", "16", "-rate", "300", "-n", fmt.Sprint(requests), url)
	for i := 3; during.Running(); i++ {
		p.pods = append(p.pods, addPod(t, p.Owner, newServerSpec(fmt.Sprintf("payments-%d", i), "payments")))
		waitHealthy(t, p.Owner, 3)
		former := p.pods[0]
		p.pods = p.pods[1:]
		if err := former.Delete(t.Context()); err != nil {
			t.Fatal(err)
		}
		successor := newServerSpec(fmt.Sprintf("ledger-%d", i), "ledger")
		successor.IP = former.IP
		addPod(t, p.Owner, successor)
	}
	if got := during.Stop(t, fromService("payments", 9090)); len(got.Answers) < 3 { // there were two pods before
		t.Errorf("no new pod got requests: %v", got.Answers)
	}
}
