package browser_test

import (
	"sync/atomic"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
)

// An open page fades its counts when the only node stops responding.
func TestStale(t *testing.T) {
	t.Parallel()
	var isSilent atomic.Bool
	b := startBrowser(t, func(n int) reading.Reading {
		if isSilent.Load() {
			return reading.Reading{Node: "node1", Problems: []string{"the registrar has not responded for 7s"}}
		}
		return newReading(n, 2)
	})
	b.openPage("/")
	const countFaded = `[...document.querySelectorAll(".tiles, .split, #ports")].filter(e => getComputedStyle(e).opacity < 1).length`
	b.waitFor(countFaded + " == 0")
	isSilent.Store(true)
	b.waitFor(`document.querySelector(".banner.failing") != null`)
	if faded := evaluate[int](b, countFaded); faded != 3 {
		t.Errorf("%d of the tiles, the map and the table are faded", faded)
	}
	b.saveScreenshot("stale")
}
