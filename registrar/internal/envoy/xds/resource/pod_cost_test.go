package resource_test

import (
	"strings"
	"testing"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	celv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/filters/cel/v3"
	"google.golang.org/protobuf/proto"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
)

// podCost counts what takes about half of Envoy's time when it builds a pod's listeners.
type podCost struct {
	Loggers int
	// Expressions are the CEL expressions in filters and format strings, and FilterBytes is the length of those in filters.
	Expressions, FilterBytes int
	// Coalesces are the COALESCE operators, each of which has JSON.
	Coalesces int
}

func countPodCost(tb testing.TB, resources []proto.Message) (c podCost) {
	tb.Helper()
	for _, r := range resources {
		eachMessage(tb, r, func(m proto.Message) {
			switch m := m.(type) {
			case *accesslogv3.AccessLog:
				c.Loggers++
			case *celv3.ExpressionFilter:
				c.Expressions++
				c.FilterBytes += len(m.GetExpression())
			}
		})
	}
	text := marshalMessages(tb, resources...)
	c.Expressions += strings.Count(text, "%CEL(")
	c.Coalesces = strings.Count(text, "%COALESCE(")
	return c
}

// Every ADD waits for this work. Run BenchmarkWirePodListeners before you raise a number.
func TestPodCost(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		resources []proto.Message
		want      podCost
	}{
		"Services": {
			resourcetest.BuildServiceListeners(t, resourcetest.NewUnnamedPod("c1-eth0", "web")),
			podCost{Loggers: 48, Expressions: 32, FilterBytes: 1436, Coalesces: 33},
		},
		"mesh name": {
			resourcetest.BuildPod(t, resourcetest.NewPod(t, "c1-eth0", "web", "web", "8080")),
			podCost{Loggers: 29, Expressions: 17, FilterBytes: 1220, Coalesces: 23},
		},
	} {
		if got := countPodCost(t, tt.resources); got != tt.want {
			t.Errorf("%s: got %+v, want %+v", name, got, tt.want)
		}
	}
}
