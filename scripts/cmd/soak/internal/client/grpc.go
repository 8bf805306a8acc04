package client

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	testpb "google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/status"

	"github.com/portolan-mesh/portolan/scripts/cmd/soak/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// messageInterval is the time between the messages of a stream.
const messageInterval = time.Second

// HoldStream exchanges messages on a gRPC stream for a duration, or until ctx is canceled.
func (c Client) HoldStream(ctx context.Context, r model.Request, duration time.Duration) model.Call {
	call := c.beginCall(r)
	// gRPC reports the error of a connection only as text.
	var dialErr atomic.Pointer[error]
	conn, err := grpc.NewClient("passthrough:///"+FormatAddress(r), grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithNoProxy(), grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			conn, err := c.dial(ctx, address)
			dialErr.Store(&err)
			return conn, err
		}))
	if err != nil {
		return finishCall(call, err)
	}
	defer conn.Close()
	err = exchangeMessages(ctx, conn, duration, &call)
	switch dialed := dialErr.Load(); {
	case err == nil || call.Result != "":
	case dialed != nil && *dialed != nil:
		err = *dialed
	case status.Code(err) == codes.DeadlineExceeded:
		err = errors.Join(err, context.DeadlineExceeded)
	default:
		err = errors.Join(err, io.ErrUnexpectedEOF)
	}
	return finishCall(call, err)
}

func exchangeMessages(ctx context.Context, conn *grpc.ClientConn, duration time.Duration, call *model.Call) error {
	streamCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), duration+callTimeout)
	defer cancel()
	stream, err := testpb.NewTestServiceClient(conn).FullDuplexCall(streamCtx)
	if err != nil {
		return err
	}
	for {
		// After an error of Send, Recv returns the status.
		_ = stream.Send(&testpb.StreamingOutputCallRequest{})
		if _, err := stream.Recv(); err != nil {
			if reason := stream.Trailer().Get(reasonHeader); len(reason) > 0 && call.Pod == "" {
				call.Result = classifyReason(reason[0])
			}
			return err
		}
		if call.Pod == "" {
			header, err := stream.Header()
			if err != nil {
				return err
			}
			readHeader := func(name string) string { return strings.Join(header.Get(name), ",") }
			origin := answer.OriginOf(readHeader)
			call.Opened, call.Pod, call.PodPort, call.Identity = time.Now(), origin.Pod, origin.Port, readHeader("x-seen-xfcc")
		}
		if time.Since(call.Begin) >= duration || !wait.Sleep(ctx, messageInterval) {
			break
		}
	}
	if err := stream.CloseSend(); err != nil {
		return err
	}
	if _, err := stream.Recv(); !errors.Is(err, io.EOF) {
		return err
	}
	return nil
}
