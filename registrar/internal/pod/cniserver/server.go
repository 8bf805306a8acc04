// Package cniserver is the gRPC service that the CNI plugin calls. It validates every request and maps errors to the
// codes that api/cni/v1 documents. Package attach executes the requests. The socket's file mode controls who may call.
package cniserver

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/attach"
)

// Attachments is the part of attach.Manager that requests need.
type Attachments interface {
	Add(ctx context.Context, req *cniv1.AddRequest, decided func(admission.Decision) error) error
	Del(ctx context.Context, key model.AttachmentKey) (uncaptured bool, err error)
	Check(key model.AttachmentKey) (model.Pod, error)
	// ApplyPendingPorts brings the TCP ports of a pod's capture up to date, in a form that the plugin can verify.
	ApplyPendingPorts(ctx context.Context, key model.AttachmentKey, portMapUsable bool)
	GC(ctx context.Context, network string, valid []model.AttachmentKey) ([]model.AttachmentKey, error)
	Missing() string
}

// Settings returns the capture settings that the pod's network namespace must
// have now.
type Settings func(model.Pod) capture.Config

// Postponer reports whether a pod may keep its network, because peer has not read its last data.
type Postponer func(ctx context.Context, pod model.Pod, peer string) bool

// Server implements cniv1.RegistrarServiceServer. It is safe for concurrent use.
type Server struct {
	cniv1.UnimplementedRegistrarServiceServer

	attachments Attachments
	settings    Settings
	postpone    Postponer
	log         *slog.Logger
}

// New returns a Server over attachments.
func New(attachments Attachments, settings Settings, postpone Postponer, log *slog.Logger) *Server {
	return &Server{attachments: attachments, settings: settings, postpone: postpone, log: log}
}

// Add decides whether a new pod joins the mesh. If it does, Add sends the capture settings, and returns nil once the
// pod's listeners work.
func (s *Server) Add(req *cniv1.AddRequest, stream cniv1.RegistrarService_AddServer) error {
	if err := req.Validate(); err != nil {
		return status.Error(codes.InvalidArgument, err.Error())
	}
	ctx, cancel := shortenDeadline(stream.Context())
	defer cancel()
	err := s.attachments.Add(ctx, req, func(d admission.Decision) error {
		resp := &cniv1.AddResponse{Meshed: d.Meshed, Reason: d.Reason.String()}
		if d.Meshed {
			resp.Capture = s.settings(d.Pod).ToProto()
			resp.MayFinish = d.Workload != nil && d.Workload.MayFinish
		}
		return stream.Send(resp)
	})
	if err != nil {
		s.log.Warn("ADD refused", "container", req.GetAttachment().GetContainerId(), "pod", req.GetCniArgs()[cniv1.ArgName], "error", err)
	}
	// Only a pod that asks for the mesh can fail. The plugin would take these codes for an unavailable registrar, and start the pod
	// if its lists are out of date.
	if code := status.Code(toStatus(err)); code == codes.Unavailable || code == codes.Internal {
		return status.Error(codes.Aborted, err.Error())
	}
	return toStatus(err)
}

// responseMargin is how long before the caller's deadline the server responds. Without it the caller would see only a
// timeout, and the reason would appear only in the registrar's log.
const responseMargin = 300 * time.Millisecond

// shortenDeadline sets the deadline of ctx a little before the caller's.
func shortenDeadline(ctx context.Context) (context.Context, context.CancelFunc) {
	deadline, ok := ctx.Deadline()
	if !ok {
		return context.WithCancel(ctx)
	}
	return context.WithDeadline(ctx, deadline.Add(-responseMargin))
}

// Del removes an attachment. It succeeds for an unknown attachment.
func (s *Server) Del(ctx context.Context, req *cniv1.DelRequest) (*cniv1.DelResponse, error) {
	if err := req.Validate(); err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	uncaptured, err := s.attachments.Del(ctx, model.KeyOf(req.GetAttachment()))
	if err != nil {
		return nil, toStatus(err)
	}
	// Only the plugin of v0.6.0 reads PinKept. Without it, that plugin removes the pin itself.
	return &cniv1.DelResponse{CaptureRemoved: uncaptured, PinKept: true}, nil
}

// Postpone decides whether the DEL of a pod with undelivered data is postponed.
func (s *Server) Postpone(ctx context.Context, req *cniv1.PostponeRequest) (*cniv1.PostponeResponse, error) {
	if err := req.Validate(); err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	pod, err := s.attachments.Check(model.KeyOf(req.GetAttachment()))
	if err != nil {
		return nil, toStatus(err)
	}
	return &cniv1.PostponeResponse{Postponed: s.postpone(ctx, pod, req.GetPeer())}, nil
}

// Check returns the capture settings of an attachment, as Add does.
func (s *Server) Check(ctx context.Context, req *cniv1.CheckRequest) (*cniv1.CheckResponse, error) {
	if err := req.Validate(); err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	pod, err := s.attachments.Check(model.KeyOf(req.GetAttachment()))
	if err != nil {
		return nil, toStatus(err)
	}
	s.attachments.ApplyPendingPorts(ctx, pod.Key, req.GetPortMapUsable())
	return &cniv1.CheckResponse{Meshed: true, Capture: s.settings(pod).ToProto()}, nil
}

// GC removes the attachments that the runtime no longer has.
func (s *Server) GC(ctx context.Context, req *cniv1.GCRequest) (*cniv1.GCResponse, error) {
	if err := req.Validate(); err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	valid := make([]model.AttachmentKey, 0, len(req.GetValid()))
	for _, a := range req.GetValid() {
		valid = append(valid, model.KeyOf(a))
	}
	removed, err := s.attachments.GC(ctx, req.GetNetwork(), valid)
	if err != nil {
		return nil, toStatus(err)
	}
	resp := &cniv1.GCResponse{}
	for _, k := range removed {
		resp.Removed = append(resp.Removed, &cniv1.Attachment{ContainerId: k.ContainerID, Ifname: k.IfName})
	}
	return resp, nil
}

// Status reports whether an Add could succeed now.
func (s *Server) Status(context.Context, *cniv1.StatusRequest) (*cniv1.StatusResponse, error) {
	missing := s.attachments.Missing()
	return &cniv1.StatusResponse{Ready: missing == "", Reason: missing}, nil
}

// toStatus maps an error's kind to the code that api/cni/v1 documents. The error may wrap a gRPC status from another
// process, such as the SPIRE agent or the mesh DNS, whose code the plugin would mistake for the registrar's.
func toStatus(err error) error {
	if err == nil {
		return nil
	}
	if _, ok := errors.AsType[*capture.FeatureError](err); ok {
		return status.Error(codes.Unimplemented, err.Error())
	}
	switch attach.KindOf(err) {
	case attach.BadInput:
		return status.Error(codes.InvalidArgument, err.Error())
	case attach.NotReady:
		return status.Error(codes.Unavailable, err.Error())
	case attach.NotFound:
		return status.Error(codes.NotFound, err.Error())
	case attach.Internal:
	}
	if _, ok := status.FromError(err); ok { // an error of the stream to the plugin
		return err
	}
	return status.Error(codes.Internal, err.Error())
}
