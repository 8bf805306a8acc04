package nodetest

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const (
	metricsAddress = "127.0.0.1:15073"
	// MetricsFlag is the registrar's flag for a node whose traffic metrics the test reads.
	MetricsFlag = "--metrics-address=" + metricsAddress
)

// SumMetric returns the sum of the node's series of a metric that have all the labels, each written as name="value".
func SumMetric(tb testing.TB, name string, labels ...string) float64 {
	tb.Helper()
	return sumSeries(tb, listSeries(tb, name), labels)
}

// AwaitMetric waits until SumMetric reaches minimum. Envoy counts a call after it completes.
func AwaitMetric(tb testing.TB, minimum int, name string, labels ...string) {
	tb.Helper()
	wait.For(tb, func() string {
		series := listSeries(tb, name)
		if got := sumSeries(tb, series, labels); got < float64(minimum) {
			return fmt.Sprintf("%s%v is %v, want at least %d; its series are:\n%s", name, labels, got, minimum, strings.Join(series, ""))
		}
		return ""
	})
}

func sumSeries(tb testing.TB, series, labels []string) (sum float64) {
	tb.Helper()
	for _, line := range series {
		fields := strings.FieldsFunc(line, func(r rune) bool { return strings.ContainsRune("{,} \n", r) })
		if slices.ContainsFunc(labels, func(label string) bool { return !hasLabel(line, label) }) {
			continue
		}
		value, err := strconv.ParseFloat(fields[len(fields)-1], 64)
		if err != nil {
			tb.Fatalf("series %q: %v", line, err)
		}
		sum += value
	}
	return sum
}

// listSeries returns the lines of one metric.
func listSeries(tb testing.TB, name string) []string {
	tb.Helper()
	request, err := http.NewRequestWithContext(wait.Context(tb), http.MethodGet, "http://"+metricsAddress+"/metrics", http.NoBody)
	if err != nil {
		tb.Fatal(err)
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		tb.Fatal(err)
	}
	defer response.Body.Close()
	page, err := io.ReadAll(response.Body)
	if err != nil {
		tb.Fatal(err)
	}
	return slices.DeleteFunc(slices.Collect(strings.Lines(string(page))), func(line string) bool {
		return !strings.HasPrefix(line, name+"{") && !strings.HasPrefix(line, name+" ")
	})
}

// hasLabel reports whether a series has a label such as failure="no route", whose value may contain spaces.
func hasLabel(series, label string) bool {
	return strings.Contains(series, "{"+label) || strings.Contains(series, ","+label)
}
