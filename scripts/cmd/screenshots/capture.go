package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
)

const captureTimeout = 5 * time.Minute

// The values of picture.height.
const (
	wholePage  = `document.documentElement.scrollHeight`
	abovePorts = `Math.floor(document.getElementById("ports").getBoundingClientRect().top)`
)

// picture is a page as it appears in a window. scheme is light or dark.
type picture struct {
	name, path, scheme string
	width              int64
	// height is a script that measures the loaded page.
	height string
}

func listDocPictures() []picture {
	return []picture{
		{"console", "/", "light", 1280, abovePorts},
		{"console-service", "/service?name=shop/payments", "dark", 1280, wholePage},
		{"console-explain", "/explain?caller=shop/storefront&service=shop/cart&port=80", "light", 1280, wholePage},
	}
}

// listLinks is a script that returns the pages to which the overview links, without its own variants.
const listLinks = `[...document.querySelectorAll("a[href]")].map(a => new URL(a.getAttribute("href"), location))
	.filter(u => u.pathname != "/").map(u => u.pathname + decodeURIComponent(u.search))`

// parameterSyntax matches what a picture's name omits of its path.
var parameterSyntax = regexp.MustCompile(`[?&]\w+=|[^\w-]`)

// listReviewPictures returns the overview, and every page that it links to.
func listReviewPictures(ctx context.Context) ([]picture, error) {
	if err := chromedp.Do(ctx, chromedp.Navigate("http://"+consoleAddress)); err != nil {
		return nil, err
	}
	paths, err := chromedp.Run(ctx, chromedp.Evaluate[[]string](listLinks))
	out := []picture{{"overview", "/", "light", 1280, wholePage}, {"overview-all-rows", "/?all=1", "dark", 1920, wholePage}}
	for _, path := range slices.Compact(slices.Sorted(slices.Values(paths))) {
		out = append(out, picture{strings.Trim(parameterSyntax.ReplaceAllString(path, "-"), "-"), path, "light", 1280, wholePage})
	}
	return out, err
}

func capturePages(ctx context.Context, s settings) error {
	ctx, cancel := context.WithTimeout(ctx, captureTimeout)
	defer cancel()
	ctx, stop := chromedp.NewExecAllocator(ctx,
		chromedp.ExecPath(s.chromium), chromedp.UserDataDir(filepath.Join(logDir, "chromium")), chromedp.StartTimeout(time.Minute),
		chromedp.ModifyCmdFunc(lowerPriority),
		chromedp.Flag("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"), chromedp.Flag("font-render-hinting", "none"),
		chromedp.Flag("headless", true), chromedp.Flag("disable-gpu", true), chromedp.Flag("hide-scrollbars", true),
		chromedp.Flag("disable-lcd-text", true), chromedp.Flag("no-first-run", true), chromedp.Flag("disable-background-networking", true))
	defer stop()
	ctx, closeTab := chromedp.NewContext(ctx)
	defer closeTab()
	pictures := listDocPictures()
	if s.all {
		more, err := listReviewPictures(ctx)
		if err != nil {
			return fmt.Errorf("list the overview's links: %w", err)
		}
		pictures = append(pictures, more...)
	}
	for _, p := range pictures {
		if err := p.capture(ctx, filepath.Join(s.out, p.name+".png")); err != nil {
			return fmt.Errorf("capture %s: %w", p.path, err)
		}
	}
	return nil
}

func (p picture) capture(ctx context.Context, file string) error {
	resize := func(height int64) error {
		return chromedp.Do(ctx, chromedp.EmulateViewport(p.width, height, chromedp.EmulateScale(1.5)))
	}
	if err := resize(300); err != nil { // a page is at least as high as its window
		return err
	}
	media := emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: p.scheme}}}
	if _, err := chromedp.Call(ctx, emulation.SetEmulatedMedia, media); err != nil {
		return err
	}
	if err := chromedp.Do(ctx, chromedp.Navigate("http://"+consoleAddress+p.path)); err != nil {
		return err
	}
	height, err := chromedp.Run(ctx, chromedp.Evaluate[int64](p.height))
	if err := errors.Join(err, resize(height)); err != nil {
		return err
	}
	png, err := chromedp.Run(ctx, chromedp.CaptureScreenshot())
	if err != nil {
		return err
	}
	return os.WriteFile(file, png, 0o644)
}
