// Package exportedpods tells the pods' packet filters in which pods Envoy listens on port 15008 for the exports of Kubernetes
// Services. A filter must not exempt that port in other pods, where the application could use it.
package exportedpods

import (
	"context"
	"sync"

	"github.com/portolan-mesh/portolan/registrar/internal/mesh/kick"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Set holds the local pods that have been endpoints of an exported Service. A pod stays after its last export, because its
// connections must drain. A Set is safe for concurrent use, and a nil Set stays empty.
type Set struct {
	kick kick.Signal

	mu   sync.Mutex
	pods map[model.AttachmentKey]bool
	// added are the pods that Follow has not passed on yet.
	added []model.AttachmentKey
}

// New returns an empty Set.
func New() *Set { return &Set{kick: kick.New(), pods: map[model.AttachmentKey]bool{}} }

// Add adds a pod. It does not block.
func (s *Set) Add(key model.AttachmentKey) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.pods[key] {
		s.pods[key], s.added = true, append(s.added, key)
		s.kick.Send()
	}
}

// Remove forgets a pod that has left the mesh.
func (s *Set) Remove(key model.AttachmentKey) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.pods, key)
}

// Has reports whether the pod is in the set.
func (s *Set) Has(key model.AttachmentKey) bool {
	if s == nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.pods[key]
}

// Follow calls onAdded for each pod that is added, until ctx is canceled.
func (s *Set) Follow(ctx context.Context, onAdded func(model.AttachmentKey)) {
	if s == nil {
		return
	}
	s.kick.Run(ctx, func() {
		s.mu.Lock()
		added := s.added
		s.added = nil
		s.mu.Unlock()
		for _, key := range added {
			onAdded(key)
		}
	})
}
