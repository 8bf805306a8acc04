package main

import (
	"context"
	"strings"

	"github.com/open-telemetry/opentelemetry-collector-contrib/connector/servicegraphconnector"
	"go.opentelemetry.io/collector/component"
	"go.opentelemetry.io/collector/component/componenttest"
	"go.opentelemetry.io/collector/confmap"
	"go.opentelemetry.io/collector/connector"
	"go.opentelemetry.io/collector/consumer"
	"go.opentelemetry.io/collector/pdata/pmetric"
)

// startGraph starts a service graph connector that differs from the default only in that it reports sooner.
func startGraph(ctx context.Context) (consumer.Traces, error) {
	factory := servicegraphconnector.NewFactory()
	cfg := factory.CreateDefaultConfig()
	if err := confmap.NewFromStringMap(map[string]any{"metrics_flush_interval": "100ms", "store_expiration_loop": "100ms"}).Unmarshal(cfg); err != nil {
		return nil, err
	}
	edges, err := consumer.NewMetrics(printedEdges{}.printNew)
	if err != nil {
		return nil, err
	}
	settings := connector.Settings{ID: component.NewID(factory.Type()), TelemetrySettings: componenttest.NewNopTelemetrySettings()}
	graph, err := factory.CreateTracesToMetrics(ctx, settings, cfg, edges)
	if err != nil {
		return nil, err
	}
	return graph, graph.Start(ctx, componenttest.NewNopHost())
}

// printedEdges is a set of lines. Only the connector's flush loop uses it.
type printedEdges map[string]bool

// printNew prints the new edges in one write, each as "edge CLIENT -> SERVER".
func (p printedEdges) printNew(_ context.Context, metrics pmetric.Metrics) error {
	var lines []string
	for _, m := range metrics.ResourceMetrics().At(0).ScopeMetrics().At(0).Metrics().All() {
		if m.Name() != "traces_service_graph_request_total" {
			continue
		}
		for _, point := range m.Sum().DataPoints().All() {
			client, _ := point.Attributes().Get("client")
			server, _ := point.Attributes().Get("server")
			if line := "edge " + client.Str() + " -> " + server.Str(); !p[line] {
				p[line], lines = true, append(lines, line)
			}
		}
	}
	if len(lines) == 0 {
		return nil
	}
	return printLine([]byte(strings.Join(lines, "\n")), nil)
}
