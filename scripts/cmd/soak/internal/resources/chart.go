package resources

import (
	"fmt"
	"html"
	"strings"
)

// The chart's layout, in pixels.
const (
	columns                 = 4
	panelWidth, panelHeight = 240, 120
	plotLeft, plotTop       = 44, 26
	plotWidth, plotHeight   = 184, 72
)

// DrawChart returns an SVG image with a panel for each resource. A dashed line marks the level of the first sample.
func DrawChart(samples []Sample) string {
	count := len(samples[0].Levels)
	var svg strings.Builder
	fmt.Fprintf(&svg, `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %d %d" font-family="sans-serif" font-size="10" fill="#444">`+"\n",
		columns*panelWidth, (count+columns-1)/columns*panelHeight)
	svg.WriteString(`<title>Resources during the soak test</title><rect width="100%" height="100%" fill="#fff"/>` + "\n")
	for i := range count {
		fmt.Fprintf(&svg, `<g transform="translate(%d %d)">`, i%columns*panelWidth+plotLeft, i/columns*panelHeight+plotTop)
		drawPanel(&svg, samples, i)
		svg.WriteString("</g>\n")
	}
	svg.WriteString("</svg>\n")
	return svg.String()
}

// drawPanel draws one resource, on a scale from zero to its highest level.
func drawPanel(svg *strings.Builder, samples []Sample, resource int) {
	first, highest := samples[0], max(findHighest(samples, resource), 1)
	duration := max(samples[len(samples)-1].Time.Sub(first.Time), 1)
	findY := func(s Sample) float64 { return plotHeight * (1 - s.Levels[resource].Value/highest) }
	fmt.Fprintf(svg, `<text y="-8" font-size="12" fill="#111">%s</text>`, html.EscapeString(first.Levels[resource].Name))
	fmt.Fprintf(svg, `<g text-anchor="end"><text x="-4" y="7">%s</text><text x="-4" y="%d">0</text><text x="%d" y="%d">%.0f minutes</text></g>`,
		formatValue(highest), plotHeight, plotWidth, plotHeight+12, duration.Minutes())
	fmt.Fprintf(svg, `<path d="M0 0V%dH%d" fill="none" stroke="#ccc"/>`, plotHeight, plotWidth)
	svg.WriteString(`<polyline fill="none" stroke="#1f6feb" stroke-linejoin="round" points="`)
	for _, s := range samples {
		fmt.Fprintf(svg, "%.1f,%.0f ", plotWidth*float64(s.Time.Sub(first.Time))/float64(duration), findY(s))
	}
	fmt.Fprintf(svg, `"/><path d="M0 %.0fH%d" stroke="#777" stroke-dasharray="3 3"/>`, findY(first), plotWidth)
}
