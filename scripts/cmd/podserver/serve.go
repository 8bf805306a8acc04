package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// drainTimeout limits how long requests in flight may take after SIGTERM.
const drainTimeout = 5 * time.Second

// serveCommand runs the servers in its arguments until the context is canceled. It prints a line when a server
// starts to listen.
func serveCommand(flags *flag.FlagSet) func(context.Context, []string, io.Writer) error {
	name := flags.String("name", "pod", "name of the pod, included in every response")
	container := flags.String("container", "", "name of the container, included in every response")
	version := flags.String("version", "", "version of the program, included in every response")
	ledger := io.Discard
	flags.Func("ledger", "`file` to which the value of each request's "+answer.OrderHeader+" is appended", func(path string) (err error) {
		ledger, err = os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
		return err
	})
	return func(ctx context.Context, args []string, stdout io.Writer) error {
		if len(args) == 0 {
			return usageError{errors.New("serve: want at least one protocol:port")}
		}
		specs := make([]listenSpec, len(args))
		for i, arg := range args {
			var err error
			if specs[i], err = parseListenSpec(arg); err != nil {
				return usageError{fmt.Errorf("serve: %w", err)}
			}
		}
		log := slog.New(slog.NewTextHandler(stdout, nil))
		group, ctx := errgroup.WithContext(ctx)
		for _, spec := range specs {
			group.Go(func() error {
				return servePort(ctx, log, ledger, spec, answer.Origin{Pod: *name, Container: *container, Version: *version, Port: spec.number})
			})
		}
		return group.Wait()
	}
}

// servePort waits for the server's delay, then listens and serves until ctx is canceled.
func servePort(ctx context.Context, log *slog.Logger, ledger io.Writer, spec listenSpec, from answer.Origin) error {
	if !wait.Sleep(ctx, spec.delay) {
		return nil
	}
	var config net.ListenConfig
	listener, err := config.Listen(ctx, spec.network(), spec.address())
	if err != nil {
		return fmt.Errorf("listen on %s: %w", spec.address(), err)
	}
	log.Info("listening", "protocol", spec.protocol.String(), "address", listener.Addr().String())
	if spec.protocol == port.TCP {
		return serveTCP(ctx, log, listener, from, spec.resets)
	}
	server := &http.Server{
		Handler:           recordOrders(addFailures(newHTTPHandler(log, from), spec), ledger),
		Protocols:         new(http.Protocols),
		ReadHeaderTimeout: 30 * time.Second,
	}
	// An http port accepts HTTP/1.1 and h2c. An h2 port accepts only h2c, so that tests
	// notice a request that arrives there as HTTP/1.1.
	server.Protocols.SetUnencryptedHTTP2(true)
	server.Protocols.SetHTTP1(spec.protocol == port.HTTP)
	drained := make(chan struct{})
	stopped := context.AfterFunc(ctx, func() {
		defer close(drained)
		drain, cancel := context.WithTimeout(context.WithoutCancel(ctx), drainTimeout)
		defer cancel()
		_ = server.Shutdown(drain)
	})
	defer stopped()
	if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serve %s: %w", spec.address(), err)
	}
	<-drained // Serve returns when the shutdown begins
	return nil
}
