package browser_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// The table of outside calls and a map with outside destinations fit a laptop and a phone, in both color schemes.
func TestOutside(t *testing.T) {
	t.Parallel()
	newCalls := func(caller string, kind model.OutsideKind, name string, port uint16, opened, unanswered uint64, age time.Duration) model.OutsideCalls {
		key := model.OutsideKey{Namespace: "shop", Caller: caller, Kind: kind, Destination: name, Port: port, Protocol: model.OutsideTCP}
		return model.OutsideCalls{OutsideKey: key, Opened: opened, Unanswered: unanswered, LastSeen: time.Now().Add(-age), LastUnanswered: time.Now().Add(-age)}
	}
	calls := []model.OutsideCalls{
		newCalls("cart", model.OutsideHost, "api.example.com", 443, 840, 0, 0),
		newCalls("cart", model.OutsideAddress, "2001:db8:1234:5678::7", 8125, 3, 0, 0),
		newCalls("cart", model.OutsideHost, "hooks.example.org", 443, 123456, 123456, 0),
		newCalls("cart", model.OutsideHost, "orders.cluster-c9akciq32.eu-west-1.db.example.net", 5432, 10, 2, 3*time.Hour),
		newCalls("cart", model.OutsideService, "legacy/inventory", 80, 96, 0, 0),
		newCalls("cart", model.OutsideAddress, "192.0.2.7", 25, 1, 0, time.Hour),
		{Namespace: "batch", Caller: "crawler", Kind: model.OutsideOther, Opened: 4616, LastSeen: time.Now()},
	}
	calls[0].Open, calls[0].OtherHosts, calls[1].Protocol = 2, []string{"files.example.com", "status-page.example.com"}, model.OutsideUDP
	b := startBrowser(t, func(n int) reading.Reading { return newShopReading(t, n) },
		model.OutsideReport{Node: "node1", Calls: calls}, model.OutsideReport{Node: "node2", Disabled: true})
	for _, width := range []int64{1280, 360} {
		for _, scheme := range []string{"light", "dark"} {
			b.setWindow(width, scheme)
			for name, path := range map[string]string{"table": "/outside", "map": "/service?name=shop/cart"} {
				b.openPage(path)
				b.waitFor(`document.body.textContent.includes("hooks.example.org")`)
				if name == "map" {
					b.checkMap()
				}
				if wide := evaluate[int](b, "document.documentElement.scrollWidth"); wide > int(width) {
					t.Errorf("%s takes %d of %d pixels", path, wide, width)
				}
				b.saveScreenshot(fmt.Sprint(name, "-", width, "-", scheme))
			}
		}
	}
}
