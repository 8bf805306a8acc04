package client

import (
	"errors"
	"io/fs"
	"net"
	"strings"

	"github.com/containernetworking/cni/pkg/types"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// The plugin's own CNI codes, which start at 100.
const (
	// CodeRulesMissing: CHECK does not find the capture.
	CodeRulesMissing uint = 100
	// CodeNotRegistered: the registrar does not know the pod at CHECK.
	CodeNotRegistered uint = 101
	// CodeBadAnnotation: the pod's annotations are not valid.
	CodeBadAnnotation uint = 102
	// CodeConflict: another attachment owns the name.
	CodeConflict uint = 103
	// CodeKernelFeature: the kernel lacks a feature.
	CodeKernelFeature uint = 104
)

// errNoDecision means that the stream was closed before the decision.
var errNoDecision = errors.New("the registrar ended the call without a decision")

// Failure is a call to the registrar that did not succeed.
type Failure struct {
	// Method is the call's name.
	Method string
	// Socket is the path of the registrar's socket.
	Socket string
	// Err is the gRPC status, or the error in the response.
	Err error
	// Dial is why the socket could not be opened at the last attempt; nil if it was ever
	// opened.
	Dial error
}

// wrapError wraps err in a *Failure. It returns nil if err is nil.
func (c *Client) wrapError(method string, err error) error {
	if err == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	f := &Failure{Method: method, Socket: c.socket, Err: err}
	if !c.dialed {
		f.Dial = c.dialErr
	}
	return f
}

// Error returns method, socket and cause.
func (f *Failure) Error() string {
	return f.Method + " at " + f.Socket + ": " + f.formatCause()
}

// Unwrap returns the gRPC status.
func (f *Failure) Unwrap() error { return f.Err }

// Refused reports whether the registrar processed the request and refused it. After any
// other failure the pod is handled as without a registrar.
func (f *Failure) Refused() bool {
	switch f.grpcCode() {
	case codes.InvalidArgument, codes.FailedPrecondition, codes.AlreadyExists, codes.NotFound, codes.Unimplemented, codes.Aborted:
		return true
	default:
		return false
	}
}

// Unavailable reports whether no registrar could respond: none is listening, it is not ready, or it exited during
// the call. A registrar that hangs does not count as unavailable.
func (f *Failure) Unavailable() bool { return f.grpcCode() == codes.Unavailable }

// Interrupted reports whether the registrar exited during the call.
func (f *Failure) Interrupted() bool {
	return f.Dial == nil && status.Code(f.Err) == codes.Unavailable && !f.fromRegistrar()
}

// grpcCode returns the gRPC code. It turns Unimplemented into Unavailable if the registrar does
// not know the method at all: then it has another version and did not process the request.
func (f *Failure) grpcCode() codes.Code {
	st := status.Convert(f.Err)
	if st.Code() == codes.Unimplemented && (strings.HasPrefix(st.Message(), "unknown ") || strings.HasSuffix(st.Message(), " not implemented")) {
		return codes.Unavailable
	}
	return st.Code()
}

// CNI returns the error that the plugin prints. The first line of the registrar's own
// message becomes the message, which appears in the pod's events, and the rest becomes the
// details.
func (f *Failure) CNI() *types.Error {
	first, rest, _ := strings.Cut(status.Convert(f.Err).Message(), "\n")
	switch f.grpcCode() {
	case codes.InvalidArgument:
		return types.NewError(CodeBadAnnotation, first, rest)
	case codes.FailedPrecondition, codes.AlreadyExists:
		return types.NewError(CodeConflict, first, rest)
	case codes.Unimplemented:
		return types.NewError(CodeKernelFeature, first, rest)
	case codes.NotFound:
		return types.NewError(CodeNotRegistered, first, rest)
	case codes.Aborted:
		return types.NewError(types.ErrTryAgainLater, first, rest)
	case codes.PermissionDenied, codes.Unauthenticated:
		return types.NewError(types.ErrIOFailure, "registrar at "+f.Socket+" refuses this caller: run the plugin as root", f.formatCause())
	case codes.Unavailable, codes.DeadlineExceeded:
		if f.fromRegistrar() {
			return types.NewError(types.ErrTryAgainLater, first, rest)
		}
	default:
	}
	return f.noResponseError()
}

// noResponseError returns the error about a registrar that did not respond.
func (f *Failure) noResponseError() *types.Error {
	code, text := types.ErrTryAgainLater, "registrar at "+f.Socket+" failed: check the log of `registrar run` (DaemonSet portolan-registrar) on this node"
	switch {
	case errors.Is(f.Dial, fs.ErrPermission):
		code, text = types.ErrIOFailure, "registrar socket "+f.Socket+": permission denied: run the plugin as root and check SELinux or AppArmor labels"
	case f.Dial != nil:
		text = "registrar is unavailable: nothing listens at " + f.Socket + ": check that `registrar run` (DaemonSet portolan-registrar) runs on this node and its socket directory exists"
	case f.grpcCode() == codes.DeadlineExceeded:
		text = "registrar at " + f.Socket + " did not respond in time: check the log of `registrar run` (DaemonSet portolan-registrar) on this node"
	case status.Code(f.Err) == codes.Unimplemented:
		text = "registrar at " + f.Socket + " does not support this plugin's API: update `registrar run` (DaemonSet portolan-registrar)"
	}
	return types.NewError(code, text, f.formatCause())
}

// fromRegistrar reports whether the registrar sent the status, in which case its text says what is missing.
// Otherwise the gRPC client generated it.
func (f *Failure) fromRegistrar() bool {
	if f.Dial != nil || f.grpcCode() != status.Code(f.Err) {
		return false
	}
	// gRPC's own messages start with these strings. The registrar's messages may end with them, as the cause of a
	// timeout.
	text := status.Convert(f.Err).Message()
	for _, own := range []string{
		"connection error", "last connection error", "error reading from server", "closing transport", "transport is closing",
		"the connection is", "the client connection", "grpc: ", "context deadline exceeded", "context canceled", "received context error",
		"name resolver", "latest balancer error", "stream terminated by RST_STREAM", "unexpected HTTP status",
	} {
		if strings.HasPrefix(text, own) {
			return false
		}
	}
	return text != ""
}

// formatCause returns the complete cause on one line. If the socket could not be opened, it
// returns only that error: the gRPC status repeats it, with a path that the message already
// contains.
func (f *Failure) formatCause() string {
	text := f.Err.Error()
	if f.Dial != nil {
		text = f.Dial.Error()
		if op, ok := errors.AsType[*net.OpError](f.Dial); ok && op.Err != nil {
			text = op.Err.Error()
		}
	} else if st, ok := status.FromError(f.Err); ok {
		text = st.Code().String() + ": " + st.Message()
	}
	return strings.ReplaceAll(text, "\n", "; ")
}
