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

	log  *slog.Logger
	puts []put
}

// put holds the arguments of Put.
type put struct {
	key cache.Key
	msg proto.Message
}

// New returns an empty batch.
func New(log *slog.Logger) *Batch {
	return &Batch{Set: map[cache.Kind][]cache.Resource{}, log: log}
}

// Put adds or replaces a resource. The batch owns msg from then on.
func (b *Batch) Put(kind cache.Kind, name string, msg proto.Message) {
	b.puts = append(b.puts, put{cache.Key{Kind: kind, Name: name}, msg})
}

// Delete removes resources. A Put of the same key in the same batch takes precedence.
func (b *Batch) Delete(keys ...cache.Key) { b.Remove = append(b.Remove, keys...) }

// ApplyTo applies the changes and then the evictions.
func (b *Batch) ApplyTo(c *cache.Cache) {
	for _, p := range b.puts {
		r, err := c.NewResource(p.key.Name, p.msg)
		if err != nil { // a bug in a builder
			b.log.Error("cannot serialize a resource; Envoy keeps the previous version", "kind", p.key.Kind.String(), "name", p.key.Name, "error", err)
			continue
		}
		b.Set[p.key.Kind] = append(b.Set[p.key.Kind], r)
	}
	if len(b.Set)+len(b.Remove)+len(b.Absent)+len(b.Resend) > 0 {
		c.Apply(b.Batch)
	}
	if len(b.Evict) > 0 {
		c.Evict(b.Evict...)
	}
}
