// Command otlpreceiver runs the OpenTelemetry Collector's OTLP receiver for the tests. It listens for OTLP/HTTP at the
// address in its only argument, and prints each export request as one line of OTLP's JSON encoding. It also passes
// the spans to the Collector's service graph connector, and prints each edge of the graph.
package main

import (
	"context"
	"errors"
	"log"
	"os"

	"go.opentelemetry.io/collector/component"
	"go.opentelemetry.io/collector/component/componenttest"
	"go.opentelemetry.io/collector/confmap"
	"go.opentelemetry.io/collector/consumer"
	"go.opentelemetry.io/collector/pdata/plog"
	"go.opentelemetry.io/collector/pdata/ptrace"
	"go.opentelemetry.io/collector/receiver"
	"go.opentelemetry.io/collector/receiver/otlpreceiver"
)

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: otlpreceiver HOST:PORT")
	}
	if err := start(context.Background(), os.Args[1]); err != nil {
		log.Fatal(err)
	}
	select {}
}

func start(ctx context.Context, address string) error {
	factory := otlpreceiver.NewFactory()
	cfg := factory.CreateDefaultConfig()
	if err := confmap.NewFromStringMap(map[string]any{"protocols::http::endpoint": address}).Unmarshal(cfg); err != nil {
		return err
	}
	graph, err := startGraph(ctx)
	if err != nil {
		return err
	}
	logs, logsErr := consumer.NewLogs(func(_ context.Context, l plog.Logs) error {
		return printLine(new(plog.JSONMarshaler).MarshalLogs(l))
	})
	traces, tracesErr := consumer.NewTraces(func(ctx context.Context, t ptrace.Traces) error {
		return errors.Join(graph.ConsumeTraces(ctx, t), printLine(new(ptrace.JSONMarshaler).MarshalTraces(t)))
	})
	if err := errors.Join(logsErr, tracesErr); err != nil {
		return err
	}
	settings := receiver.Settings{ID: component.NewID(factory.Type()), TelemetrySettings: componenttest.NewNopTelemetrySettings()}
	// Both calls return the same server, because they have the same configuration.
	_, logsErr = factory.CreateLogs(ctx, settings, cfg, logs)
	server, tracesErr := factory.CreateTraces(ctx, settings, cfg, traces)
	if err := errors.Join(logsErr, tracesErr); err != nil {
		return err
	}
	return server.Start(ctx, componenttest.NewNopHost())
}

// printLine writes once, so that the lines of concurrent requests do not mix.
func printLine(line []byte, err error) error {
	if err == nil {
		_, err = os.Stdout.Write(append(line, '\n'))
	}
	return err
}
