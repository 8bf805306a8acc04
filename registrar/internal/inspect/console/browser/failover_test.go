package browser_test

import (
	"fmt"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
)

// The peer's name fits on the card of a port that has failed over, and on that of a route's backend.
func TestFailover(t *testing.T) {
	t.Parallel()
	ports := map[string]reading.Port{
		"shop/ledger":      {Number: 80, Protocol: "http", Pods: 2, Peer: "mesh-a"},
		"shop/payments-v1": {Number: 80, Protocol: "http", Peer: "production-europe-west-second-cluster", Imported: true},
	}
	b := startBrowser(t, func(n int) reading.Reading {
		r := newShopReading(t, n)
		for i, s := range r.Services {
			if p, ok := ports[s.Key]; ok {
				r.Services[i].Ports = []reading.Port{p}
			}
		}
		for i, c := range r.Calls {
			r.Calls[i].Peer = ports[c.Service].Peer
		}
		return r
	})
	for _, width := range []int64{1280, 360} {
		b.setWindow(width, "light")
		b.openPage("/service?name=shop/ledger")
		b.waitFor(`document.querySelector(".map").textContent.includes("port 80 to mesh-a")`)
		b.checkMap()
		if wide := evaluate[int](b, "document.documentElement.scrollWidth"); wide > int(width) {
			t.Errorf("the page takes %d of %d pixels", wide, width)
		}
		b.saveScreenshot(fmt.Sprint("failover-", width))
	}
}
