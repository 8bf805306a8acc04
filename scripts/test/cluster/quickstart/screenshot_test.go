package quickstart

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"os"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

var screenshots = flag.Bool("screenshots", false, "write the tutorial's pictures to docs/images, and send no requests that would spoil them")

// pauseForPictures gives the console the history that it has when a person follows the tutorial.
func pauseForPictures(t *testing.T, d time.Duration) {
	t.Helper()
	if *screenshots {
		wait.Sleep(t.Context(), d)
	}
}

// takePicture saves the console's overview, down to its table of ports.
func takePicture(t *testing.T, address, name string) {
	t.Helper()
	if !*screenshots {
		return
	}
	ctx, cancel := context.WithTimeout(t.Context(), commandTimeout)
	defer cancel()
	ctx, stop := chromedp.NewExecAllocator(ctx,
		chromedp.ExecPath(cmp.Or(os.Getenv("CHROMIUM"), "chromium")), chromedp.StartTimeout(time.Minute),
		chromedp.Flag("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"), chromedp.Flag("font-render-hinting", "none"),
		chromedp.Flag("headless", true), chromedp.Flag("disable-gpu", true), chromedp.Flag("hide-scrollbars", true),
		chromedp.Flag("disable-lcd-text", true), chromedp.Flag("no-first-run", true), chromedp.Flag("disable-background-networking", true))
	defer stop()
	ctx, closeTab := chromedp.NewContext(ctx)
	defer closeTab()
	resize := func(height int64) error {
		return chromedp.Do(ctx, chromedp.EmulateViewport(1280, height, chromedp.EmulateScale(1.5)))
	}
	if err := errors.Join(resize(300), chromedp.Do(ctx, chromedp.Navigate(address))); err != nil {
		t.Fatal(err)
	}
	height, err := chromedp.Run(ctx, chromedp.Evaluate[int64](`Math.floor(document.getElementById("ports").getBoundingClientRect().top)`))
	if err := errors.Join(err, resize(height)); err != nil {
		t.Fatal(err)
	}
	png, err := chromedp.Run(ctx, chromedp.CaptureScreenshot())
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(repo.Path("docs/images/"+name+".png"), png, 0o644); err != nil {
		t.Fatal(err)
	}
}
