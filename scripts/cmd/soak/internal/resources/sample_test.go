package resources

import (
	"encoding/xml"
	"slices"
	"strings"
	"testing"
	"time"
)

func newSample(minute int, values ...float64) Sample {
	s := Sample{Time: time.Unix(int64(minute)*60, 0)}
	for i, value := range values {
		s.Levels = append(s.Levels, Level{[]string{"heap", "pins", "a <name>"}[i], value})
	}
	return s
}

// Only growth beyond a tenth is a leak, and so is anything of which there was nothing.
func TestListGrown(t *testing.T) {
	t.Parallel()
	got := newSample(1, 110, 111, 1).ListGrown(newSample(0, 100, 100, 0))
	if want := []string{"pins grew from 100 to 111", "a <name> grew from 0 to 1"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// The table and the chart have every resource with every sample.
func TestTableAndChart(t *testing.T) {
	t.Parallel()
	samples := []Sample{newSample(0, 10, 1, 0), newSample(5, 20.25, 1, 0), newSample(10, 10.5, 1, 0)}
	if got := FormatTable(samples); !strings.Contains(got, "| heap | 10 | 20.2 | 10.5 |") {
		t.Errorf("the table is:\n%s", got)
	}
	var chart struct {
		Panels []struct {
			Line struct {
				Points string `xml:"points,attr"`
			} `xml:"polyline"`
		} `xml:"g"`
	}
	if err := xml.Unmarshal([]byte(DrawChart(samples)), &chart); err != nil {
		t.Fatal(err)
	}
	if len(chart.Panels) != 3 || chart.Panels[0].Line.Points != "0.0,36 92.0,0 184.0,35 " {
		t.Errorf("the panels are %+v", chart.Panels)
	}
}
