package dns

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	dnsv1 "github.com/portolan-mesh/portolan/api/dns/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/dns/pods"
	"github.com/portolan-mesh/portolan/registrar/internal/dns/table"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// podSet has the methods of *pods.Set that the server uses.
type podSet interface {
	Apply(ctx context.Context, remove []model.AttachmentKey, set []table.Pod)
	Status(k model.AttachmentKey) (pods.Status, bool)
}

// server is the server side of the stream.
type server struct {
	dnsv1.UnimplementedMeshDNSServiceServer
	table   *table.Table
	pods    podSet
	changed func()
	metrics *metrics
	log     *slog.Logger

	// receivers tracks the goroutines that read streams. They may outlive their handlers by one revision.
	receivers sync.WaitGroup

	// applying is held while a revision is applied, so that a replaced session has finished
	// before the new one begins.
	applying sync.Mutex

	mu sync.Mutex
	// owner is the session that owns the table; nil while none is connected. Guarded by mu;
	// a session becomes the owner only with applying held too.
	owner *session
}

// Sync implements the service. The handler writes, and a separate goroutine reads, because a blocked read is
// interrupted only when the handler returns.
func (s *server) Sync(stream dnsv1.MeshDNSService_SyncServer) error {
	ctx, cancel := context.WithCancelCause(stream.Context())
	defer cancel(nil)
	sess := newSession(cancel)
	defer s.releaseSession(sess)
	s.receivers.Go(func() { cancel(s.receiveRevisions(stream, sess)) })
	for {
		select {
		case <-ctx.Done():
			return sessionResult(ctx)
		case <-sess.wake:
		}
		for _, resp := range sess.takeResponses(s.pods.Status) {
			if err := stream.Send(resp); err != nil {
				return err
			}
		}
	}
}

// sessionResult returns the result of a session: nil if the client closed it.
func sessionResult(ctx context.Context) error {
	cause := context.Cause(ctx)
	if errors.Is(cause, io.EOF) {
		return nil
	}
	if errors.Is(cause, context.Canceled) {
		return status.FromContextError(cause).Err()
	}
	return cause
}

// receiveRevisions applies revisions until an error occurs.
func (s *server) receiveRevisions(stream dnsv1.MeshDNSService_SyncServer, sess *session) error {
	var in assembler
	for {
		req, err := stream.Recv()
		if err != nil {
			return err
		}
		change, err := in.addChunk(req)
		if sess.order == 0 {
			sess.order = in.session
		}
		if err != nil {
			s.metrics.refused.Inc()
			s.log.Warn("table refused", "error", err)
			return status.Error(codes.InvalidArgument, err.Error())
		}
		if change == nil {
			continue
		}
		if err := s.applyRevision(stream.Context(), sess, *change); err != nil {
			return err
		}
		sess.ackRevision(in.revision, change)
	}
}

// applyRevision applies the revision, and makes the session the owner of the table.
func (s *server) applyRevision(ctx context.Context, sess *session, change table.Change) error {
	s.applying.Lock()
	defer s.applying.Unlock()
	if err := s.claimOwnership(sess, change.Full); err != nil {
		return err
	}
	removed, err := s.table.Apply(change)
	if err != nil {
		s.metrics.refused.Inc()
		s.log.Warn("table refused", "error", err)
		return status.Error(codes.InvalidArgument, err.Error())
	}
	set := make([]table.Pod, 0, len(change.SetPods))
	for _, p := range change.SetPods {
		set = append(set, p)
	}
	s.pods.Apply(ctx, removed, set)
	s.changed()
	s.metrics.revisions.Inc()
	return nil
}

// claimOwnership makes the session the owner if it sends a full state, and refuses a change from any
// other session.
func (s *server) claimOwnership(sess *session, full bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.owner == sess {
		return nil
	}
	// The session closed while it waited for another revision to be applied. If it became the owner now, it
	// would never be released.
	if sess.closed {
		return status.Error(codes.Aborted, "the stream ended")
	}
	if !full {
		return status.Error(codes.Aborted, "another registrar has taken over the table")
	}
	if s.owner != nil && s.owner.order > sess.order {
		return status.Errorf(codes.FailedPrecondition, "a registrar that started later owns the table (%d, this one is %d); stop this one", s.owner.order, sess.order)
	}
	if s.owner != nil {
		s.owner.cancel(status.Error(codes.Aborted, "another registrar has taken over the table"))
	}
	s.owner = sess
	s.metrics.sessions.Inc()
	s.metrics.connected.Set(1)
	s.log.Info("registrar connected", "session", sess.order)
	return nil
}

// releaseSession marks a session as closed. It does not affect a newer session that owns the table.
func (s *server) releaseSession(sess *session) {
	s.mu.Lock()
	defer s.mu.Unlock()
	sess.closed = true
	if s.owner == sess {
		s.owner = nil
		s.metrics.connected.Set(0)
		s.log.Info("registrar disconnected; the last table is still served")
	}
}

// podChanged notifies the owner that a pod's status has changed. It never blocks.
func (s *server) podChanged(k model.AttachmentKey) {
	s.mu.Lock()
	owner := s.owner
	s.mu.Unlock()
	if owner != nil {
		owner.podChanged(k)
	}
}
