// Package otlptest runs the OpenTelemetry Collector's OTLP receiver (scripts/tools/otlpreceiver) for tests on a node and
// in the lab, and reads what it has received.
package otlptest

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/programtest"
)

// Port is the usual port of OTLP/HTTP.
const Port = "4318"

// Command returns the command line of a receiver that listens on Port. Run it in a pod.
func Command(tb testing.TB) []string {
	tb.Helper()
	return []string{programtest.Binary(tb, "OTLPRECEIVER", "otlpreceiver"), ":" + Port}
}

// Item is a span or a log record.
type Item struct {
	TraceID, SpanID, ParentSpanID string
	Name                          string
	Kind                          int
	SeverityText                  string
	Body                          struct{ StringValue string }
	Attributes                    Attributes
	// Resource holds the attributes of the item's resource.
	Resource Attributes
}

// Attributes holds each value as text.
type Attributes map[string]string

// UnmarshalJSON reads OTLP's list of keys and values.
func (a *Attributes) UnmarshalJSON(data []byte) error {
	var list []struct {
		Key   string
		Value struct {
			StringValue           string
			IntValue, DoubleValue json.Number
		}
	}
	err := json.Unmarshal(data, &list)
	*a = Attributes{}
	for _, pair := range list {
		(*a)[pair.Key] = pair.Value.StringValue + string(pair.Value.IntValue+pair.Value.DoubleValue)
	}
	return err
}

// resourceItems is one resource's part of an export request of either signal.
type resourceItems struct {
	Resource   struct{ Attributes Attributes }
	ScopeSpans []struct{ Spans []Item }
	ScopeLogs  []struct{ LogRecords []Item }
}

// Parse returns what a receiver has printed so far.
func Parse(tb testing.TB, output string) (spans, logs []Item) {
	tb.Helper()
	for line := range strings.Lines(output) {
		if !strings.HasPrefix(line, "{") || !strings.HasSuffix(line, "\n") { // not a request, or still being written
			continue
		}
		var request struct{ ResourceSpans, ResourceLogs []resourceItems }
		if err := json.Unmarshal([]byte(line), &request); err != nil {
			tb.Fatalf("the receiver printed %s: %v", line, err)
		}
		for _, r := range append(request.ResourceSpans, request.ResourceLogs...) {
			for _, scope := range r.ScopeSpans {
				spans = appendItems(spans, scope.Spans, r.Resource.Attributes)
			}
			for _, scope := range r.ScopeLogs {
				logs = appendItems(logs, scope.LogRecords, r.Resource.Attributes)
			}
		}
	}
	return spans, logs
}

// ListEdges returns the edges that the receiver's service graph connector has reported so far, sorted, as "client -> server".
func ListEdges(output string) (edges []string) {
	for line := range strings.Lines(output) {
		if edge, ok := strings.CutPrefix(line, "edge "); ok {
			edges = append(edges, strings.TrimSpace(edge))
		}
	}
	slices.Sort(edges)
	return edges
}

func appendItems(all, items []Item, resource Attributes) []Item {
	for _, item := range items {
		item.Resource = resource
		all = append(all, item)
	}
	return all
}
