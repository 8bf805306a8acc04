// Package batch collects Envoy resources and applies them to the xDS cache as one change.
package batch

import (
	"log/slog"

	"google.golang.org/protobuf/proto"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
)

// Batch builds one cache.Batch.
type Batch struct {
	cache.Batch
	// Evict are resources to delete after the batch, unless a client subscribes to them.
	Evict []cache.Key

	log *slog.Logger
}

// New returns an empty batch.
func New(log *slog.Logger) *Batch {
	return &Batch{Batch: cache.Batch{Set: map[cache.Kind][]cache.Resource{}}, log: log}
}

// Put adds or replaces a resource. An error indicates a bug in a builder. It is logged, and Envoy keeps its current
// resource.
func (b *Batch) Put(kind cache.Kind, name string, msg proto.Message) {
	r, err := cache.NewResource(name, msg)
	if err != nil {
		b.log.Error("cannot serialize a resource; Envoy keeps the previous version", "kind", kind.String(), "name", name, "error", err)
		return
	}
	b.Set[kind] = append(b.Set[kind], r)
}

// Delete removes resources. A Put of the same key in the same batch takes precedence.
func (b *Batch) Delete(keys ...cache.Key) { b.Remove = append(b.Remove, keys...) }

// ApplyTo applies the changes and then the evictions.
func (b *Batch) ApplyTo(c *cache.Cache) {
	if len(b.Set)+len(b.Remove)+len(b.Absent)+len(b.Resend) > 0 {
		c.Apply(b.Batch)
	}
	if len(b.Evict) > 0 {
		c.Evict(b.Evict...)
	}
}
