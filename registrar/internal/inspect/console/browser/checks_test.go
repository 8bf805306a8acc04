package browser_test

import (
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
)

// The checks that passed are folded, and a refresh does not fold them again.
func TestFoldedChecks(t *testing.T) {
	t.Parallel()
	b := startBrowser(t, func(n int) reading.Reading { return newReading(n, 0) })
	b.openPage("/checks")
	const isShown = `document.querySelector("#checks details li").checkVisibility()`
	b.waitFor(`document.querySelector("#checks details") != null`)
	if evaluate[bool](b, isShown) {
		t.Error("a check that passed is not folded")
	}
	evaluate[int](b, `document.querySelector("#checks summary").click(), update().then(() => window.isUpdated = true), 0`)
	b.waitFor("window.isUpdated === true")
	if !evaluate[bool](b, isShown) {
		t.Error("the refresh has folded the checks")
	}
	b.saveScreenshot("checks")
}
