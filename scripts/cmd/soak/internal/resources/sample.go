// Package resources measures what the mesh holds on a node and in the API server, compares two measurements, and draws
// a run's measurements as a chart.
package resources

import (
	"fmt"
	"strings"
	"time"
)

// growthLimit is how much of its level after the warm-up a resource may gain.
const growthLimit = 0.1

// Level is the amount of one resource. The name of an amount of memory ends with its unit.
type Level struct {
	Name  string
	Value float64
}

// Sample has the level of each resource at one time, always in the same order.
type Sample struct {
	Time   time.Time
	Levels []Level
}

func (s *Sample) add(name string, count int) {
	s.Levels = append(s.Levels, Level{name, float64(count)})
}

func (s *Sample) addMemory(name string, bytes int) {
	s.Levels = append(s.Levels, Level{name + " (MB)", float64(bytes) / 1e6})
}

// ListGrown describes the resources that have grown by more than a tenth since the baseline.
func (s Sample) ListGrown(baseline Sample) (grown []string) {
	for i, level := range s.Levels {
		if before := baseline.Levels[i].Value; level.Value > before*(1+growthLimit) {
			grown = append(grown, fmt.Sprintf("%s grew from %s to %s", level.Name, formatValue(before), formatValue(level.Value)))
		}
	}
	return grown
}

// FormatTable returns a Markdown table of each resource's first, highest and last level.
func FormatTable(samples []Sample) string {
	var table strings.Builder
	table.WriteString("| Resource | After the warm-up | Highest | At the end |\n|---|---|---|---|\n")
	for i, level := range samples[0].Levels {
		fmt.Fprintf(&table, "| %s | %s | %s | %s |\n", level.Name, formatValue(level.Value), formatValue(findHighest(samples, i)),
			formatValue(samples[len(samples)-1].Levels[i].Value))
	}
	return table.String()
}

func findHighest(samples []Sample, resource int) (highest float64) {
	for _, s := range samples {
		highest = max(highest, s.Levels[resource].Value)
	}
	return highest
}

func formatValue(value float64) string { return strings.TrimSuffix(fmt.Sprintf("%.1f", value), ".0") }
