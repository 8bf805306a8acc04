package node

import (
	"fmt"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// exhaustMirrors sends more copies to a mirror that hangs than the whole node may have in progress. It checks that ops gets
// its share, and that the other copies and those that are too large are counted.
func exhaustMirrors(t *testing.T, n neighbors) {
	t.Helper()
	const requests, share, metric, ofOps = 1100, 256, "portolan_mirror_dropped_total", `owner_namespace="ops"`
	client, server := n.addNamed(t, ops, servingPod("copier", "http:8080")), n.addNamed(t, ops, servingPod("frozen"))
	mirror := startRecorder(t, server, 8080)
	nodetest.AwaitCaptured(t, client, server)
	n.createService(t, ops, "frozen", server)
	parent := n.createService(t, ops, "copied", client)
	n.ApplyRoute(t, routeOn(parent, 80), mirrorTo(controlplane.ServiceRef("frozen", 80))+sendTo(80, "copied"))
	call := httpCall{from: client, address: parent.Address(80)}
	awaitCopy(t, call, mirror)

	large := call.with("/large", "x-portolan-owner", shop)
	large.body = strings.Repeat("x", 300<<10)
	for _, large.isH2 = range []bool{false, true} {
		large.open(t).wantResult(t, "copier:8080")
	}
	// Over HTTP/2, the copies also pass the cluster that all namespaces share.
	call.isH2 = true
	if got := call.with("/hang").open(t).count(requests); got["copier:8080"] != requests {
		t.Errorf("got %v, want only copier:8080", got)
	}
	nodetest.AwaitMetric(t, 2, metric, ofOps, `reason="too_large"`)
	// On a slow machine, the first copies time out and make room before the last ones are sent.
	wait.Within(t, readyTimeout, func() string {
		delivered, dropped := len(mirror.list("/hang")), int(nodetest.SumMetric(t, metric, ofOps, `reason="share"`))
		if delivered < share || dropped == 0 || delivered+dropped != requests {
			return fmt.Sprintf("of %d copies, %d were delivered and %d counted as dropped", requests, delivered, dropped)
		}
		return ""
	})
	if lost := nodetest.SumMetric(t, metric, `owner_namespace="shop"`); lost != 0 {
		t.Errorf("shop has lost %v copies", lost)
	}
}
