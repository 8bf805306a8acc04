package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"strconv"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// streamsCommand is the gRPC server and client with grpc-go for scripts/test/applications/grpc_test.go, which describes their
// arguments and messages.
func streamsCommand(*flag.FlagSet) func(context.Context, []string, io.Writer) error {
	return func(ctx context.Context, args []string, stdout io.Writer) error {
		if len(args) == 2 && args[0] == "serve" {
			return serveStreams(ctx, args[1])
		}
		if len(args) != 4 || args[0] != "call" {
			return usageError{errors.New("streams: want serve PORT, or call TARGET REQUEST COUNT")}
		}
		count, err := strconv.Atoi(args[3])
		if err != nil {
			return usageError{fmt.Errorf("streams: %w", err)}
		}
		conn, err := grpc.NewClient("passthrough:///"+args[1], grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy())
		if err != nil {
			return err
		}
		defer conn.Close()
		var calls sync.WaitGroup
		for range count {
			calls.Go(func() {
				messages, err := callStream(ctx, conn, args[2], stdout)
				_, _ = fmt.Fprintf(stdout, "status %d after %d\n", status.Code(err), messages)
			})
		}
		calls.Wait()
		return nil
	}
}

func serveStreams(ctx context.Context, port string) error {
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", ":"+port)
	if err != nil {
		return err
	}
	server := grpc.NewServer(grpc.MaxConcurrentStreams(4), grpc.UnknownServiceHandler(respondToStream))
	defer context.AfterFunc(ctx, server.Stop)()
	return server.Serve(listener)
}

func respondToStream(_ any, s grpc.ServerStream) error {
	request := new(wrapperspb.StringValue)
	err := s.RecvMsg(request)
	if request.GetValue() == "early" {
		for i := 0; i < 20 && err == nil; i++ {
			err = s.SendMsg(wrapperspb.Bytes(make([]byte, 10_000)))
		}
		return err
	}
	if request.GetValue() == "slow" {
		wait.Sleep(s.Context(), 100*time.Millisecond)
	}
	if err = errors.Join(err, s.SendMsg(wrapperspb.Bytes([]byte("x")))); request.GetValue() == "hang" {
		<-s.Context().Done()
	}
	return err
}

func callStream(ctx context.Context, conn *grpc.ClientConn, request string, stdout io.Writer) (messages int, err error) {
	s, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, "/t.T/Do")
	if err != nil {
		return 0, err
	}
	_ = s.SendMsg(wrapperspb.String(request)) // RecvMsg returns the status
	for ; ; messages++ {
		if err := s.RecvMsg(new(wrapperspb.BytesValue)); errors.Is(err, io.EOF) {
			return messages, nil
		} else if err != nil {
			return messages, err
		}
		if request == "hang" {
			_, _ = fmt.Fprintln(stdout, "started")
		}
		wait.Sleep(ctx, 10*time.Millisecond)
	}
}
