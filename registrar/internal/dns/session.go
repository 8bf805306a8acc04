package dns

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	dnsv1 "github.com/portolan-mesh/portolan/api/dns/v1"
	"github.com/portolan-mesh/portolan/api/limit"
	"github.com/portolan-mesh/portolan/registrar/internal/dns/pods"
	"github.com/portolan-mesh/portolan/registrar/internal/dns/table"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// session is the writing half of one stream.
type session struct {
	// cancel closes the stream with a reason.
	cancel context.CancelCauseFunc
	// order is larger for a registrar that started later. The stream's reader sets it
	// before it makes the session the owner; after that it does not change.
	order uint64
	// closed sessions never own the table again; guarded by server.mu.
	closed bool
	// wake has a buffer of one; a value means that there is something to send.
	wake chan struct{}

	mu sync.Mutex
	// acked is the last applied revision; sent is the last reported revision.
	acked, sent uint64
	// dirty are the pods to report.
	dirty map[model.AttachmentKey]struct{}
}

func newSession(cancel context.CancelCauseFunc) *session {
	return &session{cancel: cancel, wake: make(chan struct{}, 1), dirty: map[model.AttachmentKey]struct{}{}}
}

// ackRevision reports a revision as applied, with the pods that it set.
func (s *session) ackRevision(revision uint64, change *table.Change) {
	s.mu.Lock()
	s.acked = revision
	for k := range change.SetPods {
		s.dirty[k] = struct{}{}
	}
	s.mu.Unlock()
	s.wakeWriter()
}

func (s *session) podChanged(k model.AttachmentKey) {
	s.mu.Lock()
	s.dirty[k] = struct{}{}
	s.mu.Unlock()
	s.wakeWriter()
}

func (s *session) wakeWriter() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// takeResponses returns the pending responses. It leaves out pods that were removed meanwhile.
// Only the last response has a new revision.
func (s *session) takeResponses(statusOf func(model.AttachmentKey) (pods.Status, bool)) []*dnsv1.SyncResponse {
	s.mu.Lock()
	acked, sent := s.acked, s.sent
	keys := make([]model.AttachmentKey, 0, len(s.dirty))
	for k := range s.dirty {
		keys = append(keys, k)
	}
	clear(s.dirty)
	s.sent = acked
	s.mu.Unlock()
	slices.SortFunc(keys, model.AttachmentKey.Compare)

	var list []*dnsv1.PodStatus
	for _, k := range keys {
		if st, ok := statusOf(k); ok {
			list = append(list, statusMessage(k, st))
		}
	}
	if len(list) == 0 && acked == sent {
		return nil
	}
	var out []*dnsv1.SyncResponse
	for chunk := range slices.Chunk(list, dnsv1.MaxChunkPods) {
		out = append(out, &dnsv1.SyncResponse{Revision: sent, Pods: chunk})
	}
	if len(out) == 0 {
		out = append(out, &dnsv1.SyncResponse{})
	}
	out[len(out)-1].Revision = acked
	return out
}

func statusMessage(k model.AttachmentKey, st pods.Status) *dnsv1.PodStatus {
	m := &dnsv1.PodStatus{
		Attachment: table.KeyMessage(k), State: dnsv1.PodState_POD_STATE_FAILED,
		Error: limit.Cut(st.Err, dnsv1.MaxError), Captured: st.Captured, CaptureError: limit.Cut(st.CaptureErr, dnsv1.MaxError),
		Overloaded: st.Overloaded,
	}
	switch st.State {
	case pods.Serving:
		m.State = dnsv1.PodState_POD_STATE_SERVING
	case pods.Disabled:
		m.State = dnsv1.PodState_POD_STATE_DISABLED
	case pods.Failed:
	}
	return m
}

// assembler assembles the chunks of a stream's revisions.
type assembler struct {
	// session is the session ID from the first message.
	session uint64
	// revision of the last chunk.
	revision uint64
	// open is the revision that still lacks chunks; nil between revisions.
	open *table.Change
	full bool
}

// addChunk adds the next message, and returns the change once it is complete.
func (a *assembler) addChunk(req *dnsv1.SyncRequest) (*table.Change, error) {
	if err := req.Validate(); err != nil {
		return nil, err
	}
	if a.revision == 0 {
		if req.GetSession() == 0 || !req.GetFull() {
			return nil, errors.New("session: the first message of a stream carries its session and begins a full state")
		}
		a.session = req.GetSession()
	}
	if a.open == nil {
		if req.GetRevision() <= a.revision {
			return nil, fmt.Errorf("revision: %d follows %d", req.GetRevision(), a.revision)
		}
		if req.GetFull() && req.GetSettings() == nil {
			return nil, errors.New("settings: missing from the first chunk of a full state")
		}
		a.open, a.full = &table.Change{}, req.GetFull()
	} else if req.GetRevision() != a.revision || req.GetFull() != a.full {
		return nil, fmt.Errorf("revision: %d follows a chunk of %d, which is not complete", req.GetRevision(), a.revision)
	}
	a.revision = req.GetRevision()
	if err := a.open.Merge(req); err != nil {
		return nil, err
	}
	if req.GetMore() {
		return nil, nil
	}
	change := a.open
	a.open = nil
	return change, nil
}
