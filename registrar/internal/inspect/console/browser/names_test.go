package browser_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/chromedp/kb"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
)

const longPrefix = "platform-storage-production-europe/acme-object-store-seaweedfs-"

// readLongNames returns the nth reading of services whose long names differ only in the middle, and that call each other.
func readLongNames(n int) reading.Reading {
	r := newReading(n, 0)
	r.Node = "ip-10-128-113-207.eu-central-1.compute.internal"
	parts := []string{"filer", "master", "volume"}
	for i, part := range parts {
		key, next := longPrefix+part+"-internal-headless", longPrefix+parts[(i+1)%3]+"-internal-headless"
		pod := reading.Pod{
			Name: key + "-7d9f8c6b5-x2x9z", Node: r.Node, Address: fmt.Sprint("2a05:d014:6d2:8a01:9f3c:1b2e:77aa:100", i),
			Ports: []reading.PodPort{{Number: 8888, Health: "healthy"}, {Number: 18888, Health: "healthy"}},
		}
		r.Services = append(r.Services, reading.Service{
			Key: key, Pods: []reading.Pod{pod}, Ports: []reading.Port{{Number: 8888, Protocol: "http", Pods: 1, Ready: 1}, {Number: 18888, Protocol: "tcp", Pods: 1, Ready: 1}},
		})
		r.Workloads = append(r.Workloads, reading.Workload{Pod: pod.Name, Names: []string{key}, ReportedName: key})
		r.Calls = append(r.Calls, newCall(n, key, next+":8888", 120, 30*i), traffic.Call{Caller: key, Service: next, Port: "18888", Protocol: "tcp", Open: 12, Bytes: new(uint64(n) * 9e7)})
		r.OpenByPod = append(r.OpenByPod, traffic.Call{Service: pod.Name, Port: "18888", Protocol: "tcp", Open: 12, Bytes: new(uint64(n) * 9e7)})
	}
	r.ByPodSince = r.Time.AddDate(-1, 0, 0)
	return r
}

// Long names stay distinct on the map, and every table shows its rate and its failures without scrolling.
func TestLongNames(t *testing.T) {
	t.Parallel()
	b := startBrowser(t, readLongNames)
	const findHidden = `[...document.querySelectorAll("th")].filter(th => /^(Rate|Failed)$/.test(th.textContent.trim()) &&
		th.getBoundingClientRect().right > th.closest(".scroll").getBoundingClientRect().right).map(th => th.closest("section").id + " " + th.textContent)`
	for _, width := range []int64{1280, 1024, 700, 390} {
		b.setWindow(width, "light")
		for name, path := range map[string]string{"overview": "/", "service": "/service?name=" + longPrefix + "filer-internal-headless", "search": "/?q=filer-internal-headless-7d"} {
			b.openPage(path)
			if hidden := evaluate[[]string](b, findHidden); len(hidden) > 0 {
				t.Errorf("on %d pixels, the %s hides %q", width, name, hidden)
			}
			b.saveFullScreenshot(fmt.Sprint(name, "-", width))
		}
	}
	b.openPage("/")
	b.checkMap()
	for selector, want := range map[string]int{".card .name": 5, ".edge text:last-child": 4} {
		texts := evaluate[[]string](b, `[...document.querySelectorAll(".map `+selector+`")].map(e => e.textContent)`)
		if texts = slices.Compact(slices.Sorted(slices.Values(texts))); len(texts) != want || !strings.Contains(strings.Join(texts, " "), "master") {
			t.Errorf("the map has %q, want %d names", texts, want)
		}
	}
}

// A search is one step in the browser's history: Back leads from a result to the search, and from there to the overview.
func TestBackAfterSearch(t *testing.T) {
	t.Parallel()
	b := startBrowser(t, func(n int) reading.Reading { return newReading(n, 0) })
	const showsResults = `location.search == "?q=caller-1" && search.value == "caller-1" && !!document.querySelector("#found a")`
	b.openPage("/checks")
	b.openPage("/")
	before := evaluate[int](b, "history.length")
	evaluate[int](b, "search.focus(), 0")
	b.pressKeys("caller-1")
	if added := evaluate[int](b, "history.length") - before; added != 1 {
		t.Fatalf("the search adds %d entries to the history", added)
	}
	b.pressKeys(kb.Enter)
	b.waitFor(showsResults)
	b.navigateBy(`document.querySelector("#found a").click()`)
	b.waitFor(`location.pathname == "/service"`)
	b.navigateBy("history.back()")
	b.waitFor(showsResults)
	b.navigateBy("history.back()")
	b.waitFor(`location.pathname + location.search == "/" && search.value == "" && !!document.querySelector(".map")`)
}
