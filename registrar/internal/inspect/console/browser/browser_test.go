package browser_test

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/cdproto/performance"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/console"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// timeout only stops a failing test.
const timeout = 3 * time.Minute

// browser displays a server's pages in Chromium. Any message in the JavaScript console fails the test.
type browser struct {
	testing.TB
	ctx context.Context //nolint:containedctx // chromedp keeps the browser in it
	url string
	dir string
}

// startBrowser starts a console for one node, and a Chromium that can reach only this machine. read returns the nth
// reading. startBrowser returns when the pages have rates. Set CHROMIUM to the binary's path if it is not on the PATH.
func startBrowser(t *testing.T, read func(n int) reading.Reading, outside ...model.OutsideReport) browser {
	t.Helper()
	n := 0
	pages := console.NewServer(console.Source{
		Command: "registrar",
		Read: func(context.Context) ([]reading.Reading, error) {
			n++
			return []reading.Reading{read(n)}, nil
		},
		Outside: func(context.Context) ([]model.OutsideReport, error) { return outside, nil },
		Check:   func(context.Context) ([]check.Result, error) { return []check.Result{{Name: "Envoy"}}, nil },
		Explain: func(_ context.Context, pod, target string, _ explain.Request) (explain.Answer, error) {
			return explain.Answer{Summary: pod + " cannot call " + target}, nil
		},
	})
	go pages.Run(t.Context())
	server := httptest.NewServer(pages)
	t.Cleanup(server.Close)
	wait.Within(t, timeout, func() string {
		w := httptest.NewRecorder()
		pages.ServeHTTP(w, httptest.NewRequest(http.MethodGet, server.URL+"/service?name=a/caller", nil))
		if w.Code != http.StatusOK || strings.Contains(w.Body.String(), "unknown") {
			return w.Body.String()
		}
		return ""
	})
	// The profile is not in t.TempDir, whose removal fails the test if one of Chromium's children is still writing.
	options := []chromedp.ExecAllocatorOption{
		chromedp.ExecPath(cmp.Or(os.Getenv("CHROMIUM"), "chromium")), chromedp.StartTimeout(timeout),
		chromedp.WindowSize(1280, 800), chromedp.Flag("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"),
	}
	for _, flag := range []string{
		"headless", "disable-gpu", "disable-quic", "no-first-run", "disable-background-networking", "disable-component-update", "disable-sync",
	} {
		options = append(options, chromedp.Flag(flag, true))
	}
	limited, cancel := context.WithTimeout(t.Context(), 2*timeout) // an open dialog would block forever
	t.Cleanup(cancel)
	ctx, stop := chromedp.NewExecAllocator(limited, options...)
	t.Cleanup(stop)
	ctx, closeTab := chromedp.NewContext(ctx)
	t.Cleanup(closeTab)
	if err := chromedp.Do(ctx); err != nil {
		t.Fatalf("Chromium does not start; install Debian's package chromium, or set CHROMIUM: %v", err)
	}
	err := chromedp.Listen(ctx, func(event any) {
		switch e := event.(type) {
		case *log.EventEntryAdded:
			t.Errorf("the console says %s: %s %s", e.Entry.Level, e.Entry.Text, e.Entry.URL)
		case *runtime.EventConsoleAPICalled:
			t.Errorf("a script writes to the console: %s", e.Type)
		case *runtime.EventExceptionThrown:
			t.Errorf("a script fails: %v", e.ExceptionDetails)
		case *page.EventJavascriptDialogOpening:
			t.Errorf("a page opens a dialog: %s", e.Message)
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	return browser{TB: t, ctx: ctx, url: server.URL, dir: t.ArtifactDir()}
}

// openPage opens a page.
func (b browser) openPage(path string) {
	b.Helper()
	if err := chromedp.Do(b.ctx, chromedp.Navigate(b.url+path)); err != nil {
		b.Fatalf("%s: %v", path, err)
	}
}

// measureCPUTime returns the CPU time that this process and the page's process have used. Other load on the machine
// does not affect it.
func (b browser) measureCPUTime() time.Duration {
	b.Helper()
	var own syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &own); err != nil {
		b.Fatal(err)
	}
	metrics, err := chromedp.Call(b.ctx, performance.GetMetrics, cdp.Empty{})
	if err != nil {
		b.Fatal(err)
	}
	i := slices.IndexFunc(metrics.Metrics, func(m *performance.Metric) bool { return m.Name == "ProcessTime" })
	return time.Duration(own.Utime.Nano() + own.Stime.Nano() + int64(metrics.Metrics[i].Value*float64(time.Second)))
}

// saveScreenshot writes a screenshot to a file that go test -artifacts keeps.
func (b browser) saveScreenshot(name string) {
	b.Helper()
	png, err := chromedp.Run(b.ctx, chromedp.CaptureScreenshot())
	if err != nil {
		b.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(b.dir, name+".png"), png, 0o600); err != nil {
		b.Fatal(err)
	}
}

// saveFullScreenshot is like saveScreenshot, for the page's whole height.
func (b browser) saveFullScreenshot(name string) {
	b.Helper()
	width := evaluate[int64](b, "innerWidth")
	if err := chromedp.Do(b.ctx, chromedp.EmulateViewport(width, evaluate[int64](b, "document.body.offsetHeight"))); err != nil {
		b.Fatal(err)
	}
	b.saveScreenshot(name)
}

// navigateBy runs a statement, and waits until another location has loaded.
func (b browser) navigateBy(statement string) {
	b.Helper()
	from := evaluate[string](b, "setTimeout(() => "+statement+"), location.href")
	wait.Within(b, timeout, func() string {
		// An evaluation fails if the page is replaced meanwhile.
		done, err := chromedp.Run(b.ctx, chromedp.Evaluate[bool](fmt.Sprintf(`location.href != %q && document.readyState == "complete"`, from)))
		if err != nil || !done {
			return fmt.Sprintf("%s has not left %s: %v", statement, from, err)
		}
		return ""
	})
}

// waitFor waits until an expression is true.
func (b browser) waitFor(expression string) {
	b.Helper()
	if _, err := chromedp.Run(b.ctx, chromedp.Poll[bool](expression, chromedp.WithPollingInterval(50*time.Millisecond), chromedp.WithPollingTimeout(timeout))); err != nil {
		b.Fatalf("%s: %v", expression, err)
	}
}

// evaluate returns the value of an expression.
func evaluate[T any](b browser, expression string) T {
	b.Helper()
	value, err := chromedp.Run(b.ctx, chromedp.Evaluate[T](expression))
	if err != nil {
		b.Fatalf("%s: %v", expression, err)
	}
	return value
}

// pressKeys sends key presses to the focused element.
func (b browser) pressKeys(keys string) {
	b.Helper()
	if err := chromedp.Do(b.ctx, chromedp.KeyEvent(keys)); err != nil {
		b.Fatal(err)
	}
}

// setWindow sets the window's width, and its color scheme to light or dark.
func (b browser) setWindow(width int64, scheme string) {
	b.Helper()
	media := emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}}}
	_, err := chromedp.Call(b.ctx, emulation.SetEmulatedMedia, media)
	if err := cmp.Or(err, chromedp.Do(b.ctx, chromedp.EmulateViewport(width, 1000))); err != nil {
		b.Fatal(err)
	}
}

// newCall returns the nth counters of a flow. rate and failed are calls per second.
func newCall(n int, caller, target string, rate, failed int) traffic.Call {
	service, port, _ := strings.Cut(target, ":")
	return traffic.Call{
		Caller: caller, Service: service, Port: port, Protocol: "http",
		Results: map[string]uint64{"200": uint64(300 * n * (rate - failed)), "503": uint64(300 * n * failed)},
	}
}

// newReading returns the nth reading of a node that knows many services, in namespaces of 50 that each form a tree.
// Readings are five minutes apart. An extra service has n in its name, which identifies the reading on the page. Its
// unready pod keeps it from being hidden as idle.
func newReading(n, services int) reading.Reading {
	r := reading.Reading{
		Node: "node1", Time: time.Unix(int64(300*n), 0),
		Services: []reading.Service{
			{Key: fmt.Sprintf("a/reading-%d", n), Ports: []reading.Port{{Number: 8080, Protocol: "http", Pods: 2, Ready: 1}}},
			{Key: "a/server", Names: []string{"server.a.aether.internal"}, Ports: []reading.Port{{Number: 80, Protocol: "http", Pods: 1, Ready: 1}}},
		},
		Calls:     []traffic.Call{newCall(n, "a/caller", "a/server:80", 3, 0)},
		Workloads: []reading.Workload{{Pod: "a/caller-1", Names: []string{"a/caller"}}},
	}
	name := func(i int) string { return fmt.Sprintf("team-%02d/service-%04d", i/50, i) }
	for i := range services {
		s := reading.Service{Key: name(i), Default: 8080}
		for j, number := range []uint16{5432, 8080, 9090} {
			s.Ports = append(s.Ports, reading.Port{Number: number, Protocol: "http", Pods: 3, Ready: 3 - i%50/49})
			if j == i%3 {
				r.Calls = append(r.Calls, newCall(n, name(i-i%50+i%50/4), fmt.Sprint(s.Key, ":", number), 1+i%70, i%140/139))
			}
		}
		r.Services = append(r.Services, s)
		r.Refusals = append(r.Refusals, traffic.Refusal{Caller: name(1), Dialed: fmt.Sprintf("invented-%d.example", i), Reason: "no such name", Count: uint64(n)})
	}
	return r
}

// A page with a thousand services renders in less than a second of CPU time, and then keeps itself up to date.
// It runs alone, because it measures the CPU time of this process.
func TestServices(t *testing.T) {
	b := startBrowser(t, func(n int) reading.Reading { return newReading(n, 1000) })
	b.openPage("/")
	if _, err := chromedp.Call(b.ctx, performance.Enable, performance.EnableParams{}); err != nil {
		t.Fatal(err)
	}
	least := time.Hour
	for range 3 { // the server may read the mesh meanwhile
		before := b.measureCPUTime()
		b.openPage("/")
		evaluate[int](b, "document.body.offsetHeight") // forces layout
		least = min(least, b.measureCPUTime()-before)
	}
	t.Logf("the page takes %s", least)
	if least <= 0 || least >= time.Second {
		t.Errorf("the page takes %s", least)
	}
	const shown = `document.querySelector("a[href*=reading]").textContent`
	b.waitFor(fmt.Sprintf("%s != %q", shown, evaluate[string](b, shown)))
	b.saveScreenshot("namespaces")
	b.pressKeys("/service-0039:90")
	b.waitFor(`document.querySelectorAll("tbody tr").length == 1 && location.search.endsWith("service-0039%3A90")`)
	b.openPage("/?namespace=team-02")
	b.checkMap()
	b.saveScreenshot("namespace")
}

// checkMap checks the map as the browser has drawn it: no two texts overlap, and each text is inside its box.
func (b browser) checkMap() {
	b.Helper()
	const findOverlaps = `(() => {
		const texts = [...document.querySelectorAll(".map text")].filter(e => e.textContent).map(e => [e, e.getBoundingClientRect()]);
		const found = texts.length ? [] : ["no map"];
		texts.forEach(([e, r], i) => {
			const box = e.closest("a").querySelector("rect")?.getBoundingClientRect() ?? r;
			if (r.left < box.left || r.right > box.right) found.push(e.textContent + " leaves its box");
			for (const [other, o] of texts.slice(0, i)) {
				const middle = (r.top + r.bottom) / 2;
				if (r.left < o.right && o.left < r.right && o.top < middle && middle < o.bottom) found.push(e.textContent + " overlaps " + other.textContent);
			}
		});
		return found;
	})()`
	if found := evaluate[[]string](b, findOverlaps); len(found) > 0 {
		b.Errorf("%q", found)
	}
}

// A map with a cycle, a self-call, long names and every kind of label is readable in both color schemes.
func TestMap(t *testing.T) {
	t.Parallel()
	const long = "shop/a-recommendation-memory-warmer-canary"
	b := startBrowser(t, func(n int) reading.Reading {
		r := newReading(n, 0)
		r.Services = append(r.Services, reading.Service{Key: "shop/orders", Ports: []reading.Port{{Number: 80, Protocol: "http", Pods: 120, Ready: 118}, {Number: 50051, Protocol: "http", Pods: 120, Ready: 120}}},
			reading.Service{Key: "shop/stock", Ports: []reading.Port{{Number: 50051, Protocol: "http", Pods: 1, Ready: 1}}, Pods: []reading.Pod{{Name: "shop/stock-1", Node: "node1", Ports: []reading.PodPort{{Number: 50051}}}}})
		r.Services[2].Pods = r.Services[3].Pods
		r.Access = map[string]status.Access{"shop/stock-1": {Rule: access.Rule{{Port: 50051}}}}
		r.Calls = append(r.Calls, newCall(n, "a/caller", "shop/orders:80", 12000, 1), newCall(n, "shop/orders", "shop/stock:50051", 40, 0),
			newCall(n, "shop/stock", "shop/orders:50051", 2, 2), newCall(n, "shop/stock", "shop/stock:50051", 0, 0),
			newCall(n, "a/caller", "shop/stock:50051", 1, 0), newCall(n, "shop/stock", long+":8080", 5, 0))
		r.Calls[1].Plaintext = true
		r.Refusals = []traffic.Refusal{
			{Caller: "a/caller", Dialed: "shop/orders:80", Reason: "not allowed", Count: uint64(90 * n)},
			{Caller: "a/caller", Dialed: "shop/orders:17777", Reason: "no such port", Count: uint64(90 * n)},
			{Caller: "shop/orders", Dialed: "paymnets.shop.aether.internal", Reason: "no such name", Count: uint64(n)},
		}
		return r
	})
	for width, scheme := range map[int64]string{1280: "light", 1920: "dark"} {
		b.setWindow(width, scheme)
		b.openPage("/")
		b.checkMap()
		if red := evaluate[int](b, `+getComputedStyle(document.body).backgroundColor.match(/\d+/)[0]`); red < 128 != (scheme == "dark") {
			t.Errorf("the %s background has %d of 255 red", scheme, red)
		}
		b.saveScreenshot(scheme)
	}
	// The layout holds in the widest common font too.
	evaluate[string](b, `document.body.style.fontFamily = "DejaVu Sans"`)
	b.checkMap()
}

// The keyboard reaches a failing edge and opens its explanation. The focus is visible, and stays on the edge when a
// refresh adds other edges before it.
func TestKeyboard(t *testing.T) {
	t.Parallel()
	var grown atomic.Bool
	b := startBrowser(t, func(n int) reading.Reading {
		r := newReading(n, 0)
		r.Calls[0] = newCall(n, "a/caller", "a/server:80", 3, 1)
		if grown.Load() {
			r.Calls = append(r.Calls, newCall(n, "a/another", "a/caller:80", 1, 0))
		}
		return r
	})
	b.openPage("/")
	const onEdge = `document.activeElement.matches(".edge.failing:focus-visible") && getComputedStyle(document.activeElement.querySelector("rect")).strokeWidth == "2.5px"`
	for presses := 0; !evaluate[bool](b, onEdge); presses++ {
		if presses == 20 {
			t.Fatal("Tab does not reach the edge")
		}
		b.pressKeys(kb.Tab)
	}
	// Neither selected text nor a tab in the background stops the refresh.
	evaluate[int](b, `getSelection().selectAllChildren(document.querySelector("h1")), Object.defineProperty(document, "hidden", {value: true}), 0`)
	grown.Store(true)
	b.waitFor(`document.querySelectorAll(".map .edge").length == 2`)
	if !evaluate[bool](b, onEdge+` && document.querySelectorAll(".edge.faded").length == 1`) {
		t.Fatalf("after a refresh, the focus is on %s", evaluate[string](b, "document.activeElement.outerHTML"))
	}
	if _, err := chromedp.RunResponse(b.ctx, chromedp.KeyEvent(kb.Enter)); err != nil {
		t.Fatal(err)
	}
	if got := evaluate[string](b, `document.querySelector(".verdict b").textContent`); !strings.HasSuffix(got, "a/caller-1 cannot call server.a.aether.internal:80") {
		t.Errorf("the explanation is %q", got)
	}
}

// On a narrow screen only the tables and the map overflow, and they scroll independently. Only long names wrap.
func TestNarrow(t *testing.T) {
	t.Parallel()
	long := "a-namespace-of-a-team/" + strings.Repeat("payments", 7)
	b := startBrowser(t, func(n int) reading.Reading {
		r := newReading(n, 3)
		r.Node, r.Problems = "node1", []string{"the registry is stale: " + strings.Repeat("/a/directory", 12)}
		r.Services = append(r.Services, reading.Service{
			Key: long, Names: []string{strings.Repeat("payments", 7) + ".a-namespace-of-a-team.aether.internal"}, Addresses: []string{"198.18.0.3", "fd70:6f72:746f::3"}, Default: 8080,
			Ports: []reading.Port{{Number: 8080, Protocol: "http", Pods: 1}}, Pods: []reading.Pod{{Name: long + "-7d9f", Node: "node1", Address: "10.1.0.3", Ports: []reading.PodPort{{Number: 8080, Health: "unhealthy"}}}},
		})
		r.PodProblems = map[string][]string{long + "-7d9f": {"NotListening: nothing listens on port 8080 where the mesh delivers, so no request is sent there; listen on the pod's address"}}
		r.Refusals = append(r.Refusals, traffic.Refusal{Caller: long, Dialed: strings.Repeat("payments", 12), Reason: "no such name", Count: 7})
		rule := access.Rule{{Port: 8080, Callers: access.Callers{Identities: []access.Identity{"ns/shop/sa/checkout", access.Identity("ns/" + long)}}}}
		r.Access = map[string]status.Access{long + "-7d9f": {Rule: rule, DryRun: access.Rule{{Port: 8080}}}}
		r.Plaintext = []status.PlaintextCount{{Service: long, Port: 8080, Admitted: 12, Refused: 3, LastAdmitted: r.Time, LastRefused: r.Time}}
		return r
	})
	for _, width := range []int64{700, 360} {
		b.setWindow(width, "light")
		for name, path := range map[string]string{"overview": "/", "service": "/service?name=" + long, "refused": "/refused", "plaintext": "/plaintext", "checks": "/checks"} {
			b.openPage(path)
			if wide := evaluate[int](b, "document.documentElement.scrollWidth"); wide > int(width) {
				t.Errorf("%s takes %d of %d pixels", path, wide, width)
			}
			if wrapped := evaluate[[]string](b, `[...document.querySelectorAll("code:not(.callers *), .callers .word, td a")].filter(e => { const r = new Range(); r.selectNodeContents(e); return r.getClientRects().length > 1 && !(e.matches(".name") && e.textContent.length > 12) }).map(e => e.textContent)`); len(wrapped) > 0 {
				t.Errorf("%s on %d pixels wraps %q", path, width, wrapped)
			}
			if width == 360 {
				b.saveScreenshot(name)
			}
		}
	}
	b.openPage("/")
	const table = `document.querySelector("#ports .scroll")`
	evaluate[int](b, table+`.scrollLeft = 50, document.querySelector("h1").textContent = "old", update(), 0`)
	b.waitFor(`document.querySelector("h1").textContent != "old"`)
	if moved := evaluate[int](b, table+".scrollLeft"); moved != 50 {
		t.Errorf("a new state moves the table from 50 to %d", moved)
	}
}

// The browser does not interpret names as markup.
func TestNamesAreText(t *testing.T) {
	t.Parallel()
	const name = `"><script>alert(1)</script>`
	b := startBrowser(t, func(n int) reading.Reading {
		r := newReading(n, 0)
		r.Node, r.Problems, r.PodProblems = name, []string{name}, map[string][]string{name: {name}}
		r.Services = append(r.Services, reading.Service{Key: name, Names: []string{name}, Ports: []reading.Port{{Number: 1, Protocol: name}}, Pods: []reading.Pod{{Name: name, Node: name}}})
		r.Calls = append(r.Calls, newCall(n, name, name+":"+name, 2, 1))
		r.Refusals = []traffic.Refusal{{Caller: name, Dialed: name + name, Reason: name, Count: uint64(n)}}
		r.Routes = &traffic.RouteCounters{Calls: []traffic.Call{newCall(n, name, name+":1", 2, 1)}}
		r.Routes.Calls[0].Route = name
		return r
	})
	escaped := url.QueryEscape(name)
	for _, path := range []string{"/", "/refused", "/checks", "/service?name=" + escaped, "/?q=" + escaped + "&order=" + escaped} {
		b.openPage(path)
		if n := evaluate[int](b, "document.scripts.length"); n != 1 || !evaluate[bool](b, `document.body.textContent.includes("<script>")`) {
			t.Errorf("%s has %d scripts, or lacks the name", path, n)
		}
	}
	b.openPage("/service?name=" + escaped)
	if got := evaluate[string](b, `document.querySelector("#requests span.name").textContent`); got != name {
		t.Errorf("the route is %q, want %q", got, name)
	}
}

// A slash can be typed into the Explain page's form, and what the form sends stays out of the URL.
func TestExplainForm(t *testing.T) {
	t.Parallel()
	b := startBrowser(t, func(n int) reading.Reading { return newReading(n, 1) })
	b.openPage("/service?name=a/caller")
	b.openPage(evaluate[string](b, `document.querySelector("a[href^='/explain']").getAttribute("href")`))
	b.waitFor(`(document.querySelector("[name=path]").focus(), true)`)
	b.pressKeys("/a/secret")
	if _, err := chromedp.RunResponse(b.ctx, chromedp.KeyEvent(kb.Enter)); err != nil {
		t.Fatal(err)
	}
	b.waitFor(`document.querySelector("[name=path]")?.defaultValue === "/a/secret" && !location.href.includes("secret")`)
}
