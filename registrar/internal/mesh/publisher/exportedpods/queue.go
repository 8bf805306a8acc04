// Package exportedpods tells package attach in which pods Envoy has begun to listen on port 15008 for exported Kubernetes
// Services. The publisher cannot call that package, because it holds its lock.
package exportedpods

import (
	"context"
	"sync"

	"github.com/portolan-mesh/portolan/registrar/internal/mesh/kick"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Queue holds the pods whose model.PodServices.Exported must be set. It is safe for concurrent use, and a nil Queue stays empty.
type Queue struct {
	kick kick.Signal

	mu   sync.Mutex
	pods []model.AttachmentKey
}

// New returns an empty Queue.
func New() *Queue { return &Queue{kick: kick.New()} }

// Add adds a pod. It does not block.
func (q *Queue) Add(key model.AttachmentKey) {
	if q == nil {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.pods = append(q.pods, key)
	q.kick.Send()
}

// Follow calls onAdded for each pod that is added, until ctx is canceled.
func (q *Queue) Follow(ctx context.Context, onAdded func(model.AttachmentKey)) {
	if q == nil {
		return
	}
	q.kick.Run(ctx, func() {
		q.mu.Lock()
		added := q.pods
		q.pods = nil
		q.mu.Unlock()
		for _, key := range added {
			onAdded(key)
		}
	})
}
