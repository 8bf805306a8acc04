package publisher

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// With a real Envoy, the subsets of ops reach the limit. Envoy then requests no more of them, but still gets a new subset
// of shop.
func TestSubsetsOfOneNamespaceLeaveRoom(t *testing.T) {
	t.Parallel()
	m := newWireMesh(t, wiretest.NewLab(t), "mesh-a.example")
	record := m.addReplica("payments-0", map[string]string{"version": "v1"}).record
	c := m.addPod("client", 0).Client(t, "127.0.0.1:15001", true)
	// The pods of ops are not healthy, so Envoy does not dial them.
	const ofOps, ofShop, pods = "jobs.ops.mesh-a.example", "payments.shop.mesh-a.example", 40
	record.Service, record.Identity.Namespace = model.ServiceKey{Namespace: "ops", Name: "jobs"}, "ops"
	for i := range pods {
		record.UID, record.PodName = fmt.Sprint("job-", i), fmt.Sprint("job-", i)
		record.Addresses = []netip.Addr{netip.AddrFrom4([4]byte{127, 1, 0, byte(i + 1)})}
		m.publishRecord(record, model.Draining)
	}
	m.names.waitFor(t, ofOps)
	m.names.waitFor(t, ofShop)
	for i := range pods {
		if got := selectPod(t, c, ofOps, fmt.Sprint("X-Aether-Pod: job-", i)); !strings.HasPrefix(got, "503 ") {
			t.Fatalf("selection %d: got %q", i, got)
		}
	}
	if requested := len(m.cache.Demanded(cache.OnDemandCluster)); requested == pods {
		t.Errorf("Envoy has requested all %d subsets", requested)
	}
	if got := m.Subsets().Excesses; len(got) != 1 || got[0].Namespace != "ops" {
		t.Errorf("got %+v, want an excess of ops", got)
	}
	if got := selectPod(t, c, ofShop, "X-Aether-Subset-Version: v1"); got != "8080" {
		t.Errorf("a new subset of shop: got %q", got)
	}
}
