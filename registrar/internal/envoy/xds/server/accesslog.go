package server

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"time"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/service/accesslog/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// defaultLogIdleTimeout is longer than two reports of an open connection are apart. Envoy never closes a logger's
// stream, but opens a new one for its next entry.
const defaultLogIdleTimeout = 25 * time.Second

// accessLogService passes the messages of Envoy's gRPC access loggers to a function.
type accessLogService struct {
	accesslogv3.UnimplementedAccessLogServiceServer

	receive     func(*accesslogv3.StreamAccessLogsMessage)
	idleTimeout time.Duration
	stopping    <-chan struct{}
	log         *slog.Logger
}

// StreamAccessLogs implements the access log service.
func (s accessLogService) StreamAccessLogs(str accesslogv3.AccessLogService_StreamAccessLogsServer) error {
	// Only the handler's return interrupts Recv, so Recv needs a separate goroutine.
	messages, failed := make(chan *accesslogv3.StreamAccessLogsMessage), make(chan error, 1)
	go func() { failed <- forwardMessages(str, messages) }()
	idle := time.NewTimer(s.idleTimeout)
	defer idle.Stop()
	for {
		select {
		case m := <-messages:
			if s.receive != nil {
				s.receive(m)
			}
			idle.Reset(s.idleTimeout)
			continue
		case err := <-failed:
			if !errors.Is(err, io.EOF) {
				s.logFailure(err)
				return err
			}
		case <-idle.C:
		case <-s.stopping:
		}
		return str.SendAndClose(&accesslogv3.StreamAccessLogsResponse{})
	}
}

// logFailure logs why a stream failed, unless Envoy has canceled it or exited.
func (s accessLogService) logFailure(err error) {
	if status.Code(err) != codes.Canceled && !errors.Is(err, context.Canceled) {
		s.log.Warn("access log stream failed", "error", err, "hint", "the connections of revoked callers stay open until Envoy's next report arrives")
	}
}

// forwardMessages sends the stream's messages to out until the stream is closed. Each gets the identifier, which Envoy sends
// only in the first.
func forwardMessages(str accesslogv3.AccessLogService_StreamAccessLogsServer, out chan<- *accesslogv3.StreamAccessLogsMessage) error {
	var identifier *accesslogv3.StreamAccessLogsMessage_Identifier
	for {
		m, err := str.Recv()
		if err != nil {
			return err
		}
		identifier = cmp.Or(m.GetIdentifier(), identifier)
		m.Identifier = identifier
		select {
		case out <- m:
		case <-str.Context().Done():
			return str.Context().Err()
		}
	}
}
