package console

import (
	"fmt"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
)

// The size of a sparkline's view box in the template "spark".
const sparkWidth, sparkHeight = 95, 40

// sparkline holds SVG path data for the last minutes. The paths have gaps where nothing was measured.
type sparkline struct {
	Calls, Failed curve
	// Peak is the highest rate, with its unit.
	Peak string
	// IsStale is set if the calls are not measured now.
	IsStale bool
}

type curve struct{ Line, Area string }

// drawCalls draws the rate of all calls, and on the same scale the rate of failed calls if there are any. Raw TCP connections
// that stay open have no such rate, so it draws their bytes.
func drawCalls(s traffic.Stats) sparkline {
	peak, hasFailures := findPeak(s.Series(), readRate), findPeak(s.Series(), readFailedRate) > 0
	if bytes := findPeak(s.Series(), readByteRate); !hasFailures && (s.HidesCalls() || peak == 0 && bytes > 0) {
		if bytes == 0 && !s.HasByteRate() {
			return sparkline{Peak: unknown}
		}
		return sparkline{Calls: drawCurve(s.Series(), readByteRate, bytes), Peak: formatByteRate(bytes), IsStale: !s.Measured}
	}
	out := sparkline{Calls: drawCurve(s.Series(), readRate, peak), Peak: formatRate(peak), IsStale: !s.Measured}
	if hasFailures {
		out.Failed = drawCurve(s.Series(), readFailedRate, peak)
	}
	return out
}

// drawFailures draws only the rate of failed calls. Its scale is at least 5% of all calls, so that a few failures do not
// look like an outage.
func drawFailures(s traffic.Stats) sparkline {
	peak := findPeak(s.Series(), readFailedRate)
	out := sparkline{Peak: formatRate(peak), IsStale: !s.Measured}
	if peak > 0 {
		out.Failed = drawCurve(s.Series(), readFailedRate, max(peak, findPeak(s.Series(), readRate)/20))
	} else if !s.IsOnlyRawTCP() {
		out.Calls = drawCurve(s.Series(), readFailedRate, peak)
	}
	return out
}

func readRate(p traffic.Point) float64       { return p.Rate }
func readByteRate(p traffic.Point) float64   { return p.ByteRate }
func readFailedRate(p traffic.Point) float64 { return p.FailedRate }

func findPeak(points []traffic.Point, read func(traffic.Point) float64) float64 {
	var peak float64
	for _, p := range points {
		peak = max(peak, read(p))
	}
	return peak
}

func drawCurve(points []traffic.Point, read func(traffic.Point) float64, peak float64) curve {
	var out curve
	locate := func(i int) int { return i * sparkWidth / (len(points) - 1) }
	for first := 0; first < len(points); first++ {
		known := slices.IndexFunc(points[first:], func(p traffic.Point) bool { return !p.Known })
		if known < 0 {
			known = len(points) - first
		}
		if known == 0 {
			continue
		}
		var line strings.Builder
		for i := first; i < first+known; i++ {
			fmt.Fprintf(&line, " %d %.0f", locate(i), sparkHeight*(1-read(points[i])/max(peak, 1e-9)))
		}
		out.Line += fmt.Sprintf("M%sh0", line.String()[1:]) // h0 makes a single point visible
		out.Area += fmt.Sprintf("M%d %d%sV%dz", locate(first), sparkHeight, &line, sparkHeight)
		first += known
	}
	return out
}
